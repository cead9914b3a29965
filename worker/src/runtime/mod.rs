//! Executes tasks, with one runtime for each kind of job.
//!
//! A slot is a thread that runs one task after another through [`Runtimes`] and may block.
//! `command.rs` runs programs, `calls/` runs Python calls, `noop.rs` serves benchmarks, and
//! `fold.rs` and `mark.rs` run the masters' internal jobs. For a program, `folder.rs` and
//! `stage.rs` set up the folders, `invocation.rs` builds the command, and `outputs.rs` collects the
//! outputs. Outcomes and times are recorded per task. See [`crate::logic`] for which task runs in
//! which slot.

mod calls;
mod command;
mod fold;
mod folder;
mod invocation;
mod layer;
mod listing;
mod mark;
mod noop;
mod outputs;
mod own_inputs;
mod pattern;
mod stage;
mod streams;
mod temporary;
#[cfg(test)]
mod tests;
mod untouched;

use std::ffi::OsString;
use std::io;
use std::ops::Range;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::Thread;

use client::Client;
use node::clock::Clock;
use proto::description::{DEFAULT_GRACE, Runtime as RuntimeKind};
use proto::ids::{Incarnation, NodeId, TaskIndex};
use proto::segment::Output;
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};
use rustix::event::{EventfdFlags, eventfd};

use crate::inputs::{Inputs, Prepared};
use crate::logic::TaskEnd;
use crate::logic::job::JobSpec;
use crate::running::Running;
use crate::spawn::Spawner;
pub use calls::Pool;
use command::CommandRuntime;
use fold::FoldRuntime;
pub(crate) use folder::{name_of, remove_folder, task_of};
pub(crate) use invocation::{Places, origin};
use mark::MarkRuntime;
use noop::NoopRuntime;
pub(crate) use own_inputs::PATH_BYTES;
pub(crate) use streams::END_BYTES;
pub(crate) use temporary::TemporaryFolders;

/// A cancellation token for a slot's tasks. The event loop sets it and the slot checks it.
#[derive(Clone, Debug)]
pub struct Cancel {
    asked: Arc<Asked>,
    slot: Thread,
    /// The lowest urgency that this clone treats as a cancellation.
    heeded: Urgency,
}

/// How soon a task must end.
#[derive(Clone, Copy, Debug)]
enum Urgency {
    /// After the job's grace period.
    Cancelled = 1,
    /// After [`DEFAULT_GRACE`] at most.
    Stopping,
    Killed,
}

#[derive(Debug, Default)]
struct Asked {
    /// The highest [`Urgency`] so far; 0 for none.
    urgency: AtomicU8,
    /// The eventfd that the slot polls, if it does not simply park.
    wake: Mutex<Option<Arc<OwnedFd>>>,
}

impl Cancel {
    /// Creates a token for the tasks that the thread `slot` is about to run.
    #[must_use]
    pub fn new(slot: Thread) -> Cancel {
        Cancel { asked: Arc::default(), slot, heeded: Urgency::Cancelled }
    }

    /// Cancels the task and wakes the slot if it is waiting.
    pub fn cancel(&self) {
        self.ask(Urgency::Cancelled);
    }

    /// Cancels the task because the worker is stopping.
    pub fn stop(&self) {
        self.ask(Urgency::Stopping);
    }

    /// Cancels the task without a grace period.
    pub fn kill(&self) {
        self.ask(Urgency::Killed);
    }

    /// Returns a clone that ignores everything but [`Cancel::kill`].
    fn only_killing(&self) -> Cancel {
        Cancel { heeded: Urgency::Killed, ..self.clone() }
    }

    /// Returns how much of the job's grace period the task gets.
    fn grace(&self, of_job: Duration) -> Duration {
        match self.asked.urgency.load(Ordering::Relaxed) {
            urgency if urgency >= Urgency::Killed as u8 => Duration::ZERO,
            urgency if urgency == Urgency::Stopping as u8 => of_job.min(DEFAULT_GRACE),
            _ => of_job,
        }
    }

    fn ask(&self, urgency: Urgency) {
        // Relaxed: the flag carries no data, and the lock and the unpark order it before the slot's
        // next check.
        self.asked.urgency.fetch_max(urgency as u8, Ordering::Relaxed);
        if let Some(wake) = &*self.wake() {
            // The write fails only if the counter overflows.
            let _ = rustix::io::write(wake, &1u64.to_ne_bytes());
        }
        self.slot.unpark();
    }

    /// Returns true if the task was cancelled.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.asked.urgency.load(Ordering::Relaxed) >= self.heeded as u8
    }

    /// Registers an eventfd to signal on cancellation. The caller must then check for an earlier
    /// cancellation.
    fn raise(&self, wake: &Arc<OwnedFd>) {
        *self.wake() = Some(wake.clone());
    }

    fn wake(&self) -> MutexGuard<'_, Option<Arc<OwnedFd>>> {
        // A panic under the lock cannot leave the value inconsistent.
        self.asked.wake.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Parks the slot's thread until `until`, or until the task is cancelled.
    fn wait(&self, clock: Clock, until: Instant) {
        while !self.is_cancelled() {
            let left = until.since(clock.now());
            if left == Duration::ZERO {
                break;
            }
            std::thread::park_timeout(left.to_std());
        }
    }
}

/// The eventfd that wakes a polling slot on cancellation. It is created on first use.
#[derive(Debug, Default)]
struct Wake(Option<Arc<OwnedFd>>);

impl Wake {
    /// Registers the eventfd with `cancel` and returns it. See [`Cancel::raise`].
    fn raised_by(&mut self, cancel: &Cancel) -> io::Result<Arc<OwnedFd>> {
        let wake = match self.0.take() {
            Some(wake) => wake,
            None => Arc::new(eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?),
        };
        cancel.raise(&wake);
        Ok(self.0.insert(wake).clone())
    }
}

/// The tasks of a piece after the current one, for a runtime that takes several at a time.
pub trait Following {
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
}

/// One task to execute.
#[derive(Clone, Copy, Debug)]
pub struct Task<'a> {
    /// The job.
    pub spec: &'a JobSpec,
    /// The task's index.
    pub index: TaskIndex,
    /// The attempt.
    pub attempt: u64,
    /// The environment variables that name the task's devices.
    pub devices: &'a [(String, String)],
    /// The start time.
    pub started: Instant,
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
    /// The CPU time used.
    pub cpu: Duration,
    /// The peak resident memory, in bytes.
    pub peak_memory_bytes: u64,
    /// The outputs: either packed, within the limits for one task, or already durable in storage.
    pub outputs: Vec<Output>,
    /// The lowest stamp of the durable outputs; `u64::MAX` if there are none.
    pub stored_round: u64,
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
            cpu: Duration::ZERO,
            peak_memory_bytes: 0,
            outputs: Vec::new(),
            stored_round: u64::MAX,
        }
    }

    /// Returns the result of a task that did not exit by itself.
    #[must_use]
    pub fn of(state: TaskState, exit_code: i32, cause: Cause) -> Ending {
        Ending { state, cause, ..Ending::exit(exit_code) }
    }

    /// Adds the slot, the task's index and its times.
    fn at(self, slot: u32, task: TaskIndex, start_unix_us: u64, wall: Duration) -> TaskEnd {
        let Ending { state, exit_code, cause, cpu, peak_memory_bytes, outputs, stored_round } =
            self;
        TaskEnd {
            slot,
            task,
            state,
            exit_code,
            cause,
            start_unix_us,
            wall,
            cpu,
            peak_memory_bytes,
            outputs,
            stored_round,
        }
    }
}

/// Executes tasks of one kind, one at a time, on the thread of one slot.
pub trait Runtime: Send {
    /// Executes a task and blocks until it ends. A cancelled task ends soon, as lost.
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending;
}

/// The services that the runtimes of all slots share.
#[derive(Clone, Debug)]
pub struct Equipment {
    /// The worker's clock.
    pub clock: Clock,
    /// The idle interpreters. They must be dropped before the fields below.
    pub interpreters: Pool,
    /// The folder of the worker's executable, which tasks may want to call.
    pub programs: Option<PathBuf>,
    /// The environment variables that describe the user of tasks.
    pub account: Vec<(&'static str, OsString)>,
    /// The starter of processes.
    pub spawner: Spawner,
    /// The client for storage and the masters.
    pub client: Arc<Client>,
    /// The list of running tasks.
    pub running: Running,
    /// The provider of the tasks' inputs.
    pub inputs: Inputs,
    /// The comma-separated addresses of the masters, for tasks that act as clients.
    pub cluster: String,
    /// The worker's UUID and incarnation; zero if no requests are made in its name.
    pub worker: (NodeId, Incarnation),
}

impl Equipment {
    /// Creates the shared services for a cluster with masters at these addresses.
    #[must_use]
    pub fn new(
        clock: Clock,
        spawner: Spawner,
        client: Arc<Client>,
        inputs: Inputs,
        masters: &[String],
    ) -> Equipment {
        let (running, cluster) = (Running::default(), masters.join(","));
        let worker = (NodeId(0), Incarnation(0));
        let program = std::env::current_exe().ok();
        let programs = program.and_then(|program| Some(program.parent()?.to_owned()));
        let interpreters = Pool::default();
        Equipment {
            clock,
            interpreters,
            programs,
            account: crate::spawn::account::variables(spawner.user()),
            spawner,
            client,
            running,
            inputs,
            cluster,
            worker,
        }
    }

    /// Sets the identity of the registered worker, in whose name merges are reported.
    #[must_use]
    pub fn of_worker(self, node: NodeId, incarnation: Incarnation) -> Equipment {
        Equipment { worker: (node, incarnation), ..self }
    }
}

/// The runtimes of one slot.
#[derive(Debug)]
pub struct Runtimes {
    equipment: Equipment,
    wake: Wake,
    command: CommandRuntime,
    noop: NoopRuntime,
    fold: FoldRuntime,
    mark: MarkRuntime,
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

    fn of(&mut self, kind: &RuntimeKind) -> &mut dyn Runtime {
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
