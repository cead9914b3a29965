//! A task as a runtime receives it, and its result.

use std::ops::Range;

use proto::ids::TaskIndex;
use proto::segment::Output;
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};

use super::cancel::Cancel;
use crate::logic::bisection::Bisection;
use crate::logic::job::JobSpec;
use crate::logic::{AttemptId, TaskEnd};

/// The tasks of a piece after the current one, for a runtime that takes several at a time.
pub trait RemainingTasks {
    /// Claims all unstarted tasks and returns their number.
    fn claim(&mut self) -> u64;
    /// Gives back `tasks`, an unstarted suffix of the claimed tasks.
    fn give_back(&mut self, tasks: Range<u64>);
    /// Delivers the results of the tasks before the current one.
    fn tell(&mut self, ends: &mut Vec<TaskEnd>);
    /// Lends the slot while the current task waits for other tasks.
    ///
    /// # Errors
    /// Returns a message for the user if the worker has too many loans.
    fn lend(&mut self) -> Result<(), String>;
    /// Ends the loan, if there is one.
    fn reclaim(&mut self);
    /// Returns what is known of bad rows among them.
    fn bisection(&mut self) -> &mut Bisection;
}

/// One task to execute.
#[derive(Clone, Copy, Debug)]
pub struct Task<'a> {
    pub spec: &'a JobSpec,
    pub index: TaskIndex,
    pub attempt: u64,
    /// The limit of this attempt, or 0. `spec` may be shared with attempts of the other size.
    pub memory_bytes: u64,
    /// See [`JobSpec::may_overlap`]. Here it holds for this attempt.
    pub may_overlap: bool,
    /// The environment variables that name the task's devices.
    pub devices: &'a [(String, String)],
    /// The number of the slot that executes it, from 0.
    pub slot: u32,
    /// The start time.
    pub started: Instant,
}

impl Task<'_> {
    pub(super) fn id(&self) -> AttemptId {
        AttemptId { job: self.spec.job, task: self.index, attempt: self.attempt }
    }
}

/// The result of a task as a runtime returns it, without the start and run time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// Done, failed, lost or returned.
    pub state: TaskState,
    /// The exit code, or the negated signal number if a signal ended the task.
    pub exit_code: i32,
    /// The reason, if the state alone does not explain it.
    pub cause: Cause,
    /// True if the worker has added a notice to the standard error of a done task.
    pub has_notice: bool,
    /// The CPU time used.
    pub cpu: Duration,
    /// The peak resident memory, in bytes.
    pub peak_memory_bytes: u64,
    /// See [`TaskEnd`] for these three.
    pub outputs: Vec<Output>,
    pub stored_round: u64,
    pub upload: Option<u64>,
}

impl Ending {
    /// Returns the result of a task that exited by itself without outputs.
    #[must_use]
    pub fn exit(exit_code: i32) -> Ending {
        let state = if exit_code == 0 { TaskState::Done } else { TaskState::Failed };
        Ending {
            state,
            exit_code,
            cause: Cause::None,
            has_notice: false,
            cpu: Duration::ZERO,
            peak_memory_bytes: 0,
            outputs: Vec::new(),
            stored_round: u64::MAX,
            upload: None,
        }
    }

    /// Returns the result of a task that did not exit by itself.
    #[must_use]
    pub fn of(state: TaskState, exit_code: i32, cause: Cause) -> Ending {
        Ending { state, cause, ..Ending::exit(exit_code) }
    }

    /// Adds the slot, the task's index and its times.
    pub(crate) fn at(
        self,
        slot: u32,
        task: TaskIndex,
        start_unix_us: u64,
        wall: Duration,
    ) -> TaskEnd {
        let Ending {
            state,
            exit_code,
            cause,
            has_notice,
            cpu,
            peak_memory_bytes,
            outputs,
            stored_round,
            upload,
        } = self;
        TaskEnd {
            slot,
            task,
            state,
            exit_code,
            cause,
            has_notice,
            start_unix_us,
            wall,
            cpu,
            peak_memory_bytes,
            outputs,
            stored_round,
            upload,
        }
    }
}

/// Executes tasks of one kind, one at a time, on the thread of one slot.
pub trait Runtime: Send {
    /// Executes a task and blocks until it ends. A cancelled task ends soon, as lost.
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending;
}
