//! A runtime for benchmarks that does no work. The outcome, duration and output of a task follow
//! from its index and the job's seed.

use node::clock::Clock;
use proto::description::{Noop, Runtime as RuntimeKind};
use proto::ids::TaskIndex;
use proto::segment::{Output, OutputContent};
use proto::status::{Cause, OutputKind, TaskState};
use proto::time::Duration;

use super::cancel::Cancel;
use super::task::{Ending, Runtime, Task};

/// Executes tasks that only sleep.
#[derive(Debug)]
pub(super) struct NoopRuntime {
    clock: Clock,
}

impl NoopRuntime {
    pub(super) fn new(clock: Clock) -> NoopRuntime {
        NoopRuntime { clock }
    }
}

impl Runtime for NoopRuntime {
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending {
        let RuntimeKind::Noop(noop) = &task.spec.description.runtime else {
            unreachable!("the description selects the runtime");
        };
        let outcome = noop.outcome(task.index);
        if outcome.duration > Duration::ZERO {
            cancel.wait(self.clock, task.started + outcome.duration);
            if cancel.is_cancelled() {
                return Ending::of(TaskState::Lost, 0, Cause::Cancelled);
            }
        }
        noop_ending(noop, task.index)
    }
}

/// Returns the result of a task whose time is over.
pub(crate) fn noop_ending(noop: &Noop, task: TaskIndex) -> Ending {
    let printed = noop.printed(task);
    let outputs = (!printed.is_empty()).then(|| Output {
        kind: OutputKind::Stdout,
        name: Vec::new(),
        mode: 0,
        is_cut: false,
        content: OutputContent::Packed(printed),
    });
    Ending { outputs: outputs.into_iter().collect(), ..Ending::exit(noop.outcome(task).exit_code) }
}
