//! Merges the results of many segments into one, in task order and with bounded memory. The tasks
//! are first copied to a spool in small sorted parts, so memory depends only on the number of
//! segments. A worker spools to files, and the simulator to memory.

use std::collections::{BTreeMap, VecDeque};
use std::io::{self, Read, Seek, SeekFrom, Write};

use client::{ClientError, owned_output};
use proto::ids::JobId;
use proto::limits::{MERGED_SECTION_BYTES, MERGED_SEGMENT_BYTES, SEGMENT_INDEX_BYTES};
use proto::segment::{
    AccountingEntry, ENTRY_BYTES, MAGIC, NewSection, Output, SegmentError, SegmentSection,
    SegmentWriter, TaskOutputs,
};

/// The maximum size of a part. One part per segment may be in memory, so a thousand segments take 8
/// MiB. A larger task gets a part of its own.
const PART_BYTES: usize = 8 << 10;

/// The maximum bytes collected for one merged segment. The rest is reserved for the index.
const GATHERED_BYTES: u64 = MERGED_SEGMENT_BYTES - SEGMENT_INDEX_BYTES as u64;

/// The reason why a merge failed.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// The task was cancelled.
    #[error("it was cancelled")]
    Cancelled,
    /// A request to the masters or to storage failed.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The worker's disk failed.
    #[error("cannot write the merged segment to this worker's disk")]
    Disk(#[from] io::Error),
    /// A part that this merge wrote cannot be decoded.
    #[error("cannot read the collected results")]
    Part(#[from] SegmentError),
}

/// The tasks collected for the next section.
#[derive(Debug, Default)]
struct Packed {
    entries: Vec<AccountingEntry>,
    outputs: Vec<TaskOutputs>,
    bytes: usize,
}

impl Packed {
    fn push(&mut self, entry: AccountingEntry, outputs: Vec<Output>, bytes: usize) {
        self.bytes += bytes;
        self.entries.push(entry);
        if !outputs.is_empty() {
            let AccountingEntry { task_index, attempt, .. } = entry;
            self.outputs.push(TaskOutputs { task_index, attempt, outputs });
        }
    }
}

/// A segment that is being written to a file.
struct Written<S> {
    job: JobId,
    file: S,
    writer: SegmentWriter,
    buffer: Vec<u8>,
}

impl<S: Write> Written<S> {
    fn new(mut file: S, job: JobId) -> io::Result<Written<S>> {
        file.write_all(&MAGIC)?;
        Ok(Written { job, file, writer: SegmentWriter::default(), buffer: Vec::new() })
    }

    /// Writes the collected tasks as one section. Returns `None` if there are none.
    fn write(&mut self, packed: &mut Packed) -> io::Result<Option<SegmentSection>> {
        let Packed { entries, outputs, .. } = std::mem::take(packed);
        if entries.is_empty() {
            return Ok(None);
        }
        let section = NewSection { job: self.job, entries: &entries, outputs: &outputs };
        self.buffer.clear();
        let placed = self.writer.section(&section, &mut self.buffer);
        self.file.write_all(&self.buffer)?;
        Ok(Some(placed))
    }

    fn finish(mut self) -> io::Result<S> {
        self.buffer.clear();
        self.writer.finish(&mut self.buffer);
        self.file.write_all(&self.buffer)?;
        Ok(self.file)
    }
}

/// Returns the size of one task in a segment.
fn packed_bytes(outputs: &[Output]) -> usize {
    ENTRY_BYTES + outputs.iter().map(Output::packed_bytes).sum::<usize>()
}

/// The contents of the old segments, split into parts.
pub struct SegmentMerger<S> {
    written: Written<S>,
    parts: Vec<SegmentSection>,
    /// The position of the current segment, and the number of parts before it.
    segment: (u64, usize),
    /// The maximum bytes of parts for one merged segment.
    limit: u64,
}

impl<S: Read + Write + Seek> SegmentMerger<S> {
    /// Starts a merge with an empty spool.
    pub fn new(file: S, job: JobId) -> io::Result<SegmentMerger<S>> {
        Ok(SegmentMerger {
            written: Written::new(file, job)?,
            parts: Vec::new(),
            segment: (0, 0),
            limit: GATHERED_BYTES,
        })
    }

    /// Attributes subsequent additions to the segment at `position`, counted from 0.
    pub fn begin_segment(&mut self, position: u64) {
        if position != self.segment.0 {
            self.segment = (position, self.parts.len());
        }
    }

    /// Adds a section. `entries` and `outputs` must both be in task order.
    pub fn add(
        &mut self,
        entries: Vec<AccountingEntry>,
        outputs: Vec<TaskOutputs>,
    ) -> io::Result<()> {
        let mut packed = Packed::default();
        let mut outputs = outputs.into_iter().peekable();
        for entry in entries {
            let of_task = outputs.next_if(|it| it.task_index == { entry.task_index });
            let of_task = of_task.map(|it| it.outputs).unwrap_or_default();
            let bytes = packed_bytes(&of_task);
            if packed.bytes + bytes > PART_BYTES {
                self.parts.extend(self.written.write(&mut packed)?);
            }
            packed.push(entry, of_task, bytes);
        }
        self.parts.extend(self.written.write(&mut packed)?);
        Ok(())
    }

    /// Returns true if no task was added.
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// If the limit is exceeded, drops the parts of the current segment and returns the number of
    /// segments before it. The first segment always fits.
    pub fn cut(&mut self) -> Option<u64> {
        let (position, part_count) = self.segment;
        let is_full = self.written.writer.length() > self.limit && position > 0;
        is_full.then(|| {
            self.parts.truncate(part_count);
            position
        })
    }

    /// Writes every task exactly once, in task order.
    pub fn merge(self, to: S, is_cancelled: impl Fn() -> bool) -> Result<S, MergeError> {
        let mut parts = self.parts;
        parts.sort_by_key(|part| part.first_task);
        let mut parts = parts.into_iter().enumerate().peekable();
        let mut from = self.written.file;
        let mut merged = Written::new(to, self.written.job)?;
        // The parts in memory, keyed by their next task.
        let mut open: BTreeMap<(u64, usize), Part> = BTreeMap::new();
        let mut packed = Packed::default();
        loop {
            let begun = open.first_key_value().map(|(&(task, _), _)| task);
            let next = parts.peek().map(|(_, part)| part.first_task);
            let Some(task) = [begun, next].into_iter().flatten().min() else { break };
            while let Some((number, part)) = parts.next_if(|(_, part)| part.first_task <= task) {
                open.insert((part.first_task, number), Part::read(&mut from, &part)?);
            }
            let mut best: Option<(AccountingEntry, Vec<Output>)> = None;
            while let Some(first) = open.first_entry().filter(|first| first.key().0 == task) {
                let ((_, number), mut part) = first.remove_entry();
                if let Some(found) = part.tasks.pop_front() {
                    let rank = |(entry, outputs): &(AccountingEntry, Vec<Output>)| {
                        (!outputs.is_empty(), entry.attempt)
                    };
                    if best.as_ref().is_none_or(|best| rank(best) < rank(&found)) {
                        best = Some(found);
                    }
                }
                if let Some((entry, _)) = part.tasks.front() {
                    open.insert((entry.task_index, number), part);
                }
            }
            let Some((entry, outputs)) = best else { continue };
            let bytes = packed_bytes(&outputs);
            packed.push(entry, outputs, bytes);
            if packed.bytes >= MERGED_SECTION_BYTES {
                if is_cancelled() {
                    return Err(MergeError::Cancelled);
                }
                merged.write(&mut packed)?;
            }
        }
        merged.write(&mut packed)?;
        Ok(merged.finish()?)
    }
}

/// A part loaded into memory.
struct Part {
    tasks: VecDeque<(AccountingEntry, Vec<Output>)>,
}

impl Part {
    fn read(from: &mut (impl Read + Seek), placed: &SegmentSection) -> Result<Part, MergeError> {
        let place = placed.bytes().ok_or(SegmentError::Index)?;
        let mut bytes = vec![0; (place.end - place.start) as usize];
        from.seek(SeekFrom::Start(place.start))?;
        from.read_exact(&mut bytes)?;
        let section = placed.read(&bytes)?;
        let mut outputs = section.outputs().peekable();
        let mut tasks = VecDeque::with_capacity(section.entries.len());
        for entry in section.entries {
            let mut of_task = Vec::new();
            while let Some(output) = outputs.next_if(|it| it.task.0 == { entry.task_index }) {
                of_task.push(owned_output(&output));
            }
            tasks.push_back((*entry, of_task));
        }
        Ok(Part { tasks })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;
    use proto::segment::{OutputContent, Segment};
    use proto::status::OutputKind;

    use std::io::Cursor;

    use proto::ids::FileId;

    use super::*;

    const JOB: JobId = JobId(5);

    fn entry(task_index: u64, attempt: u64) -> AccountingEntry {
        AccountingEntry { task_index, attempt, wall_us: task_index ^ 7, ..Default::default() }
    }

    fn printed(bytes: Vec<u8>) -> Output {
        Output {
            kind: OutputKind::Stdout,
            name: Vec::new(),
            mode: 0,
            is_cut: false,
            content: OutputContent::Packed(bytes),
        }
    }

    fn stored(name: &str) -> Output {
        let content = OutputContent::File { file: FileId(77), length: 1 << 40 };
        Output { kind: OutputKind::File, name: name.into(), mode: 0o755, is_cut: false, content }
    }

    fn file() -> Cursor<Vec<u8>> {
        Cursor::default()
    }

    /// Returns the attempt and outputs of each task in a merged segment, and the number of
    /// sections.
    fn read(file: &Cursor<Vec<u8>>) -> (BTreeMap<u64, (u64, Vec<Output>)>, usize) {
        let segment = Segment::open(file.get_ref()).unwrap();
        let mut found = BTreeMap::new();
        let mut end = 0;
        for section in segment.sections() {
            assert_eq!(section.job, JOB);
            for entry in section.entries {
                assert!(entry.task_index >= end, "tasks ascend over all sections");
                end = entry.task_index + 1;
                let outputs = section.outputs_of(proto::ids::TaskIndex(entry.task_index));
                let outputs = outputs.map(|it| owned_output(&it)).collect();
                assert_eq!({ entry.wall_us }, entry.task_index ^ 7);
                found.insert(entry.task_index, (entry.attempt, outputs));
            }
        }
        (found, segment.sections().len())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(10))]

        #[test]
        fn a_merged_segment_has_every_task_once_with_its_outputs(
            // For each task: its segment and the length of its output, 0 for none.
            tasks in prop::collection::vec((0usize..7, 0usize..600), 1..400),
            long in prop::collection::vec(0usize..400, 0..4),
        ) {
            let mut expected = BTreeMap::new();
            let mut segments = vec![(Vec::new(), Vec::new()); 7];
            for (task, &(segment, length)) in tasks.iter().enumerate() {
                let length = if long.contains(&task) { 500_000 + length } else { length };
                let mut outputs = Vec::new();
                if length > 0 {
                    outputs.push(printed(vec![task as u8; length]));
                }
                if length % 5 == 1 {
                    outputs.push(stored("a/b"));
                }
                let task_index = task as u64 * 3;
                let attempt = 1 + length as u64;
                let (entries, written): &mut (Vec<_>, Vec<_>) = &mut segments[segment];
                entries.push(entry(task_index, attempt));
                if !outputs.is_empty() {
                    written.push(TaskOutputs { task_index, attempt, outputs: outputs.clone() });
                }
                expected.insert(task_index, (attempt, outputs));
            }
            let mut gathered = SegmentMerger::new(file(), JOB).unwrap();
            for (position, (entries, outputs)) in segments.into_iter().enumerate() {
                gathered.begin_segment(position as u64);
                gathered.add(entries, outputs).unwrap();
                prop_assert_eq!(gathered.cut(), None);
            }
            let merged = gathered.merge(file(), || false).unwrap();
            let (found, section_count) = read(&merged);
            prop_assert!(found == expected);
            let bytes: usize = expected.values().map(|(_, outputs)| packed_bytes(outputs)).sum();
            prop_assert!(section_count <= 1 + bytes / MERGED_SECTION_BYTES);
        }
    }

    #[test]
    fn merging_the_same_segments_gives_the_same_file() {
        let make = || {
            let mut gathered = SegmentMerger::new(file(), JOB).unwrap();
            for segment in 0..3 {
                gathered.begin_segment(segment);
                let entries: Vec<_> = (0..100).map(|n| entry(n * 3 + segment, 1)).collect();
                gathered.add(entries, Vec::new()).unwrap();
            }
            let merged = gathered.merge(file(), || false).unwrap();
            merged.into_inner()
        };
        assert_eq!(make(), make());
    }

    #[test]
    fn of_a_duplicate_task_the_entry_with_outputs_is_kept() {
        let mut gathered = SegmentMerger::new(file(), JOB).unwrap();
        let outputs = vec![printed(b"text".to_vec())];
        let written = TaskOutputs { task_index: 4, attempt: 2, outputs: outputs.clone() };
        gathered.add(vec![entry(4, 3)], Vec::new()).unwrap();
        gathered.begin_segment(1);
        gathered.add(vec![entry(4, 2), entry(9, 1)], vec![written]).unwrap();
        let merged = gathered.merge(file(), || false).unwrap();
        assert_eq!(read(&merged).0, BTreeMap::from([(4, (2, outputs)), (9, (1, Vec::new()))]));
    }

    #[test]
    fn a_segment_that_does_not_fit_is_left_out() {
        let mut gathered = SegmentMerger::new(file(), JOB).unwrap();
        gathered.add(vec![entry(4, 1)], Vec::new()).unwrap();
        assert_eq!(gathered.cut(), None);
        gathered.begin_segment(1);
        gathered.add(vec![entry(2, 1)], Vec::new()).unwrap();
        gathered.begin_segment(2);
        gathered.add(vec![entry(1, 1)], Vec::new()).unwrap();
        gathered.add(vec![entry(7, 1)], Vec::new()).unwrap();
        gathered.limit = gathered.written.writer.length() - 1;
        assert_eq!(gathered.cut(), Some(2));
        let merged = gathered.merge(file(), || false).unwrap();
        assert!(read(&merged).0.keys().eq(&[2, 4]));
    }

    #[test]
    fn a_cancelled_merge_stops_early() {
        let mut gathered = SegmentMerger::new(file(), JOB).unwrap();
        let outputs = |task_index| TaskOutputs {
            task_index,
            attempt: 1,
            outputs: vec![printed(vec![0; 700_000])],
        };
        gathered.add((0..4).map(|n| entry(n, 1)).collect(), (0..4).map(outputs).collect()).unwrap();
        assert!(matches!(gathered.merge(file(), || true), Err(MergeError::Cancelled)));
    }
}
