//! The values that tell the tasks of a job apart: their numbers, lines or rows.

use std::ops::Range;

use client::{Client, ClientError, TaskList};
use node::logic::numbering::Numbering;
use proto::description::{Array, Lines, Runtime};
use proto::ids::{FileId, TaskIndex};
use proto::limits::BLOCK_BYTES;
use proto::time::Duration;

use crate::blocking::Job;
use crate::error::{Error, Result};
use crate::view::text::short_line;

/// A column that `remuda run` of format 5 has added for its workers.
const PARTIAL_FOLDERS_COLUMN: &str = "partial_folders";

/// The most characters of a line or row that a view shows.
const SHOWN: usize = 1_000;

/// The time after which a list of tasks does without their rows.
const PATIENCE: Duration = Duration::from_secs(5);

/// A reader of a job's rows. It is fast for ascending tasks. Rows only add to other facts, so it
/// gives no more after an error.
pub(crate) struct Rows<'a> {
    client: &'a Client,
    array: Array,
    origins: Numbering,
    /// The offsets and the text of the lines. The items of Python calls are never read.
    lines: Option<[Blocks; 2]>,
    /// The rows of a flow's step, which has no lines.
    listed: Option<TaskList>,
    /// The names of the columns of a table; empty if they are not known.
    header: Option<Vec<String>>,
    /// The columns that the command uses. A job of a release before 0.4.0 knows no other names.
    used: Vec<(u32, String)>,
    /// A column that is meant for workers, and tells people nothing of a task.
    hidden: Option<&'static str>,
    failure: Option<Error>,
}

/// A stored file, and the block of it that was read last. Storage sends whole blocks.
struct Blocks {
    file: FileId,
    last: Option<(u64, Vec<u8>)>,
}

impl Job {
    /// Returns a task as people know it, such as `sample=s17 dose=3`. Returns `None` if the tasks have
    /// only their positions, or if storage does not answer.
    #[doc(hidden)]
    #[must_use]
    pub fn row(&self, task: u64) -> Option<String> {
        self.rows_at_hand()?.row(task)
    }

    /// Returns a function that works like [`Job::row`], and is fast for ascending tasks.
    #[doc(hidden)]
    pub fn row_reader(&self) -> Result<impl FnMut(u64) -> Option<String>> {
        let mut rows = self.rows()?;
        Ok(move |task| rows.row(task))
    }

    /// Works like [`Job::rows`], for a view that does not need storage otherwise.
    pub(crate) fn rows_at_hand(&self) -> Option<Rows<'_>> {
        let full = self.client().describe_fully(self.id).ok()?.0;
        let job = &full.description;
        let file = match job.runtime {
            Runtime::Stored { file, .. } => Some(file),
            Runtime::Command { .. } => job.lines.map(|it| it.offsets).or(full.options().step_plan),
            _ => None,
        };
        file.is_none_or(|it| self.client().is_at_hand(it, PATIENCE)).then(|| self.rows().ok())?
    }

    pub(crate) fn rows(&self) -> Result<Rows<'_>> {
        let (client, (full, _)) = (self.client(), self.client().describe_fully(self.id)?);
        let options = full.options();
        let job = client.whole_description(full.description)?;
        let lines = if matches!(job.runtime, Runtime::Command { .. }) { job.lines } else { None };
        let files =
            |Lines { offsets, text, .. }| [offsets, text].map(|file| Blocks { file, last: None });
        let listed = client.rows_of_step(self.id, (&job, &options))?;
        let has_columns = options.columns.is_some() || listed.is_some();
        Ok(Rows {
            listed,
            client,
            array: job.array,
            origins: Numbering::or_same(job.retry.map(|it| it.tasks)),
            lines: lines.map(files),
            used: options.columns.clone().unwrap_or_default(),
            hidden: options.sent_folder.as_ref().map(|_| PARTIAL_FOLDERS_COLUMN),
            header: if has_columns { Some(client.labels(self.id)?.header) } else { None },
            failure: None,
        })
    }
}

impl Rows<'_> {
    fn origin(&self, task: u64) -> u64 {
        self.origins.number(task).unwrap_or(task)
    }

    /// Returns the value of `{index}`.
    pub(crate) fn index(&self, task: u64) -> u64 {
        self.array.number(TaskIndex(self.origin(task)))
    }

    /// Returns the beginning of a task's line, with tabs between its fields.
    pub(crate) fn line(&mut self, task: u64) -> Option<String> {
        Some(short_line(self.text(task)?.replace('\0', "\t").trim_end().as_bytes(), SHOWN))
    }

    /// Returns a task as people know it: `sample=s17 dose=3`, its line, or `index=7`. Returns `None`
    /// if the tasks have only their positions.
    pub(crate) fn row(&mut self, task: u64) -> Option<String> {
        if self.lines.is_none() && self.listed.is_none() {
            let is_plain =
                self.array == Array::default() && self.origins.number(u64::MAX - 1).is_some();
            return (!is_plain).then(|| format!("index={}", self.index(task)));
        }
        let text = self.text(task)?;
        let row = match &self.header {
            Some(header) => {
                let named = text.split('\0').enumerate().map(|(at, it)| (header.get(at), it));
                let shown = named.filter(|(name, _)| name.is_none_or(|it| self.hidden != Some(it)));
                shown.map(|(name, value)| field(name, value)).collect::<Vec<_>>().join(" ")
            }
            None => text,
        };
        Some(short_line(row.replace('\t', " ").as_bytes(), SHOWN))
    }

    fn text(&mut self, task: u64) -> Option<String> {
        let line = self.failure.is_none().then(|| self.bytes(task, 4 * SHOWN as u64 + 4))?;
        let line = line.map_err(|error| self.failure = Some(error)).ok()??;
        Some(String::from_utf8_lossy(&line).trim_end_matches('\n').to_owned())
    }

    /// Fails if a row was left out because of an error.
    pub(crate) fn check(&self) -> Result<()> {
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// Returns the names of the [fields](Rows::fields).
    pub(crate) fn columns(&mut self) -> Result<Vec<String>> {
        let Some(header) = self.header.clone() else {
            return Ok(vec![if self.lines.is_some() { "line" } else { "index" }.to_owned()]);
        };
        let width = header.len().max(self.fields(0)?.len());
        let name = |at: usize| {
            let used = self.used.iter().find(|it| it.0 as usize == at).map(|it| &it.1);
            let name = header.get(at).or(used).filter(|it| !it.is_empty());
            name.cloned().unwrap_or_else(|| format!("column_{}", at + 1))
        };
        Ok((0..width).map(name).collect())
    }

    /// Returns the whole fields of a task's row, or its line, or else its number.
    pub(crate) fn fields(&mut self, task: u64) -> Result<Vec<Vec<u8>>> {
        let line =
            self.bytes(task, u64::MAX)?.unwrap_or_else(|| self.index(task).to_string().into());
        Ok(line
            .strip_suffix(b"\n")
            .unwrap_or(&line)
            .split(|it| *it == 0)
            .map(<[u8]>::to_vec)
            .collect())
    }

    /// Returns up to `most` bytes of a task's line, if it has one.
    fn bytes(&mut self, task: u64, most: u64) -> Result<Option<Vec<u8>>> {
        let client = self.client;
        if let Some(listed) = &self.listed {
            return Ok(listed.line(self.origin(task)).map(<[u8]>::to_vec));
        }
        let at = self.origin(task).saturating_mul(8);
        let Some([offsets, text]) = &mut self.lines else { return Ok(None) };
        let offsets = offsets.read(client, at..at.saturating_add(16))?;
        let &[start, end] = offsets.as_chunks().0 else { return Ok(None) };
        let start = u64::from_le_bytes(start);
        let end = u64::from_le_bytes(end);
        Ok(Some(text.read(client, start..end.min(start.saturating_add(most)))?))
    }
}

fn field(name: Option<&String>, value: &str) -> String {
    let is_plain = !value.is_empty() && !value.contains(|it: char| it.is_whitespace() || it == '"');
    let name = name.filter(|it| !it.is_empty()).map(|it| format!("{it}=")).unwrap_or_default();
    if is_plain { format!("{name}{value}") } else { format!("{name}{value:?}") }
}

impl Blocks {
    fn read(&mut self, client: &Client, range: Range<u64>) -> Result<Vec<u8>, ClientError> {
        let start = range.start - range.start % BLOCK_BYTES as u64;
        let block = start..start.saturating_add(BLOCK_BYTES as u64);
        if range.end > block.end {
            return client.get_range(self.file, range);
        }
        let bytes = match &mut self.last {
            Some((known, bytes)) if *known == start => bytes,
            last => &mut last.insert((start, client.get_range(self.file, block)?)).1,
        };
        let bytes = bytes.get((range.start - start) as usize..).unwrap_or_default();
        Ok(bytes.iter().copied().take(range.count()).collect())
    }
}
