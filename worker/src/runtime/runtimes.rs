//! Chooses the runtime for each task of a slot.

use std::path::PathBuf;
use std::sync::Arc;

use client::Client;
use proto::description::Runtime as RuntimeKind;
use proto::ids::{Incarnation, NodeId};
use proto::time::Duration;

use super::calls;
use super::cancel::{Cancel, Wake};
use super::command::CommandRuntime;
use super::context::RuntimeContext;
use super::inputs::read_wait::patiently;
use super::live_set::LiveSetRuntime;
use super::merge::MergeRuntime;
use super::noop::NoopRuntime;
use super::task::{RemainingTasks, Runtime, Task};
use crate::inputs::Prepared;
use crate::logic::TaskEnd;

/// The runtimes of one slot.
#[derive(Debug)]
pub struct Runtimes {
    pub(super) context: RuntimeContext,
    pub(super) wake: Wake,
    /// The system user that `context` and `command` are set up for.
    system_user: String,
    command: CommandRuntime,
    noop: NoopRuntime,
    pub(super) merge: MergeRuntime,
    pub(super) live_set: LiveSetRuntime,
}

/// Creates the runtime for one of the masters' internal jobs. It needs no other part of a worker.
pub(crate) fn internal_runtime(
    kind: &RuntimeKind,
    client: Arc<Client>,
    worker: (NodeId, Incarnation),
    place: PathBuf,
) -> Option<Box<dyn Runtime>> {
    match kind {
        RuntimeKind::Merge { .. } => Some(Box::new(MergeRuntime::new(client, worker, place))),
        RuntimeKind::LiveSet { .. } => Some(Box::new(LiveSetRuntime::new(client, worker, place))),
        _ => None,
    }
}

impl Runtimes {
    /// Creates one runtime of each kind.
    #[must_use]
    pub fn new(context: RuntimeContext) -> Runtimes {
        let clock = context.clock;
        let place = context.spawner.folder().to_owned();
        let merge = MergeRuntime::new(context.client.clone(), context.worker, place.clone());
        let live_set = LiveSetRuntime::new(context.client.clone(), context.worker, place);
        let command = CommandRuntime::new(context.clone());
        Runtimes {
            context,
            wake: Wake::default(),
            system_user: String::new(),
            command,
            noop: NoopRuntime::new(clock),
            merge,
            live_set,
        }
    }

    pub(super) fn of(&mut self, kind: &RuntimeKind) -> &mut dyn Runtime {
        match kind {
            RuntimeKind::Noop(_) => &mut self.noop,
            RuntimeKind::Merge { .. } => &mut self.merge,
            RuntimeKind::LiveSet { .. } => &mut self.live_set,
            RuntimeKind::Command { .. } | RuntimeKind::Stored { .. } => &mut self.command,
            RuntimeKind::Calls(_) => unreachable!("calls go through `execute_next`"),
        }
    }

    /// Executes a task and, for calls, some of the following tasks. Returns the result of the last.
    pub fn execute_next(
        &mut self,
        task: Task<'_>,
        epoch: Duration,
        cancel: &Cancel,
        following: &mut dyn RemainingTasks,
    ) -> TaskEnd {
        let system_user = &task.spec.options.system_user;
        if self.context.runs_as_owners && *system_user != self.system_user {
            self.context = self.context.for_user(system_user);
            self.command = CommandRuntime::new(self.context.clone());
            self.system_user.clone_from(system_user);
        }
        // If the description is stored, only its file names the runtime.
        let is_stored = matches!(task.spec.description.runtime, RuntimeKind::Stored { .. });
        let prepare = || self.context.inputs.prepare(task.spec, cancel);
        let prepared = is_stored.then(|| patiently(&self.context, cancel, prepare).ok()).flatten();
        let spec = prepared.as_ref().and_then(Prepared::view).map_or(task.spec, |view| &view.spec);
        let RuntimeKind::Calls(calls) = &spec.description.runtime else {
            // A second handle would count as a second task that shares the inputs.
            drop(prepared);
            return self.execute(task, epoch, cancel);
        };
        let task = Task { spec, started: self.context.clock.now(), ..task };
        let wake = self.wake.register_with(cancel);
        calls::execute(
            &self.context,
            calls::Slot { number: task.slot, epoch },
            &task,
            calls,
            following,
            cancel,
            wake,
        )
    }

    /// Executes a task and measures its times. `epoch` is the time of day at which the clock read
    /// zero.
    pub fn execute(&mut self, task: Task<'_>, epoch: Duration, cancel: &Cancel) -> TaskEnd {
        self.context.interpreters.free_devices(task.devices);
        let started = self.context.clock.now();
        let task = Task { started, ..task };
        let ending = self.of(&task.spec.description.runtime).execute(&task, cancel);
        let wall = self.context.clock.now().since(started);
        ending.at(task.slot, task.index, epoch.as_micros().saturating_add(started.0), wall)
    }
}
