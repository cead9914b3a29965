//! Reads the outputs of tasks from storage.
//!
//! See `sections.rs` for finding and reading the segments, and `outputs/get.rs` for writing outputs
//! to a folder. The output of a running task is not on storage yet.

mod cut;
mod get;
mod left_files;
mod reader;
mod result_tree;
mod selection;
mod tree;
mod whole;

use std::collections::VecDeque;
use std::ops::Range;

use proto::ids::{FileId, JobId, TaskIndex};
use proto::segment::{Output, OutputContent, TaskOutputs};
use proto::status::TaskState;

pub use self::cut::CutStreams;
pub use self::left_files::TaskFiles;
pub use self::reader::ResultReader;
pub use self::result_tree::ResultTree;
pub use self::selection::Selection;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::files::FilePlanner;
use crate::logic::jobs::JobSelector;
use crate::logic::whole::WholeJob;
use crate::results::output_paths::{OutputAt, at};
use crate::results::sections::Sections;

impl Client {
    /// Returns a reader of the recorded outputs of a job's tasks, one task at a time. It skips
    /// tasks without outputs or without an outcome.
    #[must_use]
    pub fn outputs(&self, job: JobId, tasks: Range<u64>) -> Outputs<'_> {
        Outputs { client: self, sections: self.sections(job, tasks), ready: VecDeque::new() }
    }

    /// Works like [`Client::outputs`], for ascending ranges of a whole job's tasks.
    #[must_use]
    pub fn outputs_in(&self, whole: &WholeJob, tasks: &[Range<u64>]) -> Outputs<'_> {
        Outputs { client: self, sections: self.sections_in(whole, tasks), ready: VecDeque::new() }
    }

    /// Returns the outputs of one task, which may be empty.
    ///
    /// # Errors
    /// [`ClientError::NoTask`], [`ClientError::NotEnded`] if the task has no outcome yet, or
    /// another [`ClientError`].
    pub fn task_outputs(&self, job: JobId, task: TaskIndex) -> Result<Vec<Output>, ClientError> {
        if task.0 >= self.status(JobSelector::Id(job))?.task_count {
            return Err(ClientError::NoTask { job, task });
        }
        // Query the outcome first: it is never recorded before its outputs.
        let outcome = self.outcomes(job, task.0, 1)?.items.into_iter().next();
        let state = outcome.map_or(TaskState::Queued, |range| range.state);
        if !matches!(state, TaskState::Done | TaskState::Failed) {
            return Err(ClientError::NotEnded { task: task.0, state });
        }
        let found = self.outputs(job, task.0..task.0 + 1).next_task()?;
        Ok(found.map(|found| found.outputs).unwrap_or_default())
    }

    /// Returns the output of one task at a path. The streams have the paths `stdout` and `stderr`,
    /// and exist even if they are empty.
    ///
    /// # Errors
    /// [`ClientError::NoOutput`], and the errors of [`Client::task_outputs`].
    pub fn output_at(
        &self,
        job: JobId,
        task: TaskIndex,
        path: &[u8],
    ) -> Result<OutputAt, ClientError> {
        let outputs = self.task_outputs(job, task)?;
        at(outputs, path).ok_or_else(|| ClientError::NoOutput {
            task: task.0,
            path: String::from_utf8_lossy(path).into_owned(),
        })
    }

    /// Reads an output into memory. For a link, returns its target.
    pub fn read_output(&self, output: &Output) -> Result<Vec<u8>, ClientError> {
        match &output.content {
            OutputContent::Packed(bytes) => Ok(bytes.clone()),
            OutputContent::File { file, .. } => self.get_bytes(*file),
        }
    }

    /// Reads up to 16 MiB of an output from `offset` on. Returns no bytes only at its end.
    pub fn read_output_piece(&self, output: &Output, offset: u64) -> Result<Vec<u8>, ClientError> {
        let end = output_length(output).min(offset.saturating_add(16 << 20));
        match &output.content {
            _ if offset >= end => Ok(Vec::new()),
            OutputContent::Packed(bytes) => Ok(bytes[offset as usize..end as usize].to_vec()),
            OutputContent::File { file, .. } => self.get_range(*file, offset..end),
        }
    }
}

/// Returns the length of an output in bytes.
#[must_use]
pub fn output_length(output: &Output) -> u64 {
    match &output.content {
        OutputContent::Packed(bytes) => bytes.len() as u64,
        OutputContent::File { length, .. } => *length,
    }
}

/// Returns the UUID that the content of an output has, or would have, as a stored file.
pub fn content_id(output: &Output) -> Result<FileId, ClientError> {
    match &output.content {
        OutputContent::Packed(bytes) => Ok(FilePlanner::plan(bytes)?.file),
        OutputContent::File { file, .. } => Ok(*file),
    }
}

/// A reader of outputs, one task at a time.
pub struct Outputs<'a> {
    client: &'a Client,
    sections: Sections<'a>,
    ready: VecDeque<TaskOutputs>,
}

impl Outputs<'_> {
    /// Returns the next task that has outputs, or `None` if no more are available now.
    pub fn next_task(&mut self) -> Result<Option<TaskOutputs>, ClientError> {
        let Some(mut task) = self.next_stored()? else { return Ok(None) };
        self.client.expand(&mut task.outputs)?;
        Ok(Some(task))
    }

    /// Works like [`Outputs::next_task`], but keeps the left files apart.
    pub fn next_files(&mut self) -> Result<Option<(u64, TaskFiles)>, ClientError> {
        let Some(task) = self.next_stored()? else { return Ok(None) };
        Ok(Some((task.task_index, self.client.task_files(task.outputs)?)))
    }

    fn next_stored(&mut self) -> Result<Option<TaskOutputs>, ClientError> {
        loop {
            if let Some(task) = self.ready.pop_front() {
                return Ok(Some(task));
            }
            match self.sections.next_section()? {
                Some(section) => self.ready.extend(section.outputs()?),
                None => return Ok(None),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::segment::{AccountingEntry, NewSection, Segment, encode};

    use super::*;
    use crate::results::output_paths::{accepted, output_path};
    use proto::status::OutputKind;

    fn output(kind: OutputKind, name: &str, text: &str) -> Output {
        let content = OutputContent::Packed(text.as_bytes().to_vec());
        Output { kind, name: name.as_bytes().to_vec(), mode: 0o644, is_cut: false, content }
    }

    fn entry(task_index: u64, attempt: u64) -> AccountingEntry {
        AccountingEntry { task_index, attempt, ..AccountingEntry::default() }
    }

    fn printed(task_index: u64, attempt: u64, text: &str) -> TaskOutputs {
        let outputs = vec![output(OutputKind::Stdout, "", text)];
        TaskOutputs { task_index, attempt, outputs }
    }

    #[test]
    fn only_the_last_attempt_of_accepted_tasks_counts() {
        let entries =
            [entry(1, 5), entry(2, 5), entry(2, 6), entry(3, 4), entry(3, 7), entry(9, 1)];
        let outputs = [
            printed(1, 5, "one"),
            printed(2, 5, "two, first"),
            printed(2, 6, "two, second"),
            // Its last attempt printed nothing.
            printed(3, 4, "three, first"),
            printed(9, 1, "nine"),
        ];
        let job = JobId(1);
        let bytes = encode(&[NewSection { job, entries: &entries, outputs: &outputs }]);
        let segment = Segment::open(&bytes).unwrap();
        let section = &segment.sections()[0];
        let all = accepted(section, |task| task != 5);
        assert_eq!(all, [outputs[0].clone(), outputs[2].clone(), outputs[4].clone()]);
        assert_eq!(accepted(section, |task| (2..9).contains(&task)), [outputs[2].clone()]);
        assert!(accepted(section, |_| false).is_empty());
    }

    #[test]
    fn a_path_leads_to_one_output_or_to_a_folder() {
        let outputs = || {
            vec![
                output(OutputKind::Stdout, "", "text"),
                output(OutputKind::File, "a", "1"),
                output(OutputKind::File, "b/c", "2"),
                output(OutputKind::Folder, "b/d", ""),
                output(OutputKind::File, "bc", "3"),
            ]
        };
        let one = |name: &str| match at(outputs(), name.as_bytes()) {
            Some(OutputAt::One(output)) => output,
            other => panic!("{other:?}"),
        };
        assert_eq!(one("stdout").content, OutputContent::Packed(b"text".to_vec()));
        assert_eq!(output_length(&one("stderr")), 0);
        assert_eq!(one("b/c").content, OutputContent::Packed(b"2".to_vec()));
        let folder = |name: &str| match at(outputs(), name.as_bytes()) {
            Some(OutputAt::Folder(inside)) => inside,
            other => panic!("{other:?}"),
        };
        assert_eq!(folder(""), outputs());
        let inside = folder("b");
        assert_eq!(inside.iter().map(output_path).collect::<Vec<_>>(), [b"c", b"d"]);
        assert!(folder("b/d").is_empty());
        for absent in ["x", "a/b", "b/c/d", "b/", "std"] {
            assert_eq!(at(outputs(), absent.as_bytes()), None, "{absent}");
        }
    }
}
