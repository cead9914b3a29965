//! The results and the live output of tasks.

use std::borrow::Cow;

use crate::error::{Error, ErrorKind, Result};
use crate::requests::source::Source;
use crate::view::{Cause, Entry, TaskState, failure_text};

/// How a task ended, and what it printed and wrote.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TaskResult {
    /// The position of the task in its job, from 0. Methods that take a task mean this number.
    pub task: u64,
    /// The value of `{index}`: the task's number in the array, or the number of its line from 0. A
    /// retry has the same index as the task that it repeats.
    pub index: u64,
    /// Done, failed or cancelled.
    pub state: TaskState,
    /// The exit code, or the negated number of the signal that ended the task. `None` for a
    /// cancelled task.
    pub exit_code: Option<i32>,
    /// The reason of the end, if the program did not exit by itself.
    pub cause: Option<Cause>,
    /// The standard output.
    pub stdout: Vec<u8>,
    /// The standard error.
    pub stderr: Vec<u8>,
    /// True if the task printed more than is kept, so that the middle of `stdout` is missing. Also true
    /// above 1 GiB: `stdout` then has only the start, and `outputs` leads to the whole.
    pub is_stdout_cut: bool,
    /// The same for `stderr`.
    pub is_stderr_cut: bool,
    /// The files, folders and links that the task left. Fetch them from `outputs`.
    pub files: Vec<Entry>,
    /// The address of the folder with all outputs of the task.
    pub outputs: Source,
}

impl TaskResult {
    /// Returns true if the task is done.
    #[must_use]
    pub fn success(&self) -> bool {
        self.state == TaskState::Done
    }

    /// Returns the result if the task is done and its standard output is whole. Otherwise the error
    /// has the reason and the last line of standard error.
    pub fn check(self) -> Result<TaskResult> {
        let what = match self.exit_code {
            _ if self.success() && !self.is_stdout_cut => return Ok(self),
            _ if self.success() => "printed more than is kept; let it write to a file".to_owned(),
            Some(code) => format!("failed ({})", failure_text(code, self.cause)),
            None => format!("is {}", self.state),
        };
        let stderr = String::from_utf8_lossy(&self.stderr);
        let line = stderr.lines().rfind(|line| !line.trim().is_empty());
        let line = line.map(|it| format!(": {it:.300}").replace(char::is_control, " "));
        let text = format!("task {} {what}{}", self.task, line.unwrap_or_default());
        Err(Error::new(ErrorKind::Unsuccessful, text))
    }

    /// Returns the standard output as text. Bytes that are not UTF-8 become U+FFFD.
    #[must_use]
    pub fn text(&self) -> Cow<'_, str> {
        String::from_utf8_lossy(&self.stdout)
    }
}

/// An event in the output of a task. See [`Job::logs`](crate::Job::logs).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Log {
    /// More bytes of standard output.
    Stdout(Vec<u8>),
    /// More bytes of standard error.
    Stderr(Vec<u8>),
    /// The task was started again. The bytes so far do not count, and the new attempt's follow.
    Restarted,
    /// The task printed more than is kept, so a part of one stream is missing.
    Cut,
    /// The task has ended in this state. This is the last event.
    Ended(TaskState),
}
