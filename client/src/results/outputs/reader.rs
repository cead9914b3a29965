//! Reads the results of single tasks of a whole job, and fetches each segment once for many of them.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use proto::ids::{FileId, JobId, TaskIndex};
use proto::segment::{Output, TaskOutputs};
use proto::status::{JobState, TaskState};

use super::cut::CutStreams;
use super::left_files::Audience;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::results::output_paths::{OutputAt, all_with_notices, at};
use crate::results::sections::begin_segment;
use crate::results::segment_map::{SegmentCache, SegmentMap};

/// A reader of a whole job's results, which threads may share. It notices tasks that are done later.
#[derive(Debug)]
pub struct ResultReader {
    state: Mutex<State>,
    fetch_ended: Condvar,
}

#[derive(Debug)]
struct State {
    whole: WholeJob,
    parts: BTreeMap<JobId, Segments>,
    /// The segments that threads are fetching without the lock.
    fetching: BTreeSet<FileId>,
}

/// The segments of one part.
#[derive(Debug)]
struct Segments {
    listed: Vec<(Range<u64>, FileId)>,
    read: SegmentCache<Vec<TaskOutputs>>,
}

impl ResultReader {
    /// Creates a reader without fetching anything.
    #[must_use]
    pub fn new(whole: WholeJob) -> ResultReader {
        let state = State { whole, parts: BTreeMap::new(), fetching: BTreeSet::new() };
        ResultReader { state: Mutex::new(state), fetch_ended: Condvar::new() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the job as this reader has seen it last.
    pub fn whole(&self) -> WholeJob {
        self.state().whole.clone()
    }

    /// Returns the outputs of a task that is done, as its segment lists them.
    pub fn outputs(&self, client: &Client, task: u64) -> Result<Vec<Output>, ClientError> {
        let is_coming = |state: &mut State| {
            state
                .lacking_segment(task)
                .is_some_and(|(_, segment)| state.fetching.contains(&segment))
        };
        let state = self.fetch_ended.wait_while(self.state(), is_coming);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if let Some((job, segment)) = state.lacking_segment(task) {
            state.fetching.insert(segment);
            // Threads that read other segments must not wait for this one.
            drop(state);
            let fetched = begin_segment(client, segment).wait();
            state = self.state();
            state.fetching.remove(&segment);
            self.fetch_ended.notify_all();
            if let Ok(Ok(bytes)) = fetched
                && let Some(segments) = state.parts.get_mut(&job)
                && !segments.read.knows(segment)
            {
                segments.read.take_copy(segment, &bytes);
            }
        }
        let mut outputs = state.outputs(client, task)?;
        outputs.retain(|output| !output.is_notices() && !output.is_trace());
        Ok(outputs)
    }

    /// Returns the output at `TASK[/PATH]` of a task that is done.
    pub(super) fn at(
        &self,
        client: &Client,
        path: &[u8],
        audience: Audience,
        cut: &mut CutStreams,
    ) -> Result<OutputAt, ClientError> {
        let (task, inside) = split(path)?;
        let files = client.task_files(self.outputs(client, task)?)?;
        let found = match audience {
            Audience::Person => at(files.into_all(), inside),
            Audience::Job => {
                if inside.is_empty() {
                    cut.add_withheld(task, &files);
                }
                files.into_input(inside)
            }
        };
        let found = found.ok_or_else(|| ClientError::NoOutput { task, path: lossy(inside) })?;
        match &found {
            OutputAt::One(output) => cut.add(task, std::slice::from_ref(output)),
            OutputAt::Folder(outputs) => cut.add(task, outputs),
        }
        Ok(found)
    }
}

/// Splits `TASK[/PATH]`.
fn split(path: &[u8]) -> Result<(u64, &[u8]), ClientError> {
    let mut parts = path.splitn(2, |it| *it == b'/');
    let task = parts.next().and_then(|it| str::from_utf8(it).ok()?.parse().ok());
    let task = task.ok_or_else(|| ClientError::NoEntry { path: lossy(path) })?;
    Ok((task, parts.next().unwrap_or_default()))
}

fn lossy(path: &[u8]) -> String {
    String::from_utf8_lossy(path).into_owned()
}

impl State {
    /// Returns the part and the segment of a task, if that is known and must be fetched whole.
    fn lacking_segment(&self, task: u64) -> Option<(JobId, FileId)> {
        let (job, TaskIndex(task)) =
            (task < self.whole.task_count()).then(|| self.whole.locate(task))?;
        let segments = self.parts.get(&job)?;
        let segment = segments.of(task)?;
        (!segments.read.knows(segment)).then_some((job, segment))
    }

    fn outputs(&mut self, client: &Client, task: u64) -> Result<Vec<Output>, ClientError> {
        if task >= self.whole.task_count() {
            // An open job may have grown.
            client.catch_up()?;
            self.whole = client.whole(self.whole.id())?;
        }
        if task >= self.whole.task_count() {
            return Err(ClientError::NoTask { job: self.whole.id(), task: TaskIndex(task) });
        }
        if self.state_of(client, task)? != TaskState::Done {
            // The task of a follower may start before this client's master knows of its input.
            client.catch_up()?;
            self.whole = client.whole(self.whole.id())?;
            let state = self.state_of(client, task)?;
            if state != TaskState::Done {
                return Err(ClientError::NotEnded { task, state });
            }
        }
        let (job, TaskIndex(task)) = self.whole.locate(task);
        let new = || Segments { listed: Vec::new(), read: SegmentCache::new(job) };
        let segments = self.parts.entry(job).or_insert_with(new);
        match segments.outputs(client, task) {
            Ok(Some(outputs)) => return Ok(outputs),
            Err(error) if error.missing_block().is_none() => return Err(error),
            // The segment is new, or was merged into another one.
            _ => segments.listed = SegmentMap::new(job).read(client)?,
        }
        Ok(segments.outputs(client, task)?.unwrap_or_default())
    }

    fn state_of(&self, client: &Client, task: u64) -> Result<TaskState, ClientError> {
        let range = match self.whole.outcomes(task..task + 1).next() {
            Some((range, _)) => Some(range),
            None if self.whole.summary().state == JobState::Done => return Ok(TaskState::Done),
            None => client.outcomes(self.whole.id(), task, 1)?.items.pop(),
        };
        Ok(range.map_or(TaskState::Queued, |range| range.state))
    }
}

impl Segments {
    fn of(&self, task: u64) -> Option<FileId> {
        let listed = self.listed.get(self.listed.partition_point(|(range, _)| range.end <= task));
        listed.filter(|(range, _)| range.contains(&task)).map(|it| it.1)
    }

    /// Returns `None` if no segment is known for the task.
    fn outputs(&mut self, client: &Client, task: u64) -> Result<Option<Vec<Output>>, ClientError> {
        let Some(segment) = self.of(task) else { return Ok(None) };
        let (all, _) = self.read.load(client, segment, task, all_with_notices)?;
        let found = all.binary_search_by_key(&task, |it| it.task_index);
        Ok(Some(found.map(|at| all[at].outputs.clone()).unwrap_or_default()))
    }
}
