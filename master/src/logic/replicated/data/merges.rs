//! Schedules merges, which pack many segments of a job into one.
//!
//! A merge reserves the segments that it replaces and creates an internal job with one task. That
//! task is granted and dispatched like any other, to any worker. One log entry then replaces the
//! reserved segments with the segment that the worker stored; the entry has no effect if they are
//! no longer listed. Internal jobs are hidden from users, and users' jobs continue even if a merge
//! fails.
//!
//! All state here is replicated and changes only in `apply`. The worker does the actual packing.

use imbl::OrdMap;
use proto::description::{FullDescription, JobDescription, Options, Runtime};
use proto::digest::Digest;
use proto::ids::JobId;
use proto::messages::job::JobSubmit;
use proto::record::encode;
use proto::status::{BlockKind, ProgramKind};
use serde::{Deserialize, Serialize};

use super::segments::FULL;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::submissions::Resolved;

/// The backoff after the first failure of a merge, in microseconds of log time. Doubles with each
/// failure.
pub(crate) const FIRST_BACKOFF_US: u64 = 10_000_000;

/// The maximum backoff.
pub(crate) const MAX_BACKOFF_US: u64 = 600_000_000;

/// The number of segments of one job and level that triggers a merge. A worker reads them once, 4
/// MiB at a time. A job of 10^7 tasks that each print a line produces about two thousand segments.
pub const MERGE_AT: u64 = 1_024;

/// The key whose value overrides [`MERGE_AT`], as a decimal number.
pub const MERGE_AT_KEY: &[u8] = b"setting/fold_segments";

/// The key whose value overrides [`LISTED`], as a decimal number.
pub const LISTED_KEY: &[u8] = b"setting/listed_segments";

/// A pending merge.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Merge {
    /// The level of the segments that it replaces.
    pub level: u8,
    /// The number of segments that it replaces.
    pub segment_count: u64,
    /// The number of its internal jobs that failed.
    pub failures: u32,
    /// The internal job, or `None` during a backoff.
    pub task: Option<JobId>,
    /// The log time at which the backoff ends.
    pub backoff_until_us: u64,
}

/// All pending merges. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct SegmentMerges {
    /// The merges by job and merge number.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) merges: OrdMap<(JobId, u64), Merge>,
    /// The internal jobs, each with its merge. The merge may already have ended.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) tasks: OrdMap<JobId, (JobId, u64)>,
    /// The merges that are backing off, ordered by the end of the backoff.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) resting: OrdMap<(u64, JobId, u64), ()>,
    /// Each job and level with at least two unreserved segments, ordered by their count.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) foldable: OrdMap<(u64, JobId, u8), ()>,
    /// The total number of listed segments.
    pub(crate) listed: u64,
    pub(crate) last_number: u64,
}

impl SegmentMerges {
    /// Returns true if `job` is the internal job of a merge.
    #[must_use]
    pub fn is_task(&self, job: JobId) -> bool {
        self.tasks.contains_key(&job)
    }

    /// Returns the number of internal jobs for merges.
    #[must_use]
    pub fn task_count(&self) -> usize {
        self.tasks.len()
    }

    /// Returns the total number of listed segments.
    #[must_use]
    pub fn listed(&self) -> u64 {
        self.listed
    }

    /// Returns a pending merge.
    #[must_use]
    pub fn get(&self, job: JobId, number: u64) -> Option<&Merge> {
        self.merges.get(&(job, number))
    }

    /// Removes a job's segments from the counts. The inverse of `add`.
    pub(crate) fn remove(&mut self, id: JobId, job: &Job) {
        self.listed = self.listed.saturating_sub(job.segments.len() as u64);
        for (level, count) in job.segments.free_levels() {
            self.foldable.remove(&(count, id, level));
        }
    }

    pub(crate) fn add(&mut self, id: JobId, job: &Job) {
        self.listed += job.segments.len() as u64;
        for (level, count) in job.segments.free_levels() {
            if count >= 2 && level != FULL {
                self.foldable.insert((count, id, level), ());
            }
        }
    }
}

/// Builds an internal job with one task. Its UUID depends on `name` and `failures`, so each retry
/// gets a new one.
pub(crate) fn internal_job(
    name: &str,
    failures: u32,
    runtime: Runtime,
    options: &Options,
) -> (JobId, Resolved) {
    // A UUIDv8 made from a digest is the same on every master and does not collide by accident.
    let origin = format!("remuda: {name}, failures {failures}");
    let task = JobId(Digest::of(BlockKind::Content, origin.as_bytes()).file_id().0);
    let mut description = JobDescription::new(runtime);
    name.clone_into(&mut description.name);
    description.priority = i32::MAX;
    let encoded = FullDescription::new(description.clone(), options).encode();
    let encoded = encoded.expect("an internal job has a short description");
    let submit = JobSubmit {
        job_uuid: task.to_wire(),
        task_count: 1,
        program_kind: ProgramKind::Described.to_wire(),
        ..JobSubmit::default()
    };
    let record = encode(&submit, &[b"", b"", &encoded]).into();
    (task, Resolved { record, task_count: 1, description })
}

#[cfg(test)]
mod tests;
