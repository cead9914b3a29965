//! The reasons why a task cannot start or continue.

use std::io;
use std::path::PathBuf;

use proto::status::Cause;

use crate::disk_space;
use crate::inputs::InputError;
use crate::spawn::HelperDied;

/// The reason why a task did not run to completion, or is not known to have.
pub(super) enum RunError {
    /// The task is at fault. Carries a message for the user.
    Task(Cause, String),
    /// The machine or storage failed. Another attempt may succeed.
    Machine(Cause, io::Error),
    /// The task was cancelled before it started.
    Cancelled,
    /// This worker cannot see the folder of `--in-place`.
    NoFolder(PathBuf),
    /// The spawn helper died, so the result is unknown.
    HelperDied,
}

impl From<InputError> for RunError {
    fn from(missing: InputError) -> RunError {
        match missing {
            InputError::Job(cause, reason) => RunError::Task(cause, reason),
            InputError::Trouble(reason) => {
                RunError::Machine(Cause::InputFailed, io::Error::other(reason))
            }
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
