//! `remuda lock`: runs a command while this process holds a named lock.

use std::io::IsTerminal;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Child, Command, ExitStatus};

use client::{Code, Lock, LockMode, LockStatus};
use node::clock::Clock;
use node::stop::Stop;
use proto::time::Duration;
use rustix::process::{self, Pid, Signal, WaitOptions};
use terminal::connect::{OrFail, connect};
use terminal::failure::{Context, Failure};
use terminal::output;

use crate::flags;

/// The longest delay in noticing a signal, the command's end, or the loss of the lock.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

/// Runs `remuda lock`.
pub(crate) fn run(flags: &flags::Lock) -> Result<(), Failure> {
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let mode = if flags.shared { LockMode::Shared } else { LockMode::Exclusive };
    let lock = connect(&flags.cluster_args)?.begin_lock(&flags.name, mode).or_fail()?;
    let token = acquire(&lock, flags, &stop)?;
    let status = supervise(&start(flags, token)?, &lock, &stop).ok_or_else(|| lost(flags))?;
    drop(lock);
    match (status.code(), status.signal()) {
        (Some(0), _) => Ok(()),
        (None, signal) if signal == stop.signal() => Err(Failure::interrupted(&stop)),
        (code, signal) => std::process::exit(code.unwrap_or(128 + signal.unwrap_or(0))),
    }
}

fn lost(flags: &flags::Lock) -> Failure {
    let name = &flags.name;
    Failure::failed(format!("the lock {name:?} was lost, because no master confirmed it for 8 s"))
        .hint("the command may have done only part of its work; check the cluster: remuda health")
}

/// Waits for the lock and returns its token.
fn acquire(lock: &Lock, flags: &flags::Lock, stop: &Stop) -> Result<u64, Failure> {
    let clock = Clock::start();
    let name = &flags.name;
    let began = clock.now();
    let mut is_announced = !std::io::stderr().is_terminal();
    while !stop.is_requested() {
        let is_late = flags.wait.is_some_and(|wait| clock.now().since(began) >= wait);
        match lock.wait_for(CHECK_INTERVAL).or_fail()? {
            LockStatus::Held { token } => return Ok(token),
            LockStatus::Lost => return Err(lost(flags)),
            LockStatus::Waiting if is_late => {
                let text = format!("another client has the lock {name:?}; the command did not run");
                return Err(Failure::failed(text).hint("wait longer with --wait"));
            }
            LockStatus::Waiting if !std::mem::replace(&mut is_announced, true) => {
                output::note(Code::Waiting, &format!("waiting for the lock {name:?}"));
            }
            LockStatus::Waiting | LockStatus::Requested => {}
        }
    }
    Err(Failure::interrupted(stop))
}

fn start(flags: &flags::Lock, token: u64) -> Result<Child, Failure> {
    // The command's orphans become children of this process, where `kill_descendants` finds them.
    process::set_child_subreaper(Some(process::getpid())).context(|| "adopt processes".into())?;
    let mut command = Command::new(&flags.command[0]);
    command.args(&flags.command[1..]).env("REMUDA_LOCK_TOKEN", token.to_string());
    // SAFETY: the closure makes one system call, and neither allocates nor locks.
    unsafe {
        command.pre_exec(|| Ok(process::set_parent_process_death_signal(Some(Signal::KILL))?));
    }
    command.spawn().context(|| format!("start {}", flags.command[0].display()))
}

/// Waits for the command and passes a stop signal on. Returns `None` if the lock was lost.
fn supervise(child: &Child, lock: &Lock, stop: &Stop) -> Option<ExitStatus> {
    let mut is_forwarded = false;
    loop {
        let status = reap(child);
        // Checked second, so that a command counts only if it ended under the lock.
        if lock.token().is_none() {
            kill_descendants();
            return None;
        } else if status.is_some() {
            return status;
        }
        if let Some(signal) = stop.signal().and_then(Signal::from_named_raw)
            && !std::mem::replace(&mut is_forwarded, true)
            // A terminal sends Ctrl-C to the command itself.
            && (signal != Signal::INT || !std::io::stderr().is_terminal())
        {
            let _ = process::kill_process(Pid::from_child(child), signal);
        }
        std::thread::sleep(CHECK_INTERVAL.to_std());
    }
}

/// Reaps the children that have ended, including adopted ones. Returns the status of the command if
/// it is among them.
fn reap(command: &Child) -> Option<ExitStatus> {
    let mut ended = std::iter::from_fn(|| process::wait(WaitOptions::NOHANG).ok().flatten());
    let (_, status) = ended.find(|(pid, _)| *pid == Pid::from_child(command))?;
    Some(ExitStatus::from_raw(status.as_raw()))
}

/// Kills the children of this process until none is left. Their children move up at each death.
fn kill_descendants() {
    loop {
        let children = worker::spawn::children().unwrap_or_default();
        let is_killed = |child: &Pid| process::kill_process(*child, Signal::KILL).is_ok();
        let killed: Vec<Pid> = children.into_iter().filter(is_killed).collect();
        if killed.is_empty() {
            return;
        }
        for child in killed {
            let _ = process::waitpid(Some(child), WaitOptions::empty());
        }
    }
}
