//! The reasons why a task cannot start or continue.

use std::io;
use std::path::PathBuf;

use proto::status::Cause;

use crate::inputs::Missing;
use crate::room;
use crate::spawn::HelperDied;

/// The reason why a task did not run to completion, or is not known to have.
pub(super) enum Obstacle {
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

impl From<Missing> for Obstacle {
    fn from(missing: Missing) -> Obstacle {
        match missing {
            Missing::Job(cause, reason) => Obstacle::Task(cause, reason),
            Missing::Trouble(reason) => {
                Obstacle::Machine(Cause::InputFailed, io::Error::other(reason))
            }
            Missing::Cancelled => Obstacle::Cancelled,
        }
    }
}

impl From<io::Error> for Obstacle {
    fn from(error: io::Error) -> Obstacle {
        Obstacle::Machine(room::cause_of(&error), error)
    }
}

impl From<HelperDied> for Obstacle {
    fn from(_: HelperDied) -> Obstacle {
        Obstacle::HelperDied
    }
}
