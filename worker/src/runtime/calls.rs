//! The runtime that calls a function in a warm interpreter.
//!
//! - `environment.rs` decides which jobs may share an interpreter, and `pool.rs` keeps idle ones.
//! - `interpreter.rs` manages one process. `agent.py` runs in it, and `wire.rs` defines their
//!   messages.
//! - `run.rs` sends a slot's calls in batches and turns the agent's reports into task results.
//! - `upstream.rs` fetches the results of an earlier job for them.
//!
//! See `docs/internals/decisions/tasks/calls.md` for the reasons.

mod environment;
mod interpreter;
pub(super) mod pool;
mod run;
mod state;
mod upstream;
mod wire;

use std::os::fd::OwnedFd;
use std::sync::Arc;

use proto::description::{Calls, PYTHON, Start};

use proto::status::Cause;
use proto::time::Duration;

use self::environment::Environment;
use self::run::Run;
use self::state::Interpreter;
use super::cancel::Cancel;
use super::context::RuntimeContext;
use super::error::RunError;
use super::inputs::read_wait::ReadWait;
use super::outputs::remains::Remains;
use super::process::conclusion::{Conclusion, conclude};
use super::process::observation::scope_of_calls;
use super::process::software::Wish;
use super::stage::{Stage, folder_in_place};
use super::task::{RemainingTasks, Task};
use crate::logic::TaskEnd;
use crate::logic::packing::add_reason;
use crate::logic::verdict::Circumstances;

/// The slot that runs some calls.
#[derive(Clone, Copy)]
pub(super) struct Slot {
    pub(super) number: u32,
    /// The time of day at which the clock read zero.
    pub(super) epoch: Duration,
}

/// Runs `task` and as many of the following tasks as the interpreter starts in time.
///
/// Returns the result of the last task and passes the others to `following`.
pub(super) fn execute(
    context: &RuntimeContext,
    slot: Slot,
    task: &Task<'_>,
    calls: &Calls,
    following: &mut dyn RemainingTasks,
    cancel: &Cancel,
    wake: std::io::Result<Arc<OwnedFd>>,
) -> TaskEnd {
    let mut run = Run::new(context, slot.number, slot.epoch, *task, following, cancel);
    let ending = wake.map_err(RunError::from).and_then(|wake| {
        let mut environment = Environment::of(
            task,
            context.spawner.user(),
            calls,
            context.admit(task.spec, cancel)?,
            Wish::of(task.spec, &task.spec.options.start)?,
            context.cluster(),
        );
        if task.spec.description.is_observed()
            && context.observations.obstacle(task.spec.job).is_none()
        {
            environment.scope = Some(scope_of_calls(task.spec, &context.spawner).into());
        }
        if let Start::InPlace(path) = &task.spec.options.start {
            // The job's own code enters the folder.
            folder_in_place(path, context.spawner.user())?;
        }
        let mut interpreter =
            ready_interpreter(context, calls, &mut run, &environment, cancel, &wake)?;
        loop {
            let is_fresh = calls.is_fresh || environment.has_checkpoints;
            let ending = run.calls(&mut interpreter, is_fresh, &wake);
            if matches!(ending, Err(RunError::HelperDied)) {
                context.spawner.kill_left_over(interpreter.folder().path())?;
            }
            let ending = ending?;
            // Earlier calls may have left the memory or the threads that this call lacked.
            let was_crowded = interpreter.is_used
                && matches!(ending.cause, Cause::MemoryLimit | Cause::ProcessLimit);
            if std::mem::take(&mut run.must_repeat) || was_crowded {
                if let Some(obstacle) = interpreter.obstacle.take() {
                    context.observations.add_obstacle(task.spec.job, obstacle);
                    environment.scope = None;
                }
                interpreter = Interpreter::start(context, &environment, cancel, &wake)?;
                run.resume(&mut interpreter, &wake)?;
                continue;
            }
            if context.stores_remains(&ending, task, cancel)
                && let Some(folder) = interpreter.folder.0.take()
            {
                let remains = Remains { stage: Stage::new(&[]), _inputs: None, folder };
                return Ok(remains.store(ending, context, &run.task));
            }
            if interpreter.exit_code().is_none() {
                context.interpreters.keep(context.clock.now(), interpreter);
            }
            return Ok(ending);
        }
    });
    let ending = ending.unwrap_or_else(|error| {
        let Conclusion { mut ending, notes } =
            conclude(context, task, Err(error), Circumstances::default(), cancel);
        notes.iter().for_each(|note| add_reason(&mut ending.outputs, note));
        ending
    });
    run.finish(ending)
}

/// Returns an interpreter with the job's software and the call's checkpoint. Waits for storage if
/// that is away.
fn ready_interpreter(
    context: &RuntimeContext,
    calls: &Calls,
    run: &mut Run<'_>,
    environment: &Environment,
    cancel: &Cancel,
    wake: &OwnedFd,
) -> Result<Interpreter, RunError> {
    let mut wait = ReadWait::default();
    loop {
        let ready = warm_interpreter(context, &run.task, calls, environment, cancel, wake)
            .and_then(|mut interpreter| run.resume(&mut interpreter, wake).map(|()| interpreter));
        match ready {
            Err(RunError::Outage(_)) if wait.goes_on(context, cancel) => {}
            ready => return ready,
        }
    }
}

/// Returns an idle interpreter with the job's environment, or starts a new one.
fn warm_interpreter(
    context: &RuntimeContext,
    task: &Task<'_>,
    calls: &Calls,
    environment: &Environment,
    cancel: &Cancel,
    wake: &OwnedFd,
) -> Result<Interpreter, RunError> {
    if calls.language != PYTHON {
        let reason = format!("this worker cannot run calls in {:?}: upgrade it", calls.language);
        return Err(RunError::Unfit(reason));
    }
    let pool = &context.interpreters;
    pool.free_devices_for(task.devices, if calls.is_fresh { None } else { Some(environment) });
    while !calls.is_fresh
        && let Some(mut interpreter) = pool.take(environment)
    {
        if interpreter.is_usable(wake) {
            return Ok(interpreter);
        }
    }
    // A refusal holds for all attempts of a job, but those of the other size may start.
    if task.spec.options.second_memory_bytes == 0
        && let Some(error) = pool.refusal(context.clock.now(), task.spec.job)
    {
        return Err(error);
    }
    let started = Interpreter::start(context, environment, cancel, wake);
    if let Err(error) = &started {
        pool.refuse(context.clock.now(), task.spec.job, error);
    }
    started
}
