//! Chooses the runtime for each task of a slot.

use proto::description::Runtime as RuntimeKind;
use proto::time::Duration;

use super::calls;
use super::cancel::{Cancel, Wake};
use super::command::CommandRuntime;
use super::context::Equipment;
use super::fold::FoldRuntime;
use super::mark::MarkRuntime;
use super::noop::NoopRuntime;
use super::task::{Following, Runtime, Task};
use crate::inputs::Prepared;
use crate::logic::TaskEnd;

/// The runtimes of one slot.
#[derive(Debug)]
pub struct Runtimes {
    pub(super) equipment: Equipment,
    pub(super) wake: Wake,
    command: CommandRuntime,
    noop: NoopRuntime,
    pub(super) fold: FoldRuntime,
    pub(super) mark: MarkRuntime,
}

impl Runtimes {
    /// Creates one runtime of each kind.
    #[must_use]
    pub fn new(equipment: Equipment) -> Runtimes {
        let clock = equipment.clock;
        let place = equipment.spawner.folder().to_owned();
        let fold = FoldRuntime::new(equipment.client.clone(), equipment.worker, place.clone());
        let mark = MarkRuntime::new(equipment.client.clone(), equipment.worker, place);
        let command = CommandRuntime::new(equipment.clone());
        Runtimes {
            equipment,
            wake: Wake::default(),
            command,
            noop: NoopRuntime::new(clock),
            fold,
            mark,
        }
    }

    pub(super) fn of(&mut self, kind: &RuntimeKind) -> &mut dyn Runtime {
        match kind {
            RuntimeKind::Noop(_) => &mut self.noop,
            RuntimeKind::Fold { .. } => &mut self.fold,
            RuntimeKind::Mark { .. } => &mut self.mark,
            RuntimeKind::Command { .. } | RuntimeKind::Stored { .. } => &mut self.command,
            RuntimeKind::Calls(_) => unreachable!("calls go through `execute_next`"),
        }
    }

    /// Executes a task and, for calls, some of the following tasks. Returns the result of the last.
    pub fn execute_next(
        &mut self,
        slot: u32,
        task: Task<'_>,
        epoch: Duration,
        cancel: &Cancel,
        following: &mut dyn Following,
    ) -> TaskEnd {
        // If the description is stored, only its file names the runtime.
        let is_stored = matches!(task.spec.description.runtime, RuntimeKind::Stored { .. });
        let prepared =
            is_stored.then(|| self.equipment.inputs.prepare(task.spec, cancel).ok()).flatten();
        let spec = prepared.as_ref().and_then(Prepared::view).map_or(task.spec, |view| &view.spec);
        let RuntimeKind::Calls(calls) = &spec.description.runtime else {
            return self.execute(slot, task, epoch, cancel);
        };
        let task = Task { spec, started: self.equipment.clock.now(), ..task };
        let wake = self.wake.raised_by(cancel);
        calls::execute(&self.equipment, (slot, epoch), (&task, calls), following, (cancel, wake))
    }

    /// Executes a task and measures its times. `epoch` is the time of day at which the clock read
    /// zero.
    pub fn execute(
        &mut self,
        slot: u32,
        task: Task<'_>,
        epoch: Duration,
        cancel: &Cancel,
    ) -> TaskEnd {
        self.equipment.interpreters.free_devices(task.devices);
        let started = self.equipment.clock.now();
        let task = Task { started, ..task };
        let ending = self.of(&task.spec.description.runtime).execute(&task, cancel);
        let wall = self.equipment.clock.now().since(started);
        ending.at(slot, task.index, epoch.as_micros().saturating_add(started.0), wall)
    }
}
