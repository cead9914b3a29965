//! The reasons why a task cannot start or continue.

use std::io;
use std::path::PathBuf;

use proto::status::Cause;

use crate::disk_space;
use crate::inputs::InputError;
use crate::spawn::{Blame, HelperDied};

/// The reason why a task did not run to completion, or is not known to have.
#[derive(Debug)]
pub(crate) enum RunError {
    /// The task is at fault. Carries a message for the user.
    Task(Cause, String),
    /// This worker lacks the program, the interpreter or the user. Carries a message for the user.
    Unfit(String),
    /// The machine or storage failed. Another attempt may succeed.
    Machine(Cause, io::Error),
    /// Storage or the masters did not answer a read for the task.
    Outage(String),
    /// The task was cancelled before it started.
    Cancelled,
    /// This worker cannot see the folder of `--in-place`.
    NoFolder(PathBuf),
    /// The `remuda run` that has the task's files does not answer.
    CallerAway,
    /// The spawn helper died, so the result is unknown.
    HelperDied,
}

impl RunError {
    /// Returns a copy of an error that another attempt on this worker would repeat.
    pub(super) fn lasting(&self) -> Option<RunError> {
        match self {
            RunError::Task(cause, text) => Some(RunError::Task(*cause, text.clone())),
            RunError::Unfit(text) => Some(RunError::Unfit(text.clone())),
            _ => None,
        }
    }

    /// Classifies a start that the spawn helper refused.
    pub(super) fn of_start(blame: Blame, text: String) -> RunError {
        match blame {
            Blame::Shortage | Blame::Memory => {
                RunError::Machine(Cause::NotStarted, io::Error::other(text))
            }
            Blame::Worker => RunError::Unfit(text),
            Blame::Task => RunError::Task(Cause::NotStarted, text),
        }
    }
}

impl From<InputError> for RunError {
    fn from(missing: InputError) -> RunError {
        match missing {
            InputError::Job(cause, reason) => RunError::Task(cause, reason),
            InputError::Trouble(reason) => {
                RunError::Machine(Cause::InputFailed, io::Error::other(reason))
            }
            InputError::Outage(reason) => RunError::Outage(reason),
            InputError::Cancelled => RunError::Cancelled,
        }
    }
}

impl From<io::Error> for RunError {
    fn from(error: io::Error) -> RunError {
        RunError::Machine(disk_space::cause_of(&error), error)
    }
}

impl From<HelperDied> for RunError {
    fn from(_: HelperDied) -> RunError {
        RunError::HelperDied
    }
}

impl RunError {
    /// Converts the error of a copy or a walk, which a cancellation interrupts.
    pub(super) fn of_copying(error: io::Error) -> RunError {
        match error.kind() {
            io::ErrorKind::Interrupted => RunError::Cancelled,
            _ => error.into(),
        }
    }
}
