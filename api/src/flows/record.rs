//! What a run says about the rows of its steps. Since format 6.
//!
//! It is a log: the first round is stored with the run, and the others are the pages of the planner's job. A row's
//! last entry counts.

use std::sync::Arc;

use client::planning::Made;
use proto::flow::{Skip, TaskAddress};
use proto::ids::FileId;
use serde::{Deserialize, Serialize};
use template::placeholders::Values;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Entry {
    Row(Box<RowRecord>),
    /// The step no longer has the row with this [`RowRecord::id`].
    Withdrawn(u128),
    /// A part of the trace of a temporary task.
    Trace(FileId, Vec<u8>),
    /// The step has all its rows.
    Closed,
}

/// An entry with the position of its step, as the pages have it.
pub(super) type StepEntry = (usize, Entry);

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RowRecord {
    /// A hash of its cells.
    pub(super) id: u128,
    /// Its place among the rows, or 0 if those come at run time.
    pub(super) position: usize,
    pub(super) title: String,
    pub(super) state: RowState,
    /// A hash of all that reaches its task.
    pub(super) key: u128,
    /// The row's part of that: its values and the contents of its inputs.
    pub(super) row_key: u128,
    /// It stands for the one execution that gives its result.
    pub(super) token: u128,
    /// The tree from which it has begun.
    pub(super) checkpoint: Option<FileId>,
    /// For a temporary task that is done.
    pub(super) made: Option<Arc<Made>>,
    /// True for outputs that release 0.5.0 has dropped. Its token stands for them.
    pub(super) lacks_digests: bool,
    /// True if this run has taken its result from that release.
    pub(super) is_of_format_5: bool,
    /// True if this run executes it, or a task on which it builds.
    pub(super) follows_execution: bool,
    /// True if it has left out a row that had failed.
    pub(super) lacks_failed: bool,
    /// The rows that a list of its inputs lacks.
    pub(super) skips: Vec<Skip>,
    /// If the step fetches files: the values in its command and in `get`, and what its inputs are, for people.
    pub(super) values: Values,
    pub(super) inputs: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum RowState {
    Task(TaskAddress),
    /// Its temporary outputs are gone, and no reader has needed them.
    #[default]
    Dropped,
    Absent(Absence),
}

/// Why a row has no task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Absence {
    /// An optional output that it needs is absent.
    Skipped(String),
    /// An earlier step has skipped it.
    LeftOut { lacks_failed: bool },
    /// A task that it needs has not succeeded.
    Blocked,
    /// The outputs of earlier tasks do not fit the flow.
    Refused(String),
    /// The job of its step has ended.
    Cancelled,
}

impl RowRecord {
    pub(super) fn address(&self) -> Option<TaskAddress> {
        if let RowState::Task(address) = self.state { Some(address) } else { None }
    }
}

impl Absence {
    pub(super) fn is_failure(&self) -> bool {
        !matches!(self, Absence::Skipped(_) | Absence::LeftOut { .. })
    }

    /// Returns what it means for a row that needs this one. The flag is true for `skip-on = "failure"`.
    pub(super) fn for_reader(&self, skips_failures: bool) -> Absence {
        match self {
            Absence::Skipped(_) => Absence::LeftOut { lacks_failed: false },
            Absence::LeftOut { .. } => self.clone(),
            Absence::Blocked | Absence::Refused(_) if skips_failures => {
                Absence::LeftOut { lacks_failed: true }
            }
            _ => Absence::Blocked,
        }
    }
}
