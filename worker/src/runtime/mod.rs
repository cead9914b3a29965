//! What executes a task: one trait, one implementation for each runtime.
//!
//! A slot is a thread that executes one task after the other and may block in it. Outcome, start
//! and end are taken per task, the same way for every runtime. Deliberately not here: which task is
//! executed where.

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

/// Asks a slot's task to end. Shared by the loop, which asks, and the slot, which looks.
#[derive(Clone, Debug)]
pub struct Cancel {
    asked: Arc<Asked>,
    slot: Thread,
    /// The lowest urgency that counts for this copy.
    heeded: Urgency,
}

/// How soon a task is to end.
#[derive(Clone, Copy, Debug)]
enum Urgency {
    /// After the job's grace time.
    Cancelled = 1,
    /// After [`DEFAULT_GRACE`] at most.
    Stopping,
    Killed,
}

#[derive(Debug, Default)]
struct Asked {
    /// The highest [`Urgency`] so far; 0 for none.
    urgency: AtomicU8,
    /// What the slot polls, where it does not just sleep.
    wake: Mutex<Option<Arc<OwnedFd>>>,
}

impl Cancel {
    /// For what a slot's thread is about to execute.
    #[must_use]
    pub fn new(slot: Thread) -> Cancel {
        Cancel { asked: Arc::default(), slot, heeded: Urgency::Cancelled }
    }

    /// Asks, and wakes the slot where it waits.
    pub fn cancel(&self) {
        self.ask(Urgency::Cancelled);
    }

    /// Asks because the worker stops.
    pub fn stop(&self) {
        self.ask(Urgency::Stopping);
    }

    /// Asks, and leaves no grace time.
    pub fn kill(&self) {
        self.ask(Urgency::Killed);
    }

    /// A copy that ignores everything but [`Cancel::kill`].
    fn only_killing(&self) -> Cancel {
        Cancel { heeded: Urgency::Killed, ..self.clone() }
    }

    /// The part of a job's grace time that a task gets.
    fn grace(&self, of_job: Duration) -> Duration {
        match self.asked.urgency.load(Ordering::Relaxed) {
            urgency if urgency >= Urgency::Killed as u8 => Duration::ZERO,
            urgency if urgency == Urgency::Stopping as u8 => of_job.min(DEFAULT_GRACE),
            _ => of_job,
        }
    }

    fn ask(&self, urgency: Urgency) {
        // Relaxed: the flag carries no data; the lock and unparking order it before the slot's next
        // look.
        self.asked.urgency.fetch_max(urgency as u8, Ordering::Relaxed);
        if let Some(wake) = &*self.wake() {
            // A counter takes more than anybody asks.
            let _ = rustix::io::write(wake, &1u64.to_ne_bytes());
        }
        self.slot.unpark();
    }

    /// True once it was asked.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        self.asked.urgency.load(Ordering::Relaxed) >= self.heeded as u8
    }

    /// From now on the counter `wake` is raised as well. Whoever calls this looks afterwards whether
    /// it was asked before.
    fn raise(&self, wake: &Arc<OwnedFd>) {
        *self.wake() = Some(wake.clone());
    }

    fn wake(&self) -> MutexGuard<'_, Option<Arc<OwnedFd>>> {
        // Nothing is half done where a holder panics.
        self.asked.wake.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits on the slot's thread until a moment, or until it is asked.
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

/// The counter that wakes a polling slot when its task is cancelled; made for the first task.
#[derive(Debug, Default)]
struct Wake(Option<Arc<OwnedFd>>);

impl Wake {
    /// See [`Cancel::raise`].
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
    /// Takes all that have not begun, and returns their number.
    fn claim(&mut self) -> u64;
    /// Gives back the last of the claimed tasks, which have not begun.
    fn give_back(&mut self, tasks: Range<u64>);
    /// Hands over the ends of the tasks before the current one.
    fn tell(&mut self, ends: &mut Vec<TaskEnd>);
    /// Lends the slot while the current task waits for other tasks.
    ///
    /// # Errors
    /// A sentence for the task's author if the worker has too many loans.
    fn lend(&mut self) -> Result<(), String>;
    /// Ends the loan, if there is one.
    fn reclaim(&mut self);
}

/// One task to execute.
#[derive(Clone, Copy, Debug)]
pub struct Task<'a> {
    /// Its job.
    pub spec: &'a JobSpec,
    /// Which of its tasks.
    pub index: TaskIndex,
    /// The attempt.
    pub attempt: u64,
    /// Environment variables that name its devices.
    pub devices: &'a [(String, String)],
    /// When it began.
    pub started: Instant,
}

/// How a task ended, before it is put beside its times.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ending {
    /// Done, failed or lost.
    pub state: TaskState,
    /// Exit code, minus the signal's number where one ended it.
    pub exit_code: i32,
    /// Why, where the state alone does not say it.
    pub cause: Cause,
    /// CPU time that it used.
    pub cpu: Duration,
    /// Largest resident memory that it had, in bytes.
    pub peak_memory_bytes: u64,
    /// What it wrote: packed within the limits of one task, or durable on storage already.
    pub outputs: Vec<Output>,
    /// Lowest sweep round that what is durable is stamped with; the highest number where nothing is.
    pub stored_round: u64,
}

impl Ending {
    /// Of a task that ended by itself and wrote nothing.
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

    /// Of a task that did not end by itself.
    #[must_use]
    pub fn of(state: TaskState, exit_code: i32, cause: Cause) -> Ending {
        Ending { state, cause, ..Ending::exit(exit_code) }
    }

    /// Adds the task and its times.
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
    /// Executes a task and returns when it ended. A cancelled one ends soon, as lost.
    fn execute(&mut self, task: &Task<'_>, cancel: &Cancel) -> Ending;
}

/// What the runtimes of all slots of a worker share.
#[derive(Clone, Debug)]
pub struct Equipment {
    /// The worker's clock.
    pub clock: Clock,
    /// Idle interpreters. They end before the fields below.
    pub interpreters: Pool,
    /// The folder of the running program, which tasks may want to call.
    pub programs: Option<PathBuf>,
    /// The variables that name the user of tasks.
    pub account: Vec<(&'static str, OsString)>,
    /// Starts processes.
    pub spawner: Spawner,
    /// Reaches storage.
    pub client: Arc<Client>,
    /// Where they tell what runs.
    pub running: Running,
    /// Brings what tasks need.
    pub inputs: Inputs,
    /// Addresses of masters, as tasks that are clients too are told them.
    pub cluster: String,
    /// The worker and its incarnation; zero where nobody asks the masters in its name.
    pub worker: (NodeId, Incarnation),
}

impl Equipment {
    /// With nothing running yet, for a cluster with masters at these addresses.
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

    /// The same for a worker of the roster, in whose name segments are folded.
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
    /// All that this worker has.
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

    /// Executes a task, and some that follow it if they are calls. Returns the end of the last.
    pub fn execute_next(
        &mut self,
        slot: u32,
        task: Task<'_>,
        epoch: Duration,
        cancel: &Cancel,
        following: &mut dyn Following,
    ) -> TaskEnd {
        // Only the file of a long description says which runtime the job has.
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

    /// Executes a task and takes its times. `epoch` is the time of day at which the clock read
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
