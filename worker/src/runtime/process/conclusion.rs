//! Gets the verdict on an attempt, and tells the operator and the job's user why one is lost.

use mount::FailedReads;
use proto::status::{Cause, TaskState};
use proto::time::Duration;

use crate::logic::verdict::{Circumstances, End, Reads, judge};
use crate::runtime::cancel::Cancel;
use crate::runtime::context::RuntimeContext;
use crate::runtime::error::RunError;
use crate::runtime::task::{Ending, Task};

/// How long a slot pauses after the machine, not the task, caused a failure. Otherwise a short task
/// would use up all its attempts within seconds.
pub(crate) const FAILURE_PAUSE: Duration = Duration::from_secs(1);

const LACKING: &str = "storage lacks some of this job's inputs: see `remuda check`";

pub(crate) struct Conclusion {
    pub(crate) ending: Ending,
    /// Remarks for the task's standard error.
    pub(crate) notes: Vec<String>,
}

pub(crate) fn conclude(
    context: &RuntimeContext,
    task: &Task<'_>,
    end: Result<End, RunError>,
    around: Circumstances,
    cancel: &Cancel,
) -> Conclusion {
    let job = task.spec.job;
    let mut notes = Vec::new();
    let mut trouble = None;
    let end = end.unwrap_or_else(|error| match error {
        RunError::Cancelled => End::Cancelled { exit_code: 0 },
        RunError::NoFolder(path) => {
            tracing::warn!(%job, folder = %path.display(),
                "this worker does not see the folder of --in-place, and leaves the job to others");
            End::NoFolder
        }
        RunError::CallerAway => End::NoFolder,
        RunError::Unfit(reason) => {
            context.note_unfit(job, &reason);
            notes.push(reason);
            End::Unfit
        }
        RunError::Task(cause, reason) => {
            notes.push(reason);
            End::Invalid(cause)
        }
        RunError::Machine(cause, error) => {
            tracing::warn!(%job, task = %task.index, %error, "a task cannot be executed here");
            trouble = Some(error.to_string());
            End::Broken(cause)
        }
        RunError::Outage(error) => {
            tracing::warn!(%job, task = %task.index, error, "a task cannot be executed here");
            trouble = Some(error);
            End::Broken(Cause::InputFailed)
        }
        RunError::HelperDied => End::Broken(Cause::CutOff),
    });
    if matches!(around.reads, Reads::DataLost | Reads::OwnDataLost) {
        notes.push(LACKING.to_owned());
    }
    // No other worker takes the tasks of a local run.
    if context.attachment.is_none() {
        notes.extend(context.contact.notice(context.clock, task));
    }
    let verdict = judge(end, around);
    if verdict.state == TaskState::Lost
        && let Some(trouble) = trouble.or_else(|| log_loss(task, verdict.cause).map(str::to_owned))
    {
        context.tell_trouble(job, &trouble);
        cancel.wait(context.clock, context.clock.now() + FAILURE_PAUSE);
    }
    Conclusion { ending: Ending::of(verdict.state, verdict.exit_code, verdict.cause), notes }
}

/// Logs that the circumstances have cost an attempt, and returns the reason for the job's user.
fn log_loss(task: &Task<'_>, cause: Cause) -> Option<&'static str> {
    let job = task.spec.job;
    let task = task.index;
    match cause {
        Cause::InputFailed => {
            tracing::warn!(%job, %task, "inputs could not be read while a task ran: it is attempted again");
            Some("the task could not read its inputs from storage")
        }
        Cause::DiskFull => {
            tracing::warn!(%job, %task, "a task failed while the disk was full");
            Some("the worker's disk was full")
        }
        Cause::OutputFailed => {
            tracing::warn!(%job, %task, "a task failed after its save met an outage");
            Some("the task ended after a save failed, because storage or the masters were away")
        }
        _ => None,
    }
}

/// Sums up the failed reads of all inputs of a task. `own` are those that were certainly its own.
pub(crate) fn reads_of(all: FailedReads, own: FailedReads) -> Reads {
    if own.lasting > 0 {
        Reads::OwnDataLost
    } else if all.retryable > 0 {
        Reads::Interrupted
    } else if all.lasting > 0 {
        Reads::DataLost
    } else {
        Reads::Complete
    }
}
