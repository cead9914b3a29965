//! The failure of a command: an exit code, a one-sentence message and an optional hint.
//!
//! The exit code is 0 for success, 1 if the job or the command failed, 2 for wrong usage, 3 if the
//! cluster is unreachable, and 130 if the user interrupted a wait. A broken pipe on standard output
//! counts as success.

use std::error::Error;
use std::io::{self, Write};
use std::process::ExitCode;

use node::stop::Stop;
use remuda::ErrorKind;

use crate::output::style::{self, Stream};

/// The exit code of a command that ended early.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// The reader of standard output closed the pipe.
    ReaderGone = 0,
    /// The job or the command failed.
    Failed = 1,
    /// The command line or a configuration is wrong.
    Usage = 2,
    /// No master responds.
    Unreachable = 3,
    /// The user interrupted a wait. Shells use this code for Ctrl-C.
    Interrupted = 130,
}

/// A command that did not succeed.
#[derive(Debug, PartialEq, Eq)]
pub struct Failure {
    exit: Exit,
    text: String,
    hint: Option<String>,
    /// The signal that interrupted the command. The process terminates with the same signal.
    signal: Option<i32>,
}

impl Failure {
    /// Creates a failure of the job or the command.
    pub fn failed(text: impl Into<String>) -> Failure {
        Failure { exit: Exit::Failed, text: text.into(), hint: None, signal: None }
    }

    /// Creates a failure for a wrong command line or configuration.
    pub fn usage(text: impl Into<String>) -> Failure {
        Failure { exit: Exit::Usage, ..Failure::failed(text) }
    }

    /// Creates a failure for a cluster in which no master responds.
    pub fn unreachable(text: impl Into<String>) -> Failure {
        Failure { exit: Exit::Unreachable, ..Failure::failed(text) }
    }

    /// Creates a failure without a message for an interrupted wait. The caller explains how to
    /// continue.
    pub fn interrupted(stop: &Stop) -> Failure {
        Failure { exit: Exit::Interrupted, signal: stop.signal(), ..Failure::failed("") }
    }

    pub fn is_unreachable(&self) -> bool {
        self.exit == Exit::Unreachable
    }

    pub fn is_reader_gone(&self) -> bool {
        self.exit == Exit::ReaderGone
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    /// Creates a failure for an error in writing to standard output.
    pub fn output(error: &io::Error) -> Failure {
        let exit = match error.kind() {
            io::ErrorKind::BrokenPipe => Exit::ReaderGone,
            _ => Exit::Failed,
        };
        Failure { exit, ..Failure::failed(format!("write the output: {error}")) }
    }

    /// Creates a failure without a message, for an error that was already reported, for example by
    /// a child process.
    pub fn said(code: Option<i32>) -> Failure {
        let exit = match code {
            Some(2) => Exit::Usage,
            Some(3) => Exit::Unreachable,
            _ => Exit::Failed,
        };
        Failure { exit, ..Failure::failed("") }
    }

    /// Adds a hint on how to fix the problem.
    pub fn hint(self, hint: impl Into<String>) -> Failure {
        Failure { hint: Some(hint.into()), ..self }
    }

    pub fn followed_by(self, details: &str) -> Failure {
        Failure { text: self.text + details, ..self }
    }

    /// Prefixes the message with the location of the error.
    pub fn within(self, place: &str) -> Failure {
        Failure { text: format!("{place}: {}", self.text), ..self }
    }

    /// Prints all failures but the last, which is the command's own.
    pub fn last_of(mut failures: Vec<Failure>) -> Result<(), Failure> {
        let last = failures.pop();
        failures.iter().for_each(|it| _ = it.report());
        last.map_or(Ok(()), Err)
    }

    /// Prints the failure on standard error and returns its exit code.
    pub fn report(&self) -> ExitCode {
        if self.exit != Exit::ReaderGone && !self.text.is_empty() {
            crate::output::end_line();
            let mut stderr = io::stderr().lock();
            let label = Stream::Error.paint(style::error(), "error:");
            // A failed write must not change the exit code.
            let _ = writeln!(stderr, "{label} {}", self.text);
            if let Some(hint) = &self.hint {
                let label = Stream::Error.paint(style::hint(), "hint:");
                let _ = writeln!(stderr, "\n{label} {hint}");
            }
        }
        if let Some(signal) = self.signal {
            node::stop::die_of(signal);
        }
        ExitCode::from(self.exit as u8)
    }
}

impl From<remuda::remote::Error> for Failure {
    fn from(error: remuda::remote::Error) -> Failure {
        remuda::Error::from(error).into()
    }
}

impl From<remuda::Error> for Failure {
    fn from(error: remuda::Error) -> Failure {
        let exit = match error.kind() {
            ErrorKind::Invalid => Exit::Usage,
            ErrorKind::Unreachable => Exit::Unreachable,
            _ => Exit::Failed,
        };
        Failure {
            exit,
            hint: error.hint().map(str::to_owned),
            ..Failure::failed(error.to_string())
        }
    }
}

/// An extension trait that adds the attempted action to an error.
pub trait Context<T> {
    /// Converts an error to a failure whose message begins with "cannot" and the action.
    fn context(self, what: impl FnOnce() -> String) -> Result<T, Failure>;
}

impl<T, E: Error> Context<T> for Result<T, E> {
    fn context(self, what: impl FnOnce() -> String) -> Result<T, Failure> {
        self.map_err(|error| {
            Failure::failed(format!("cannot {}: {}", what(), node::log::chain(&error)))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_names_the_action_and_all_causes() {
        let inner = io::Error::new(io::ErrorKind::NotFound, "not there");
        let outer = node::log::LogError::Open { path: "x".into(), source: inner };
        let failure = Err::<(), _>(outer).context(|| "start".into()).unwrap_err();
        assert_eq!(failure, Failure::failed("cannot start: open log file x: not there"));
    }

    #[test]
    fn a_broken_pipe_counts_as_success() {
        let gone = Failure::output(&io::Error::from(io::ErrorKind::BrokenPipe));
        assert_eq!(gone.exit, Exit::ReaderGone);
        let full = Failure::output(&io::Error::from(io::ErrorKind::StorageFull));
        assert_eq!(full.exit, Exit::Failed);
    }
}
