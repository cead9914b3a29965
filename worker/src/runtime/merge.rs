//! The runtime that merges many segments of a job into one, on behalf of the masters.
//!
//! See `logic/merger.rs` for the algorithm.
//! The new segment is stored before it is reported to the masters.
//! After any failure, the old segments stay listed. The masters decide which segments to merge and
//! when.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::logic::answers::Answer;
use client::logic::jobs::{JobSelector, Request};
use client::logic::session::CallFailure;
use client::{Client, ClientError, PendingResult};
use node::descriptors::path_of;
use proto::description::Runtime as RuntimeKind;
use proto::ids::{FileId, Incarnation, JobId, NodeId};
use proto::status::{Cause, ErrorCode, TaskState};
use proto::time::Duration;
use rustix::fs::{CWD, Mode, OFlags, openat};

use super::cancel::Cancel;
use super::task::{Ending, Runtime, Task};
use crate::logic::merger::{MergeError, SegmentMerger};

/// The interval at which a wait checks whether the task was cancelled.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Merges segments.
#[derive(Debug)]
pub(super) struct MergeRuntime {
    client: Arc<Client>,
    /// The worker that the merge is reported for. The masters accept the report from no other.
    worker: (NodeId, Incarnation),
    /// A private folder on the worker's disk.
    place: PathBuf,
}

impl MergeRuntime {
    pub(crate) fn new(
        client: Arc<Client>,
        worker: (NodeId, Incarnation),
        place: PathBuf,
    ) -> MergeRuntime {
        MergeRuntime { client, worker, place }
    }

    /// Builds the request that reports a merge to the masters.
    fn request(
        &self,
        job: JobId,
        merge: u64,
        segment: FileId,
        segment_count: u64,
        stored_round: u64,
    ) -> Request {
        let (worker, incarnation) = self.worker;
        Request::Merge { job, merge, segment, segment_count, worker, incarnation, stored_round }
    }

    fn merge(&self, job: JobId, merge: u64, cancel: &Cancel) -> Result<(), MergeError> {
        tracing::info!(%job, merge, "merging segments");
        let mut sections = self.client.merge_sections(job, merge);
        let mut gathered = SegmentMerger::new(unnamed_file(&self.place)?, job)?;
        let segment_count = loop {
            let Some(section) = sections.next_section()? else { break sections.listed_count() };
            give_up(cancel)?;
            gathered.begin_segment(section.position);
            gathered.add(section.entries()?, section.outputs_with_notices()?)?;
            if let Some(count) = gathered.cut() {
                break count;
            }
        };
        if segment_count == 0 {
            // The merge is already over, or its job was forgotten.
            return Ok(());
        }
        let (segment, stored_round) = if gathered.is_empty() {
            (FileId(0), 0)
        } else {
            let file = gathered.merge(unnamed_file(&self.place)?, || cancel.is_cancelled())?;
            // The file is unnamed, so this is its only path.
            let path = path_of(&file);
            let description = self.client.describe(JobSelector::Id(job))?.description;
            let client = self.client.with_replicas(description.output_replicas());
            let (segment, _, begun) = client.begin_put_file(&path)?;
            (segment, wait(begun, cancel)?.stamp)
        };
        let request = self.request(job, merge, segment, segment_count, stored_round);
        let answer = wait(self.client.begin(request), cancel)?;
        let Answer::Merged { is_listed, .. } = answer else {
            return Err(ClientError::OtherAnswer.into());
        };
        tracing::info!(%job, merge, segment_count, %segment, is_listed, "merged segments");
        Ok(())
    }

    /// Notifies the masters that the merge failed, so that they stop waiting for it.
    ///
    /// The task's outcome would also do that, but it may be queued behind a status frame that waits
    /// for this very merge to make room.
    fn report_failed_merge(&self, job: JobId, merge: u64, cancel: &Cancel) {
        let request = self.request(job, merge, FileId(0), 0, 0);
        if let Err(error) = wait(self.client.begin(request), cancel) {
            let error = node::log::chain(&error);
            tracing::debug!(%job, merge, %error, "cannot report a failed merge");
        }
    }
}

impl Runtime for MergeRuntime {
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending {
        let RuntimeKind::Merge { job, merge } = task.spec.description.runtime else {
            unreachable!("the description selects the runtime");
        };
        ending(self.merge(job, merge, cancel), |error| {
            let error = node::log::chain(&error);
            tracing::warn!(%job, merge, %error, "cannot merge segments; will try again");
            self.report_failed_merge(job, merge, cancel);
        })
    }
}

/// Converts the result of a merge into the task's ending. On failure, first calls `tell` to notify
/// the masters.
fn ending(result: Result<(), MergeError>, tell: impl FnOnce(MergeError)) -> Ending {
    match result {
        Ok(()) => Ending::exit(0),
        Err(MergeError::Cancelled) => Ending::of(TaskState::Lost, 0, Cause::Cancelled),
        Err(MergeError::Client(error)) if is_gone(&error) => Ending::exit(0),
        Err(error) => {
            tell(error);
            Ending::exit(1)
        }
    }
}

/// Returns true if the masters no longer know the job.
fn is_gone(error: &ClientError) -> bool {
    let ClientError::Call(CallFailure::Refused { code, .. }) = error else { return false };
    matches!(code, ErrorCode::NotFound | ErrorCode::Forgotten)
}

pub(crate) fn give_up(cancel: &Cancel) -> Result<(), MergeError> {
    if cancel.is_cancelled() { Err(MergeError::Cancelled) } else { Ok(()) }
}

fn wait<T>(mut begun: PendingResult<T>, cancel: &Cancel) -> Result<T, MergeError> {
    loop {
        if let Some(result) = begun.wait_for(POLL_INTERVAL).map_err(ClientError::from)? {
            return Ok(result?);
        }
        give_up(cancel)?;
    }
}

/// Creates a file that disappears when it is closed, even if the worker is killed.
pub(super) fn unnamed_file(place: &Path) -> io::Result<File> {
    let flags = OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC;
    match openat(CWD, place, flags, Mode::RUSR | Mode::WUSR) {
        Ok(file) => Ok(file.into()),
        // Not every file system supports `O_TMPFILE`. Create a named file and unlink it
        // immediately.
        Err(_) => {
            let path = place.join(format!("merge-{:?}", std::thread::current().id()));
            let mut options = OpenOptions::new();
            let file = options.read(true).write(true).create(true).truncate(true).open(&path)?;
            std::fs::remove_file(&path)?;
            Ok(file)
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::segment::SegmentError;

    use super::*;

    #[test]
    fn only_a_failed_merge_is_reported_as_abandoned() {
        let gone = CallFailure::Refused { code: ErrorCode::NotFound, text: String::new() };
        let results = [
            (Err(MergeError::Disk(io::ErrorKind::StorageFull.into())), true, 1),
            (Err(MergeError::Client(ClientError::Segment(SegmentError::NotASegment))), true, 1),
            (Err(MergeError::Client(ClientError::Call(gone))), false, 0),
            (Err(MergeError::Cancelled), false, 0),
            (Ok(()), false, 0),
        ];
        for (result, expected, exit_code) in results {
            let text = format!("{result:?}");
            let mut is_reported = false;
            let ending = ending(result, |_| is_reported = true);
            assert_eq!((is_reported, ending.exit_code), (expected, exit_code), "{text}");
        }
    }
}
