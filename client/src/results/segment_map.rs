//! Maps the tasks of a job to their segments, and caches recently read segments.
//!
//! The masters list segments in the order in which results were recorded. Reading a job in task
//! order therefore visits the same few segments again and again.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::ids::{FileId, JobId};
use proto::segment::{Section, Segment, SegmentSection};

use crate::connection::blocking::{Client, PendingResult};
use crate::connection::completion::completion;
use crate::error::ClientError;
use crate::logic::answers::SegmentTasks;
use crate::results::sections::{Ahead, begin_section, begin_segment, fetch_index};

/// The size limit of the segment cache, in bytes. Workers finish tasks in turns, so neighbouring
/// tasks are spread over as many segments as there are workers.
const KEPT_BYTES: usize = 128 << 20;

/// The maximum number of cached segments or sections, and of cached indexes of large segments. The
/// value is an estimate.
const KEPT: usize = 4_096;

/// A reader of the masters' list that maps a job's tasks to segments.
#[derive(Debug)]
pub(crate) struct SegmentMap {
    job: JobId,
    /// The start of the last page that was read. New items are on that page or after it.
    page: u64,
    /// The ranges of tasks found in the list so far, as a map from start to end.
    seen: RangeSet,
}

impl SegmentMap {
    /// Creates a reader for a job without fetching anything.
    pub(crate) fn new(job: JobId) -> SegmentMap {
        SegmentMap { job, page: 0, seen: RangeSet::default() }
    }

    /// Returns the new items of the list, in task order.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not answer.
    pub(crate) fn read(
        &mut self,
        client: &Client,
    ) -> Result<Vec<(Range<u64>, FileId)>, ClientError> {
        Ok(self.read_new(client)?.into_iter().map(|it| (it.tasks, it.segment)).collect())
    }

    /// Works like [`SegmentMap::read`]. An error leaves the reader unchanged.
    pub(crate) fn read_new(&mut self, client: &Client) -> Result<Vec<SegmentTasks>, ClientError> {
        let mut listed = Vec::new();
        let mut at = self.page;
        loop {
            let page = client.segments(self.job, at)?;
            listed.extend(page.items);
            let Some(next) = page.next else { break };
            at = next;
        }
        self.page = at;
        Ok(self.unseen(listed))
    }

    /// Returns the parts of the listed ranges that were not seen before, in task order.
    pub(crate) fn unseen(
        &mut self,
        listed: impl IntoIterator<Item = SegmentTasks>,
    ) -> Vec<SegmentTasks> {
        let mut new = Vec::new();
        for SegmentTasks { segment, tasks } in listed {
            new.extend(
                self.seen
                    .insert_new(tasks)
                    .into_iter()
                    .map(|tasks| SegmentTasks { segment, tasks }),
            );
        }
        new.sort_by_key(|it| it.tasks.start);
        new
    }

    /// Returns the segments that hold these ranges of tasks now, in task order. Call this when a
    /// segment is missing: it may have been merged into another one and then garbage collected.
    ///
    /// # Errors
    /// [`ClientError`] if the masters do not answer.
    pub(crate) fn relocate<'r>(
        &self,
        client: &Client,
        ranges: impl IntoIterator<Item = &'r (Range<u64>, FileId)>,
    ) -> Result<Vec<(Range<u64>, FileId)>, ClientError> {
        let listed = SegmentMap::new(self.job).read(client)?;
        let mut moved = Vec::new();
        for (range, old) in ranges {
            let rest = &listed[listed.partition_point(|(it, _)| it.end <= range.start)..];
            let mut next = range.start;
            for (tasks, new) in rest.iter().take_while(|(it, _)| it.start < range.end) {
                // Tasks that are not listed any more keep their segment, and so stay an error.
                moved.extend((next < tasks.start).then_some((next..tasks.start, *old)));
                moved.push((tasks.start.max(next)..tasks.end.min(range.end), *new));
                next = tasks.end;
            }
            moved.extend((next < range.end).then_some((next..range.end, *old)));
        }
        Ok(moved)
    }

    /// Makes the next read start at the beginning of the list. The masters may add a task's result
    /// to an item that they listed earlier.
    pub(crate) fn look_again(&mut self) {
        self.page = 0;
    }
}

/// A cache of values extracted from segments, oldest first. A large merged segment is read one
/// section at a time.
#[derive(Debug)]
pub(crate) struct SegmentCache<T> {
    job: JobId,
    read: VecDeque<Part<T>>,
    bytes: usize,
    /// The job's sections in each large segment, in task order.
    indexes: BTreeMap<FileId, Vec<SegmentSection>>,
    /// The segments that were requested before their turn.
    coming: BTreeMap<FileId, PendingResult<Vec<u8>>>,
    ahead: Ahead,
}

/// A segment, or a section of one.
#[derive(Debug)]
struct Part<T> {
    file: FileId,
    /// The tasks for which this part holds all data of the segment.
    tasks: Range<u64>,
    bytes: usize,
    found: T,
}

impl<T> Part<T> {
    fn holds(&self, file: FileId, task: u64) -> bool {
        self.file == file && self.tasks.contains(&task)
    }
}

impl<T> SegmentCache<T> {
    /// Creates an empty cache for a job.
    pub(crate) fn new(job: JobId) -> SegmentCache<T> {
        let indexes = BTreeMap::new();
        let coming = BTreeMap::new();
        SegmentCache { job, read: VecDeque::new(), bytes: 0, indexes, coming, ahead: Ahead::FIRST }
    }

    pub(crate) fn has(&self, file: FileId, task: u64) -> bool {
        self.read.iter().any(|part| part.holds(file, task))
    }

    /// Returns true if a segment is cached or requested, or is read section by section.
    pub(crate) fn knows(&self, file: FileId) -> bool {
        self.coming.contains_key(&file)
            || self.indexes.contains_key(&file)
            || self.read.iter().any(|part| part.file == file)
    }

    /// Requests the first of the segments that will be loaded next.
    pub(crate) fn fetch_ahead(&mut self, client: &Client, next: impl Iterator<Item = FileId>) {
        for file in next.take(self.ahead.0) {
            if !self.knows(file) && self.coming.len() < self.ahead.0 {
                self.coming.insert(file, begin_segment(client, file));
            }
        }
    }

    /// Takes the verified content of a segment that will be loaded.
    pub(crate) fn take_copy(&mut self, file: FileId, content: &[u8]) {
        if self.coming.len() < self.ahead.0 {
            let (reply, pending) = completion();
            reply.complete(Ok(content.to_vec()));
            self.coming.insert(file, pending);
        }
    }

    /// Returns the value that `wanted` extracts from the job's sections of a segment, fetching them
    /// unless they are cached. The value covers the tasks from `task` up to the returned index,
    /// exclusive.
    ///
    /// # Errors
    /// [`ClientError`] if storage does not answer or the segment cannot be read.
    pub(crate) fn load(
        &mut self,
        client: &Client,
        file: FileId,
        task: u64,
        wanted: impl FnOnce(&[Section<'_>]) -> T,
    ) -> Result<(&mut T, u64), ClientError> {
        let at = match self.read.iter().position(|part| part.holds(file, task)) {
            Some(at) => at,
            None => {
                let part = self.fetch(client, file, task, wanted)?;
                self.bytes += part.bytes;
                self.read.push_back(part);
                while (self.bytes > KEPT_BYTES || self.read.len() > KEPT)
                    && self.read.len() > 1
                    && let Some(oldest) = self.read.pop_front()
                {
                    self.bytes -= oldest.bytes;
                }
                self.read.len() - 1
            }
        };
        let part = self.read.get_mut(at).ok_or(ClientError::OtherAnswer)?;
        Ok((&mut part.found, part.tasks.end))
    }

    /// Frees the parts of a segment that hold only tasks below `task`.
    pub(crate) fn release(&mut self, file: FileId, task: u64) {
        self.coming.remove(&file);
        self.read.retain(|part| part.file != file || part.tasks.end > task);
        self.bytes = self.read.iter().map(|part| part.bytes).sum();
    }

    fn fetch(
        &mut self,
        client: &Client,
        file: FileId,
        task: u64,
        wanted: impl FnOnce(&[Section<'_>]) -> T,
    ) -> Result<Part<T>, ClientError> {
        if !self.indexes.contains_key(&file) {
            match self.coming.remove(&file).unwrap_or_else(|| begin_segment(client, file)).wait()? {
                Ok(bytes) => {
                    self.ahead.learn(bytes.len());
                    let segment = Segment::open(&bytes)?;
                    let sections = segment.sections().iter().filter(|it| it.job == self.job);
                    let sections: Vec<Section<'_>> = sections.copied().collect();
                    let tasks = 0..u64::MAX;
                    let found = wanted(&sections);
                    return Ok(Part { file, tasks, bytes: bytes.len(), found });
                }
                Err(ClientError::TooLarge { length, .. }) => {
                    let mut index = fetch_index(client, file, length)?;
                    index.retain(|head| JobId::from(head.job_uuid) == self.job);
                    while self.indexes.len() >= KEPT {
                        self.indexes.pop_first();
                    }
                    self.indexes.insert(file, index);
                }
                Err(error) => return Err(error),
            }
        }
        let index = self.indexes.get(&file).map(Vec::as_slice).unwrap_or_default();
        let at = index.partition_point(|head| head.last_task < task);
        let before = at.checked_sub(1).and_then(|before| index.get(before));
        let first = before.map_or(0, |before| before.last_task.saturating_add(1));
        let Some(head) = index.get(at) else {
            return Ok(Part { file, tasks: first..u64::MAX, bytes: 0, found: wanted(&[]) });
        };
        let bytes = begin_section(client, file, head)?.wait()??;
        let found = wanted(&[head.read(&bytes)?]);
        let tasks = first..head.last_task.saturating_add(1);
        Ok(Part { file, tasks, bytes: bytes.len(), found })
    }
}
