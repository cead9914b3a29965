//! Tracks the tasks of one job that a reader has not returned yet, and their segments.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::limits::TASKS_PER_JOB;
use proto::messages::job::{JobNews, WatchedJob};
use proto::record::Record;
use proto::segment::TaskOutputs;
use proto::status::BlockKind;

use crate::connection::blocking::Client;
use crate::connection::reply::unreadable;
use crate::error::ClientError;
use crate::jobs::watch::{Interest, ranges_of, watched};
use crate::logic::answers::{SegmentTasks, read_job};
use crate::notes::{Notes, notices_among};
use crate::results::output_paths::{all_with_notices, as_written};
use crate::results::segment_map::{SegmentCache, SegmentMap};

/// The maximum number of tasks in an [`Arrival`].
const ARRIVAL_TASKS: u64 = 4_096;

/// One job of a reader.
#[derive(Debug)]
pub(super) struct Followed {
    known: WatchedJob,
    in_order: bool,
    has_ended: bool,
    /// The tasks that have no segment yet.
    open: RangeSet,
    /// The ends of the ranges that the reader has named. Between two, it may turn to another job.
    given_ends: BTreeSet<u64>,
    /// The ends and segments of the other ranges, by their first tasks.
    found: BTreeMap<u64, (u64, FileId)>,
    /// The number of ranges in `found` for each segment.
    run_counts: BTreeMap<FileId, usize>,
    segments: SegmentCache<Vec<TaskOutputs>>,
}

impl Followed {
    pub(super) fn new(job: JobId, tasks: &[Range<u64>], in_order: bool) -> Followed {
        // Tasks that no job can have arrive at its end, and need no list of its segments.
        let needs_segments = tasks.iter().any(|range| range.start < TASKS_PER_JOB);
        let interest = if needs_segments { Interest::Segments } else { Interest::End };
        Followed {
            known: WatchedJob { ended_count: u64::MAX, ..watched(job, interest) },
            in_order,
            has_ended: false,
            open: tasks.iter().cloned().collect(),
            given_ends: tasks.iter().map(|range| range.end).collect(),
            found: BTreeMap::new(),
            run_counts: BTreeMap::new(),
            segments: SegmentCache::new(job),
        }
    }

    pub(super) fn id(&self) -> JobId {
        self.known.job_uuid.into()
    }

    /// Returns the entry for a `job_watch`, or `None` if no more updates are needed.
    pub(super) fn watched(&self) -> Option<WatchedJob> {
        (!self.has_ended && !self.open.is_empty()).then_some(self.known)
    }

    pub(super) fn is_read(&self) -> bool {
        self.open.is_empty() && self.found.is_empty()
    }

    pub(super) fn take_news(
        &mut self,
        news: &JobNews,
        [status, ranges]: [&[u8]; 2],
    ) -> Result<(), ClientError> {
        if news.is_private == 1 {
            return Err(ClientError::private(self.id()));
        }
        self.known.position = news.position;
        ranges_of(ranges).for_each(|it| self.place(&it));
        // A job that the masters do not list has an empty status.
        self.has_ended = status.is_empty() || {
            let summary = Record::first(status).and_then(|it| read_job(&it)).map_err(unreadable)?;
            summary.state.is_final() && news.is_more == 0
        };
        Ok(())
    }

    /// Takes a segment that came with the news. Its digest says which one it is.
    pub(super) fn take_copy(&mut self, content: &[u8]) {
        let file = Digest::of(BlockKind::Content, content).file_id();
        if self.run_counts.contains_key(&file) {
            self.segments.take_copy(file, content);
        }
    }

    /// Moves the tasks of a segment from `open` to `found`.
    fn place(&mut self, SegmentTasks { segment, tasks }: &SegmentTasks) {
        for range in self.open.within(tasks) {
            self.found.insert(range.start, (range.end, *segment));
            self.open.remove(range);
            *self.run_counts.entry(*segment).or_default() += 1;
        }
    }

    /// Returns the next tasks, or `None` if they have not ended.
    pub(super) fn read(&mut self, client: &Client) -> Result<Option<Arrival>, ClientError> {
        match self.read_listed(client) {
            // The segment was merged into another one and then garbage collected.
            Err(error) if error.missing_block().is_some() => {
                let listed = SegmentMap::new(self.id()).read_new(client)?;
                let found = std::mem::take(&mut self.found);
                for (start, (end, _)) in found {
                    self.open.insert(start..end);
                }
                self.run_counts.clear();
                self.segments = SegmentCache::new(self.id());
                listed.iter().for_each(|it| self.place(it));
                self.read_listed(client)
            }
            other => other,
        }
    }

    /// Returns where an arrival that begins with this task must end.
    fn latest_end(&self, start: u64) -> u64 {
        let of_run = self.given_ends.range(start + 1..).next().copied();
        of_run.unwrap_or(u64::MAX).min(start + ARRIVAL_TASKS)
    }

    fn read_listed(&mut self, client: &Client) -> Result<Option<Arrival>, ClientError> {
        let job = self.id();
        let open = self.open.first();
        let is_next =
            |start: u64| !self.in_order || open.as_ref().is_none_or(|it| start < it.start);
        let found = self.found.first_key_value().filter(|(start, _)| is_next(**start));
        let Some((&start, &(end, segment))) = found else {
            if !self.has_ended {
                return Ok(None);
            }
            let Some(open) = open else { return Ok(None) };
            let tasks = open.start..open.end.min(self.latest_end(open.start));
            self.open.remove(tasks.clone());
            return Ok(Some(Arrival { job, tasks, outputs: Vec::new(), notices: BTreeMap::new() }));
        };
        if !self.segments.has(segment, start) {
            let next = self.found.iter().take_while(|(start, _)| is_next(**start));
            self.segments.fetch_ahead(client, next.map(|(_, (_, segment))| *segment));
        }
        let latest_end = self.latest_end(start);
        let (outputs, part_end) = self.segments.load(client, segment, start, all_with_notices)?;
        let tasks = start..end.min(part_end).min(latest_end);
        let at = |task| outputs.partition_point(|it| it.task_index < task);
        let places = at(tasks.start)..at(tasks.end);
        // Each task is read once.
        let take =
            |it: &mut TaskOutputs| TaskOutputs { outputs: std::mem::take(&mut it.outputs), ..*it };
        let outputs = Vec::from_iter(outputs[places].iter_mut().map(take));
        let notices = outputs.iter().map(|it| (it.task_index, notices_among(&it.outputs)));
        let notices = notices.filter(|(_, notes)| !notes.texts().is_empty()).collect();
        self.found.remove(&start);
        let count = self.run_counts.entry(segment).or_insert(1);
        if tasks.end < end {
            self.found.insert(tasks.end, (end, segment));
        } else {
            *count -= 1;
        }
        if *count == 0 {
            self.run_counts.remove(&segment);
            self.segments.release(segment, u64::MAX);
        } else {
            self.segments.release(segment, tasks.end);
        }
        Ok(Some(Arrival { job, tasks, outputs: as_written(outputs), notices }))
    }
}

/// Consecutive tasks that have ended, or whose job has ended without them.
#[derive(Debug)]
#[non_exhaustive]
pub struct Arrival {
    pub job: JobId,
    pub tasks: Range<u64>,
    /// The outputs of the tasks that have any. See [`Client::outcomes`] for how each task ended.
    pub outputs: Vec<TaskOutputs>,
    /// The workers' notices, by task.
    pub notices: BTreeMap<u64, Notes>,
}
