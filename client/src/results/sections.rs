//! Reads a job's sections from its segments on storage.
//!
//! The masters list the segments of a job and the tasks accepted from each. A segment may hold
//! more, such as the output of a superseded attempt. Single-block segments are fetched whole, a few
//! ahead of the reader. A larger, merged segment is read by ranges: first its index, then the
//! needed sections.
//!
//! A merge may take effect while the list is read. The merged segment is listed after those that it
//! replaces, so nothing is missed, and tasks that were already seen are skipped. If garbage
//! collection has deleted a replaced segment, the list is read again for the remaining tasks.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use node::logic::numbering::Numbering;
use node::logic::range_set::RangeSet;
use node::logic::ranges::within;
use proto::ids::{FileId, JobId};
use proto::limits::{SEGMENT_BYTES, SEGMENT_INDEX_BYTES};
use proto::segment::{
    AccountingEntry, MAGIC, Output, Section, SegmentError, SegmentSection, TAIL_BYTES, TaskOutputs,
    read_index, read_tail,
};

use crate::connection::blocking::{Client, PendingResult};
use crate::error::ClientError;
use crate::logic::whole::WholeJob;
use crate::results::output_paths::{accepted, as_written};

/// The number of segments, or sections of a large segment, to prefetch. They take up to 16 MiB.
const AHEAD: usize = 4;

/// The number of segments to prefetch while they are small. A large cluster makes thousands of them.
const SMALL_AHEAD: usize = 64;

/// The number of bytes to fetch first from the end of a large segment. This covers most indexes.
const END_BYTES: u64 = 256 << 10;

/// The number of segments to prefetch. It grows slowly while they are small.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ahead(pub(crate) usize);

impl Ahead {
    pub(crate) const FIRST: Ahead = Ahead(AHEAD);

    pub(crate) fn learn(&mut self, segment_bytes: usize) {
        let fitting = AHEAD * SEGMENT_BYTES / segment_bytes.max(1);
        self.0 = (self.0 + 1).min(fitting).clamp(AHEAD, SMALL_AHEAD);
    }
}

/// Requests a whole segment. A large merged one gives [`ClientError::TooLarge`].
pub(crate) fn begin_segment(client: &Client, file: FileId) -> PendingResult<Vec<u8>> {
    client.begin_get(file, 0..u64::MAX, SEGMENT_BYTES as u64)
}

impl Client {
    /// Returns a reader of the sections that hold the given tasks of a job, in the order of the
    /// masters' list.
    #[must_use]
    pub fn sections(&self, job: JobId, tasks: Range<u64>) -> Sections<'_> {
        self.listed_sections(job, vec![tasks], 0)
    }

    /// Works like [`Client::sections`], for several ranges of tasks in increasing order.
    #[must_use]
    pub fn sections_of(&self, job: JobId, tasks: Vec<Range<u64>>) -> Sections<'_> {
        self.listed_sections(job, tasks, 0)
    }

    /// Works like [`Client::sections_of`] for a whole job, one part after the other.
    #[must_use]
    pub fn sections_in(&self, whole: &WholeJob, tasks: &[Range<u64>]) -> Sections<'_> {
        let parts = whole.parts().iter().zip(whole.counted(tasks)).filter(|it| !it.1.is_empty());
        let parts = parts.map(|(part, tasks)| (part.id(), tasks, Arc::clone(&part.numbering)));
        Sections { parts: parts.collect(), next_page: None, ..self.sections(whole.id(), 0..0) }
    }

    /// Returns a reader of the job's sections in the segments of a merge, in the order of the
    /// masters' list. It is empty if the merge is over.
    #[must_use]
    pub fn merge_sections(&self, job: JobId, merge: u64) -> Sections<'_> {
        self.listed_sections(job, std::iter::once(0..u64::MAX).collect(), merge)
    }

    fn listed_sections(&self, job: JobId, mut tasks: Vec<Range<u64>>, merge: u64) -> Sections<'_> {
        tasks.retain(|it| !it.is_empty());
        Sections {
            client: self,
            job,
            tasks,
            merge,
            next_page: Some(0),
            seen: RangeSet::default(),
            returned: RangeSet::default(),
            listed: VecDeque::new(),
            listed_count: 0,
            ahead: Ahead::FIRST,
            fetched: VecDeque::new(),
            large: None,
            ready: VecDeque::new(),
            numbering: None,
            parts: VecDeque::new(),
        }
    }
}

/// A section of a job in one segment, limited to the accepted tasks.
#[derive(Clone, Debug)]
pub struct JobSection {
    /// The position of the segment in the list, starting at 0.
    pub position: u64,
    /// The accepted tasks, in order.
    tasks: Arc<[Range<u64>]>,
    head: SegmentSection,
    bytes: Arc<Vec<u8>>,
    /// The range of the section in `bytes`.
    place: Range<usize>,
    numbering: Option<Arc<Numbering>>,
}

impl JobSection {
    fn new(
        position: u64,
        tasks: &Arc<[Range<u64>]>,
        head: SegmentSection,
        bytes: &Arc<Vec<u8>>,
        place: Range<usize>,
    ) -> Result<JobSection, ClientError> {
        let tasks = Arc::clone(tasks);
        let bytes = Arc::clone(bytes);
        let section = JobSection { position, tasks, head, bytes, place, numbering: None };
        section.read()?;
        Ok(section)
    }

    fn read(&self) -> Result<Section<'_>, ClientError> {
        let bytes = self.bytes.get(self.place.clone()).unwrap_or_default();
        Ok(self.head.read(bytes)?)
    }

    fn counts(&self, task: u64) -> bool {
        let behind = self.tasks.partition_point(|range| range.end <= task);
        self.tasks.get(behind).is_some_and(|range| range.contains(&task))
    }

    fn number(&self, task: u64) -> u64 {
        self.numbering.as_ref().and_then(|it| it.number(task)).unwrap_or(task)
    }

    /// Returns the size of the section in bytes.
    #[must_use]
    pub fn byte_count(&self) -> u64 {
        self.place.len() as u64
    }

    /// Returns the accounting entry of the last attempt of each accepted task, in task order.
    pub fn entries(&self) -> Result<Vec<AccountingEntry>, ClientError> {
        let section = self.read()?;
        let mut found: Vec<AccountingEntry> = Vec::new();
        for entry in section.entries.iter().filter(|entry| self.counts(entry.task_index)) {
            match found.last_mut().filter(|last| last.task_index == { entry.task_index }) {
                // The attempts of a task are in order, and the last one counts.
                Some(last) => *last = *entry,
                None => found.push(*entry),
            }
        }
        found.iter_mut().for_each(|it| it.task_index = self.number(it.task_index));
        Ok(found)
    }

    /// Returns the outputs of the last attempt of each accepted task, in task order. Skips tasks
    /// without outputs.
    pub fn outputs(&self) -> Result<Vec<TaskOutputs>, ClientError> {
        self.outputs_with_notices().map(as_written)
    }

    /// Works like [`JobSection::outputs`], but hides no notice.
    pub fn outputs_with_notices(&self) -> Result<Vec<TaskOutputs>, ClientError> {
        let mut found = accepted(&self.read()?, |task| self.counts(task));
        found.iter_mut().for_each(|it| it.task_index = self.number(it.task_index));
        Ok(found)
    }

    /// Returns each of [`JobSection::entries`] with its outputs and notices.
    pub fn entries_with_outputs(&self) -> Result<Vec<(AccountingEntry, Vec<Output>)>, ClientError> {
        let mut outputs = self.outputs_with_notices()?.into_iter().peekable();
        let with_outputs = |entry: AccountingEntry| {
            let own = outputs.next_if(|it| it.task_index == { entry.task_index });
            (entry, own.map(|it| it.outputs).unwrap_or_default())
        };
        Ok(self.entries()?.into_iter().map(with_outputs).collect())
    }
}

/// A reader of a job's sections, one at a time.
pub struct Sections<'a> {
    client: &'a Client,
    job: JobId,
    tasks: Vec<Range<u64>>,
    /// The merge whose segments are read, or 0 for all segments.
    merge: u64,
    ahead: Ahead,
    /// The position of the next page of the list.
    next_page: Option<u64>,
    /// The ranges of tasks listed so far, as a map from start to end.
    seen: RangeSet,
    /// The part of `seen` whose sections were returned.
    returned: RangeSet,
    /// The segments to fetch, each with its accepted tasks.
    listed: VecDeque<(FileId, Vec<Range<u64>>)>,
    /// The number of segments taken from the list.
    listed_count: u64,
    fetched: VecDeque<Fetched>,
    large: Option<Large>,
    ready: VecDeque<JobSection>,
    /// For a whole job: the numbers of the current part's tasks, and the parts after it.
    numbering: Option<Arc<Numbering>>,
    parts: VecDeque<(JobId, Vec<Range<u64>>, Arc<Numbering>)>,
}

/// A segment that is being fetched.
struct Fetched {
    position: u64,
    file: FileId,
    tasks: Arc<[Range<u64>]>,
    bytes: PendingResult<Vec<u8>>,
}

/// A segment that is read section by section.
struct Large {
    position: u64,
    file: FileId,
    tasks: Arc<[Range<u64>]>,
    wanted: VecDeque<SegmentSection>,
    under_way: VecDeque<(SegmentSection, PendingResult<Vec<u8>>)>,
}

impl Sections<'_> {
    /// Returns the next section with accepted tasks, or `None` if no more are available now.
    pub fn next_section(&mut self) -> Result<Option<JobSection>, ClientError> {
        loop {
            if let Some(section) = self.next_of_part()? {
                return Ok(Some(JobSection { numbering: self.numbering.clone(), ..section }));
            }
            let Some((job, tasks, numbering)) = self.parts.pop_front() else { return Ok(None) };
            self.begin_again(job, tasks);
            self.numbering = Some(numbering);
        }
    }

    fn begin_again(&mut self, job: JobId, tasks: Vec<Range<u64>>) {
        let numbering = self.numbering.take();
        let parts = std::mem::take(&mut self.parts);
        let listed_count = self.listed_count;
        *self = Sections { numbering, parts, listed_count, ..self.client.sections_of(job, tasks) };
    }

    fn next_of_part(&mut self) -> Result<Option<JobSection>, ClientError> {
        let next = match self.next_listed() {
            Err(error) if error.missing_block().is_some() && self.merge == 0 => {
                let returned = std::mem::take(&mut self.returned);
                self.begin_again(self.job, self.tasks.clone());
                (self.seen, self.returned) = (returned.clone(), returned);
                self.next_listed()
            }
            other => other,
        }?;
        if let Some(JobSection { tasks, head, .. }) = &next {
            for range in tasks.iter() {
                let end = range.end.min(head.last_task.saturating_add(1));
                self.returned.insert(range.start.max(head.first_task).min(end)..end);
            }
        }
        Ok(next)
    }

    fn next_listed(&mut self) -> Result<Option<JobSection>, ClientError> {
        loop {
            if let Some(section) = self.ready.pop_front() {
                return Ok(Some(section));
            }
            if let Some(large) = &mut self.large {
                match large.next_section(self.client)? {
                    Some(section) => return Ok(Some(section)),
                    None => self.large = None,
                }
                continue;
            }
            self.fetch_ahead()?;
            let Some(Fetched { position, file, tasks, bytes }) = self.fetched.pop_front() else {
                return Ok(None);
            };
            match bytes.wait()? {
                Ok(bytes) => {
                    self.ahead.learn(bytes.len());
                    self.take_whole(position, &tasks, bytes)?;
                }
                Err(ClientError::TooLarge { length, .. }) => {
                    let index = fetch_index(self.client, file, length)?;
                    let wanted = wanted(&index, self.job, &tasks).copied().collect();
                    let under_way = VecDeque::new();
                    self.large = Some(Large { position, file, tasks, wanted, under_way });
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns the number of segments listed so far. After the last section, this is the total.
    #[must_use]
    pub fn listed_count(&self) -> u64 {
        self.listed_count + self.listed.len() as u64
    }

    fn take_whole(
        &mut self,
        position: u64,
        tasks: &Arc<[Range<u64>]>,
        bytes: Vec<u8>,
    ) -> Result<(), ClientError> {
        let index = index_of(&bytes)?;
        let bytes: Arc<Vec<u8>> = bytes.into();
        for head in wanted(&index, self.job, tasks) {
            let place = head.bytes().ok_or(SegmentError::Index)?;
            let place = place.start as usize..place.end as usize;
            self.ready.push_back(JobSection::new(position, tasks, *head, &bytes, place)?);
        }
        Ok(())
    }

    fn fetch_ahead(&mut self) -> Result<(), ClientError> {
        while self.fetched.len() < self.ahead.0 {
            let Some((file, tasks)) = self.listed.pop_front() else {
                if !self.list()? {
                    return Ok(());
                }
                continue;
            };
            let bytes = begin_segment(self.client, file);
            let position = self.listed_count;
            let tasks = tasks.into();
            self.listed_count += 1;
            self.fetched.push_back(Fetched { position, file, tasks, bytes });
        }
        Ok(())
    }

    /// Fetches the next page of the list. Returns false if there is none.
    fn list(&mut self) -> Result<bool, ClientError> {
        let Some(after) = self.next_page else {
            return Ok(false);
        };
        let page = self.client.segments_of_merge(self.job, after, self.merge)?;
        self.next_page = page.next;
        for item in page.items {
            let wanted = within(&self.tasks, item.tasks);
            let mut new: Vec<Range<u64>> = wanted.flat_map(|it| self.seen.insert_new(it)).collect();
            // A merge counts every segment that it reads, even one without new tasks.
            if new.is_empty() && self.merge == 0 {
                continue;
            }
            match self.listed.back_mut() {
                Some((segment, ranges)) if *segment == item.segment => {
                    ranges.append(&mut new);
                    // If a segment is listed twice, its ranges may be out of order.
                    ranges.sort_by_key(|range| range.start);
                }
                _ => self.listed.push_back((item.segment, new)),
            }
        }
        Ok(true)
    }
}

impl Large {
    fn next_section(&mut self, client: &Client) -> Result<Option<JobSection>, ClientError> {
        while self.under_way.len() < AHEAD
            && let Some(head) = self.wanted.pop_front()
        {
            self.under_way.push_back((head, begin_section(client, self.file, &head)?));
        }
        let Some((head, bytes)) = self.under_way.pop_front() else {
            return Ok(None);
        };
        let bytes: Arc<Vec<u8>> = bytes.wait()??.into();
        let place = 0..bytes.len();
        Ok(Some(JobSection::new(self.position, &self.tasks, head, &bytes, place)?))
    }
}

/// Returns the sections of a job that overlap the given sorted ranges of tasks.
pub(crate) fn wanted<'a>(
    index: &'a [SegmentSection],
    job: JobId,
    tasks: &'a [Range<u64>],
) -> impl Iterator<Item = &'a SegmentSection> {
    index.iter().filter(move |head| {
        let behind = tasks.partition_point(|range| range.end <= head.first_task);
        let meets = tasks.get(behind).is_some_and(|range| range.start <= head.last_task);
        meets && JobId::from(head.job_uuid) == job
    })
}

/// Parses the index of a segment in memory.
pub(crate) fn index_of(bytes: &[u8]) -> Result<Vec<SegmentSection>, ClientError> {
    let tail = if bytes.starts_with(&MAGIC) { bytes.last_chunk::<TAIL_BYTES>() } else { None };
    let index = read_tail(tail.ok_or(SegmentError::NotASegment)?, bytes.len() as u64)?;
    let within = bytes.get(index.start as usize..index.end as usize);
    Ok(read_index(within.ok_or(SegmentError::Index)?, index.start)?.to_vec())
}

/// Fetches the index of a stored segment of the given length.
pub(crate) fn fetch_index(
    client: &Client,
    file: FileId,
    length: u64,
) -> Result<Vec<SegmentSection>, ClientError> {
    let from = length.saturating_sub(END_BYTES);
    let end = client.get_range(file, from..length)?;
    let tail = end.last_chunk::<TAIL_BYTES>().ok_or(SegmentError::NotASegment)?;
    let index = read_tail(tail, length)?;
    if index.end - index.start > SEGMENT_INDEX_BYTES as u64 {
        return Err(SegmentError::Index.into());
    }
    let bytes = match index.start.checked_sub(from) {
        Some(start) => {
            let within = start as usize..(index.end - from) as usize;
            end.get(within).ok_or(SegmentError::Index)?.to_vec()
        }
        None => client.get_range(file, index.clone())?,
    };
    Ok(read_index(&bytes, index.start)?.to_vec())
}

/// Starts fetching a section of a large segment.
pub(crate) fn begin_section(
    client: &Client,
    file: FileId,
    head: &SegmentSection,
) -> Result<PendingResult<Vec<u8>>, ClientError> {
    let range = head.bytes().ok_or(SegmentError::Index)?;
    if range.end - range.start > SEGMENT_BYTES as u64 {
        return Err(SegmentError::Section { position: 0 }.into());
    }
    Ok(client.begin_get(file, range, SEGMENT_BYTES as u64))
}

#[cfg(test)]
mod tests {
    use proto::segment::{NewSection, SegmentWriter};

    use super::*;

    fn entry(task_index: u64, attempt: u64) -> AccountingEntry {
        AccountingEntry { task_index, attempt, ..AccountingEntry::default() }
    }

    /// Returns a segment with three sections of one job and a section of another job between them.
    fn segment() -> Vec<u8> {
        let mut writer = SegmentWriter::default();
        let mut bytes = MAGIC.to_vec();
        for (job, tasks) in [(1, 0..10), (2, 3..4), (1, 10..12), (1, 40..60)] {
            let entries: Vec<_> = tasks.map(|task| entry(task, 1)).collect();
            let section = NewSection { job: JobId(job), entries: &entries, outputs: &[] };
            writer.section(&section, &mut bytes);
        }
        writer.finish(&mut bytes);
        bytes
    }

    #[test]
    fn only_sections_with_wanted_tasks_are_read() {
        let index = index_of(&segment()).unwrap();
        let firsts = |ranges: &[(u64, u64)]| -> Vec<u64> {
            let ranges: Vec<Range<u64>> = ranges.iter().map(|&(from, to)| from..to).collect();
            wanted(&index, JobId(1), &ranges).map(|head| head.first_task).collect()
        };
        assert_eq!(firsts(&[(0, 60)]), [0, 10, 40]);
        assert_eq!(firsts(&[(9, 10), (12, 40)]), [0]);
        assert_eq!(firsts(&[(11, 12), (59, 70)]), [10, 40]);
        assert!(firsts(&[(12, 40)]).is_empty() && firsts(&[(60, 61)]).is_empty());
        assert!(firsts(&[]).is_empty());
    }

    #[test]
    fn only_the_last_attempt_of_accepted_tasks_has_an_entry() {
        let entries = [entry(1, 5), entry(2, 5), entry(2, 6), entry(3, 7), entry(9, 1)];
        let bytes: Arc<Vec<u8>> = proto::segment::encode(&[NewSection {
            job: JobId(1),
            entries: &entries,
            outputs: &[],
        }])
        .into();
        let head = index_of(&bytes).unwrap()[0];
        let place = head.bytes().unwrap();
        let place = place.start as usize..place.end as usize;
        let tasks: Arc<[Range<u64>]> = [2..3, 8..20].into();
        let section = JobSection::new(0, &tasks, head, &bytes, place.clone()).unwrap();
        assert_eq!(section.entries().unwrap(), [entries[2], entries[4]]);
        assert!(section.outputs().unwrap().is_empty());
        let cut = JobSection::new(0, &tasks, head, &bytes, place.start..place.end - 1);
        assert!(matches!(cut, Err(ClientError::Segment(_))));
    }
}
