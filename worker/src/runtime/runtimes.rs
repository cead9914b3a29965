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
use super::planner;
use super::task::{RemainingTasks, Runtime, Task};
use crate::inputs::Prepared;
use crate::logic::TaskEnd;
use crate::spawn::people::Identity;

/// The most other users whose runtimes a slot keeps.
const PARKED_USERS: usize = 8;

/// What a slot has set up for a user.
#[derive(Debug)]
struct Parked {
    identity: Identity,
    context: RuntimeContext,
    command: CommandRuntime,
}

/// The runtimes of one slot.
#[derive(Debug)]
pub struct Runtimes {
    pub(super) context: RuntimeContext,
    pub(super) wake: Wake,
    /// The user that `context` and `command` are set up for.
    identity: Identity,
    command: CommandRuntime,
    /// Those of earlier users, the oldest first.
    parked: Vec<Parked>,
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
            identity: Identity::Common,
            command,
            parked: Vec::new(),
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

    /// People take turns with each task, so their look-ups and spare folders are kept.
    fn switch_to(&mut self, identity: Identity) {
        let known = self.parked.iter().position(|it| it.identity == identity);
        let mut other = known.map(|at| self.parked.remove(at)).unwrap_or_else(|| {
            let context = self.context.for_user(&identity);
            Parked { identity, command: CommandRuntime::new(context.clone()), context }
        });
        std::mem::swap(&mut self.identity, &mut other.identity);
        std::mem::swap(&mut self.context, &mut other.context);
        std::mem::swap(&mut self.command, &mut other.command);
        // A user that was missing is looked up again.
        if other.context.check_user().is_ok() {
            self.parked.push(other);
        }
        if self.parked.len() > PARKED_USERS {
            self.parked.remove(0);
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
        let identity = self.context.people.identity_of(task.spec);
        // A task without a process needs no user.
        let has_process = matches!(
            task.spec.description.runtime,
            RuntimeKind::Command { .. } | RuntimeKind::Stored { .. } | RuntimeKind::Calls(_)
        );
        if has_process && identity != self.identity {
            self.switch_to(identity);
        }
        // If the description is stored, only its file names the runtime.
        let is_stored = matches!(task.spec.description.runtime, RuntimeKind::Stored { .. });
        let prepare = || self.context.inputs.prepare(task.spec, cancel);
        let prepared = (is_stored && self.context.check_user().is_ok())
            .then(|| patiently(&self.context, cancel, prepare).ok())
            .flatten();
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
        let ending = if task.spec.options.is_planner() {
            planner::execute(&self.context, &task, cancel)
        } else {
            self.of(&task.spec.description.runtime).execute(&task, cancel)
        };
        let wall = self.context.clock.now().since(started);
        ending.at(task.slot, task.index, epoch.as_micros().saturating_add(started.0), wall)
    }
}
