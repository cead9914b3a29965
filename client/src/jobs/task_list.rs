//! The tasks of a job in memory: their numbers, and their lines or rows.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use proto::description::{Array, JobDescription, Lines, Options, Runtime};
use proto::ids::TaskIndex;
use template::PlaceholderValues;

use super::line_index::LineIndex;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;

/// Lines as a job stores them. NUL bytes separate the fields of a row.
#[derive(Clone, Debug)]
pub struct TaskList {
    /// The names of the columns, if the lines are rows.
    pub header: Option<Vec<String>>,
    pub text: Vec<u8>,
    pub index: LineIndex,
}

/// The tasks of a first job.
#[derive(Clone, Debug)]
pub struct JobTasks {
    /// Their lines, if they have any.
    pub list: Option<Arc<TaskList>>,
    pub array: Array,
    /// The positions in the array or the list that are tasks.
    pub origins: Vec<Range<u64>>,
}

impl TaskList {
    /// Creates a list of lines, which may contain line feeds.
    pub fn of(header: Option<Vec<String>>, lines: impl Iterator<Item: AsRef<[u8]>>) -> TaskList {
        let (text, index) = LineIndex::join(lines);
        TaskList { header, text, index }
    }

    #[must_use]
    pub fn count(&self) -> u64 {
        self.index.line_count
    }

    /// Returns the line at a position, without its line feed.
    #[must_use]
    pub fn line(&self, origin: u64) -> Option<&[u8]> {
        let offsets = self.index.offsets.as_chunks().0;
        let offset = |at: u64| Some(u64::from_le_bytes(*offsets.get(at as usize)?) as usize);
        let line = self.text.get(offset(origin)?..offset(origin + 1)?)?;
        Some(line.strip_suffix(b"\n").unwrap_or(line))
    }

    /// Iterates over the lines.
    pub fn lines(&self) -> impl Iterator<Item = &[u8]> {
        (0..).map_while(|origin| self.line(origin))
    }
}

impl JobTasks {
    /// Returns the tasks of a job that has `task_count` of them.
    #[must_use]
    pub fn of(job: &JobDescription, task_count: u64, list: Option<Arc<TaskList>>) -> JobTasks {
        let all = || std::iter::once(0..task_count).collect();
        let origins = job.retry.as_ref().map_or_else(all, |it| it.tasks.clone());
        JobTasks { list, array: job.array, origins }
    }

    /// Returns the number of tasks.
    #[must_use]
    pub fn count(&self) -> u64 {
        self.origins.iter().map(|range| range.end - range.start).sum()
    }

    /// Iterates over the `{index}` and the line of each task.
    pub fn iter(&self) -> impl Iterator<Item = (u64, Option<&[u8]>)> {
        self.origins.iter().cloned().flatten().map(|origin| self.at_origin(origin))
    }

    /// Returns the `{index}` and the line at a position of the array or the list.
    #[must_use]
    pub fn at_origin(&self, origin: u64) -> (u64, Option<&[u8]>) {
        (self.array.number(TaskIndex(origin)), self.list.as_ref().and_then(|it| it.line(origin)))
    }

    /// Returns the values of the placeholders there.
    #[must_use]
    pub fn values(&self, origin: u64, options: &Options) -> PlaceholderValues {
        let (index, line) = self.at_origin(origin);
        PlaceholderValues::new(options, index, line.map(<[u8]>::to_vec))
    }

    /// Returns the names of the columns, if the tasks are rows.
    #[must_use]
    pub fn header(&self) -> Option<&[String]> {
        self.list.as_ref()?.header.as_deref()
    }
}

impl Client {
    pub fn put_list(&self, list: &TaskList) -> Result<Lines, ClientError> {
        Ok(Lines {
            text: self.put_bytes(&list.text[..])?,
            text_length: list.index.text_length,
            offsets: self.put_bytes(&list.index.offsets[..])?,
        })
    }

    /// Stores a local file of lines, without loading it into memory.
    pub fn put_list_file(&self, path: &Path, index: &LineIndex) -> Result<Lines, ClientError> {
        let text_length = index.text_length;
        let text = if self.rehearsal.is_some() {
            self.put_bytes(std::fs::read(path).map_err(|it| ClientError::file("read", path, it))?)?
        } else {
            let (text, length, begun) = self.begin_put_file(path)?;
            begun.wait()??;
            if length != text_length {
                let changed = std::io::Error::other("it was changed while it was read");
                return Err(ClientError::file("read", path, changed));
            }
            text
        };
        Ok(Lines { text, text_length, offsets: self.put_bytes(&index.offsets[..])? })
    }

    /// Fetches the tasks of a job. Those of a retry are the ones that it repeats.
    pub fn tasks_of(&self, whole: &WholeJob) -> Result<JobTasks, ClientError> {
        let full = self.describe_fully(whole.id())?.0;
        let options = full.options();
        let job = self.whole_description(full.description)?;
        if let Some(mut rows) = self.rows_of_step(whole.id(), (&job, &options))? {
            rows.header = Some(self.labels(whole.id())?.header);
            return Ok(JobTasks::of(&job, whole.task_count(), Some(rows.into())));
        }
        // The lines of calls are their arguments.
        let lines = if matches!(job.runtime, Runtime::Calls(_)) { None } else { job.lines };
        let mut list = lines.map(|it| self.task_list(it)).transpose()?;
        if let (Some(list), Some(used)) = (&mut list, options.columns) {
            let mut header = self.labels(whole.id())?.header;
            if header.is_empty() {
                // A job of a release before 0.4.0 knows only the columns that it uses.
                let width = list.line(0).map_or(0, |it| it.split(|byte| *byte == 0).count());
                let name = |at| used.iter().find(|it| it.0 as usize == at).map(|it| it.1.clone());
                header = (0..width).map(|at| name(at).unwrap_or_default()).collect();
            }
            list.header = Some(header);
        }
        Ok(JobTasks::of(&job, whole.task_count(), list.map(Arc::new)))
    }

    /// Fetches lines, without their header.
    pub(crate) fn task_list(&self, lines: Lines) -> Result<TaskList, ClientError> {
        let text = self.get_bytes(lines.text)?;
        let offsets = self.get_bytes(lines.offsets)?;
        let line_count = (offsets.len() as u64 / 8).saturating_sub(1);
        // Its job was accepted, so the longest line no longer matters.
        let index =
            LineIndex { offsets, line_count, text_length: lines.text_length, longest: (0, 0) };
        Ok(TaskList { header: None, text, index })
    }
}
