//! Segments: files in which a worker packs the outputs and accounting of many tasks.
//!
//! A segment consists of [`MAGIC`], one section per job, the index and a [`SegmentTail`]. A section
//! holds the job's [`AccountingEntry`]s in task order, its [`OutputEntry`]s in task order, and the
//! names and small contents that these point to. Large outputs are separate files. In a merged
//! segment a job has many sections, in ascending task order.
//!
//! To get a range of one job's tasks, a reader needs only the tail, the index and one section. A
//! segment is immutable and its UUID is derived from its content, so it has no checksum. It does
//! not record which of its entries the masters accepted.

mod read;
#[cfg(test)]
mod tests;

use std::fmt;

use crate::ids::{FileId, JobId};
use crate::macros::item;
use crate::status::OutputKind;
use crate::wire::{WireUuid, bytes_of};

pub use read::{OutputRef, Section, Segment, read_index, read_tail};

/// The first bytes of a segment. The last byte is the format version.
pub const MAGIC: [u8; 8] = *b"RmdSegm\x01";

/// The name of an output of the kind *folder* whose content is a tree file. The tree holds the
/// outputs of a task that has too many to list. No other output is below `stdout`.
pub const TREE_OUTPUT: &[u8] = b"stdout/outputs";

/// The name of the packed output that has a worker's notices on a done task, one in each line. Readers of
/// the task's files do not see it.
pub const NOTICES_OUTPUT: &[u8] = b".remuda-notices";

/// Its mode and that of the [`TRACE_OUTPUTS`], which tells it from a task's own file of that name in the results of earlier releases.
pub const NOTICES_MODE: u16 = 0o445;

/// The outputs with the two parts of a task's [`Trace`](crate::reads::Trace). The first has what it shares with other tasks, so that
/// storage has this once. Readers of the task's files see neither.
pub const TRACE_OUTPUTS: [&str; 2] = [".remuda-shared-reads", ".remuda-reads"];

/// The beginning of each line by which a worker says in a task's standard error why it is not done.
/// Workers up to 0.5.0 have stored their notices in such lines too.
pub const NOTICE_PREFIX: &str = "remuda: ";

/// The notice of a task whose program was not that of
/// [`PROGRAM_VARIABLE`](crate::description::PROGRAM_VARIABLE). Stored results have this text.
pub const CHANGED_PROGRAM: &str = "the program has changed since the job was submitted";

/// The attempt of a task whose result comes from an earlier job. Its other figures are those of that run.
pub const REUSED_ATTEMPT: u64 = 0;

/// The size of an [`AccountingEntry`] in bytes.
pub const ENTRY_BYTES: usize = size_of::<AccountingEntry>();
const _: () = assert!(ENTRY_BYTES == 64);

/// The size of the tail in bytes. A reader locates the rest of the segment from the tail.
pub const TAIL_BYTES: usize = size_of::<SegmentTail>();

item! {
    /// The resource usage of one attempt of a task.
    "accounting_entry" AccountingEntry {
        /// The task.
        task_index: u64,
        /// The attempt whose outcome was recorded.
        attempt: u64,
        /// The start time by the worker's clock, in microseconds since 1970.
        start_unix_us: u64,
        /// The run time in microseconds.
        wall_us: u64,
        /// The CPU time in microseconds.
        cpu_us: u64,
        /// The peak resident memory in bytes.
        peak_memory_bytes: u64,
        /// The worker that ran the attempt.
        node_uuid: WireUuid,
    }
}

item! {
    /// One output of a task.
    "output_entry" OutputEntry {
        /// The task.
        task_index: u64,
        /// The attempt that wrote the output.
        attempt: u64,
        /// See the list of output kinds.
        kind: u8,
        /// Permission bits of a file or folder; 0 for others.
        mode: u16,
        /// 1 if the output was truncated.
        is_cut: u8,
        /// Length of the output's path below `$REMUDA_OUTPUTS`; 0 for standard output and standard
        /// error.
        name_length: u16,
        /// Offset of the path from the start of the segment.
        name_offset: u64,
        /// Length of the content in bytes; for a symbolic link, the length of its target.
        content_length: u64,
        /// Offset of the content from the start of the segment; 0 if the content is in `file_uuid`.
        content_offset: u64,
        /// The file in storage that holds the content; zero if the content is in the segment.
        file_uuid: WireUuid,
    }
}

item! {
    /// The location of a job's section in a segment. A section holds the accounting entries, then
    /// the output entries, then the bytes that these point to.
    "segment_section" SegmentSection {
        /// The job.
        job_uuid: WireUuid,
        /// Offset of the first entry from the start of the segment.
        offset: u64,
        /// Number of accounting entries.
        entry_count: u64,
        /// Number of output entries.
        output_count: u64,
        /// Total length of the names and contents of the outputs.
        byte_count: u64,
        /// Lowest task of the section.
        first_task: u64,
        /// Highest task of the section.
        last_task: u64,
    }
}

item! {
    /// The end of a segment.
    "segment_tail" SegmentTail {
        /// Offset of the index from the start of the segment. The index ends at the tail.
        index_offset: u64,
        /// The same bytes with which the segment begins.
        magic: u64,
    }
}

/// An output of a task, to be packed into a segment.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Output {
    /// The kind of output.
    pub kind: OutputKind,
    /// Path below `$REMUDA_OUTPUTS`, with `/` between names; empty for standard output and standard
    /// error.
    pub name: Vec<u8>,
    /// Permission bits of a file or folder; 0 for others.
    pub mode: u16,
    /// True if the output was truncated.
    pub is_cut: bool,
    /// The content of the output.
    pub content: OutputContent,
}

/// The content of an output.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum OutputContent {
    /// Bytes that are packed into the segment; for a symbolic link, its target.
    Packed(Vec<u8>),
    /// A file in storage.
    File {
        /// The UUID of the file.
        file: FileId,
        /// The length of the file in bytes.
        length: u64,
    },
}

impl Output {
    /// Returns true for the output [`NOTICES_OUTPUT`].
    #[must_use]
    pub fn is_notices(&self) -> bool {
        self.mode == NOTICES_MODE && self.name == NOTICES_OUTPUT
    }

    /// Returns true for one of the [`TRACE_OUTPUTS`].
    #[must_use]
    pub fn is_trace(&self) -> bool {
        self.mode == NOTICES_MODE && TRACE_OUTPUTS.iter().any(|name| self.name == name.as_bytes())
    }

    /// Returns the number of bytes that the output takes in a segment.
    #[must_use]
    pub fn packed_bytes(&self) -> usize {
        let content = match &self.content {
            OutputContent::Packed(bytes) => bytes.len(),
            OutputContent::File { .. } => 0,
        };
        size_of::<OutputEntry>() + self.name.len() + content
    }
}

/// The outputs of one attempt of a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TaskOutputs {
    /// The task.
    pub task_index: u64,
    /// The attempt.
    pub attempt: u64,
    /// The outputs.
    pub outputs: Vec<Output>,
}

/// The accounting and outputs of one job, to be written as a section.
#[derive(Clone, Copy, Debug)]
pub struct NewSection<'a> {
    /// The job.
    pub job: JobId,
    /// The accounting entries in task order; at least one.
    pub entries: &'a [AccountingEntry],
    /// The outputs of tasks in `entries`, in task order.
    pub outputs: &'a [TaskOutputs],
}

/// An error in reading a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SegmentError {
    /// The magic bytes at the start or the end are missing or have an unknown version.
    NotASegment,
    /// The index is out of bounds, or is not a whole number of items.
    Index,
    /// A section is out of bounds, does not start at the end of the previous section, or has
    /// unordered entries.
    Section {
        /// The position of the section in the index.
        position: usize,
    },
}

impl fmt::Display for SegmentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SegmentError::NotASegment => f.write_str("no segment of a version that is known"),
            SegmentError::Index => f.write_str("the segment's index cannot be read"),
            SegmentError::Section { position } => {
                write!(f, "section {position} of the segment cannot be read")
            }
        }
    }
}

impl std::error::Error for SegmentError {}

/// Packs entries and outputs into a segment: one section for each job, in the order given.
///
/// # Panics
/// As [`SegmentWriter::section`].
#[must_use]
pub fn encode(sections: &[NewSection<'_>]) -> Vec<u8> {
    let mut writer = SegmentWriter::default();
    let mut bytes = MAGIC.to_vec();
    for section in sections {
        writer.section(section, &mut bytes);
    }
    writer.finish(&mut bytes);
    bytes
}

/// A streaming writer for a segment that does not fit in memory.
///
/// The caller writes [`MAGIC`] first, followed by the bytes that the writer produces. A job may
/// have several sections.
#[derive(Clone, Debug, Default)]
pub struct SegmentWriter {
    index: Vec<SegmentSection>,
}

impl SegmentWriter {
    /// Returns the number of bytes produced so far, including [`MAGIC`].
    #[must_use]
    pub fn length(&self) -> u64 {
        let end = self.index.last().and_then(SegmentSection::bytes).map(|bytes| bytes.end);
        end.unwrap_or(MAGIC.len() as u64)
    }

    /// Appends a section to `bytes` and returns its location in the segment.
    ///
    /// # Panics
    /// If the section is empty or out of order, or if an output's task is outside the range of its
    /// entries.
    pub fn section(&mut self, section: &NewSection<'_>, bytes: &mut Vec<u8>) -> SegmentSection {
        let NewSection { job, entries, outputs } = section;
        assert!(are_in_order(entries), "the entries of {job} are out of order");
        let (Some(first), Some(last)) = (entries.first(), entries.last()) else {
            panic!("a section of {job} without entries");
        };
        let tasks = first.task_index..=last.task_index;
        let key = |outputs: &TaskOutputs| (outputs.task_index, outputs.attempt);
        assert!(outputs.is_sorted_by_key(key), "the outputs of {job} are out of order");
        assert!(outputs.iter().all(|it| tasks.contains(&it.task_index)), "outputs of another task");
        let offset = self.length();
        bytes.extend_from_slice(bytes_of(entries));
        let output_count: usize = outputs.iter().map(|task| task.outputs.len()).sum();
        let mut contents = Vec::new();
        let before = size_of_val(*entries) + output_count * size_of::<OutputEntry>();
        let contents_offset = offset + before as u64;
        for task in *outputs {
            for output in &task.outputs {
                let entry = place(task, output, contents_offset, &mut contents);
                bytes.extend_from_slice(bytes_of(&[entry]));
            }
        }
        bytes.extend_from_slice(&contents);
        let placed = SegmentSection {
            job_uuid: job.to_wire(),
            offset,
            entry_count: entries.len() as u64,
            output_count: output_count as u64,
            byte_count: contents.len() as u64,
            first_task: *tasks.start(),
            last_task: *tasks.end(),
        };
        self.index.push(placed);
        placed
    }

    /// Appends the index and the tail.
    pub fn finish(self, bytes: &mut Vec<u8>) {
        let index_offset = self.length();
        bytes.extend_from_slice(bytes_of(&self.index));
        let tail = SegmentTail { index_offset, magic: u64::from_le_bytes(MAGIC) };
        bytes.extend_from_slice(bytes_of(&[tail]));
    }
}

/// Appends an output's name and packed bytes to `contents`, which starts at `offset` in the
/// segment, and returns the output's entry.
fn place(task: &TaskOutputs, output: &Output, offset: u64, contents: &mut Vec<u8>) -> OutputEntry {
    let name_offset = offset + contents.len() as u64;
    contents.extend_from_slice(&output.name);
    let (content_offset, content_length, file) = match &output.content {
        OutputContent::Packed(bytes) => {
            let at = offset + contents.len() as u64;
            contents.extend_from_slice(bytes);
            (at, bytes.len() as u64, FileId(0))
        }
        OutputContent::File { file, length } => (0, *length, *file),
    };
    OutputEntry {
        task_index: task.task_index,
        attempt: task.attempt,
        kind: output.kind.to_wire(),
        mode: output.mode,
        is_cut: u8::from(output.is_cut),
        name_length: u16::try_from(output.name.len()).expect("the caller checks names"),
        name_offset,
        content_length,
        content_offset,
        file_uuid: file.to_wire(),
    }
}

fn are_in_order(entries: &[AccountingEntry]) -> bool {
    entries.is_sorted_by_key(|entry| (entry.task_index, entry.attempt))
}
