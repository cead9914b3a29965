//! The spawn helper: a small process that starts one process at a time, kills it on request, and
//! reports its exit.
//!
//! The helper is a subreaper, so it inherits all processes that a task leaves behind and can kill
//! them. Its standard input is a socket to the worker. When the socket closes, however the worker
//! ended, the helper kills its processes and exits.

use std::cell::Cell;
use std::collections::{HashSet, VecDeque};
use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixStream;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{ExitCode, ExitStatus};
use std::time::Duration;

use client::reads::Inspector;
use node::descriptors;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{Mode, StatVfsMountFlags, statvfs};
use rustix::io::Errno;
use rustix::process::{
    DumpableBehavior, Pid, Signal, getpgid, kill_process, kill_process_group, set_child_subreaper,
    set_dumpable_behavior,
};

use super::launch::{NO_OBSERVER, launch};
use super::observer::{Observer, Seen, needs_privileges};
use super::pipes::{StreamPipe, await_last_words};
use super::processes;
use super::programs::look_up;
use super::substitutions::Substitutions;
use super::wire::{Answer, Blame, Command, Incoming, Request, encode, receive};

/// The number of rounds of killing leftover processes, which may fork as fast as they are found.
const ROUNDS: usize = 50;

/// The pause before another attempt to reap a killed process.
const WAIT_PAUSE: Duration = Duration::from_millis(5);

/// The interval at which orphans are reaped while the process runs.
const SWEEP: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The most stops of observed processes between two looks at the worker's requests and the pipes.
const STOPS: usize = 64;

const NO_TRACING: &str = "a worker that may not use ptrace and seccomp, or has Linux before 5.3";

/// The interval at which the helper checks for exits during a grace period.
const LINGER: Timespec = Timespec { tv_sec: 0, tv_nsec: 20_000_000 };

/// Runs the helper on the socket that is its standard input, until the socket is closed.
#[must_use]
pub fn helper_main() -> ExitCode {
    let stream = match io::stdin().as_fd().try_clone_to_owned() {
        Ok(stream) => UnixStream::from(stream),
        Err(_) => return ExitCode::FAILURE,
    };
    if stream.peer_addr().is_err() {
        return ExitCode::FAILURE;
    }
    // Restore the original limit: programs that use `select` fail with high descriptor numbers.
    let soft_limit = std::env::args().nth(2).and_then(|limit| limit.parse().ok());
    if soft_limit.is_some_and(|limit| descriptors::lower(limit).is_err()) {
        return ExitCode::FAILURE;
    }
    // Tasks get no terminal, and a terminal's signals reach only the worker.
    let _ = rustix::process::setsid();
    // A batch system sends SIGTERM to every process, but the worker stops its helpers itself.
    // Unlike an ignored signal, a handler is not inherited by tasks. So they also heed SIGINT if the worker
    // was started in the background, which `substitutions.rs` relies on.
    for signal in [libc::SIGTERM, libc::SIGINT] {
        // SAFETY: the handler does nothing.
        unsafe { libc::signal(signal, ignore as extern "C" fn(i32) as libc::sighandler_t) };
    }
    let Ok(nothing) = File::open("/dev/null") else { return ExitCode::FAILURE };
    let mut helper = Helper {
        stream,
        nothing,
        incoming: Incoming::default(),
        descriptors: VecDeque::new(),
        is_reaper: set_child_subreaper(Some(rustix::process::getpid())).is_ok(),
        is_closed: false,
        child: None,
        is_terminating: false,
        lingering: None,
        substitutions: None,
        terminated_orphans: HashSet::new(),
        entered: None,
        has_software: false,
        observer: None,
        has_more_stops: false,
        inspector: None,
    };
    let ended = helper.run();
    if let Some(child) = helper.child.take() {
        child.kill();
        // The worker is gone, so the result is not needed.
        let _ = wait_killing(child.pid);
    }
    if helper.is_reaper {
        end_rest();
    }
    if ended.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

extern "C" fn ignore(_: i32) {}

/// The leader of a process group. It has not been reaped, so its process ID is still valid.
struct Child {
    /// The ID of the request.
    id: u64,
    pid: Pid,
    ending: OwnedFd,
    /// Standard output and standard error.
    pipes: [StreamPipe; 2],
    /// False for an interpreter, and for a task that is being stopped.
    may_have_last_words: Cell<bool>,
    /// True if other processes may still have been writing when they were killed.
    is_cut_short: bool,
}

struct Usage {
    exit_code: i32,
    cpu_us: u64,
    peak_memory_bytes: u64,
}

impl Child {
    fn drain_pipes(&mut self) -> io::Result<()> {
        self.pipes.iter_mut().try_for_each(StreamPipe::drain)
    }

    fn stdout_error(&self) -> Option<i32> {
        self.pipes[0].error
    }

    /// Lets the other processes finish their output, after the leader has exited by itself.
    fn await_last_words(&mut self, mut observer: Option<&mut Observer>) -> io::Result<()> {
        if self.may_have_last_words.replace(false) {
            let others_run = || !processes::attached_descendants().is_empty();
            let signals =
                observer.as_ref().map(|it| it.signals().try_clone_to_owned()).transpose()?;
            let attend = || observer.as_deref_mut().map_or(Ok(false), pass_on_stops);
            let signals = signals.as_ref().map(AsFd::as_fd);
            self.is_cut_short = !await_last_words(&mut self.pipes, others_run, signals, attend)?;
        }
        Ok(())
    }

    fn kill(&self) {
        self.may_have_last_words.set(false);
        // The group may contain only the unreaped leader.
        let _ = kill_process_group(self.pid, Signal::KILL);
        // The leader may have moved to another group. Its process ID is valid until it is reaped.
        let _ = kill_process(self.pid, Signal::KILL);
    }
}

/// Lets the processes go on that an observed leader has left. Returns true if more may be stopped.
fn pass_on_stops(observer: &mut Observer) -> io::Result<bool> {
    observer.clear_signals();
    for _ in 0..STOPS {
        match wait_for(-1, libc::WNOHANG)? {
            WaitResult::Stopped(pid, status) => observer.on_stop(pid, status),
            WaitResult::Ended(..) => {}
            WaitResult::NotYet | WaitResult::Nobody => return Ok(false),
        }
    }
    Ok(true)
}

/// The result of waiting for a child.
enum WaitResult {
    /// This traced process has stopped, with this status.
    Stopped(Pid, i32),
    /// This child has exited.
    Ended(Pid, Usage),
    /// There are children, but none has exited.
    NotYet,
    /// There are no children.
    Nobody,
}

/// Waits for a child and returns its exit code and resource usage.
fn wait(pid: Pid) -> io::Result<Usage> {
    match wait_for(pid.as_raw_nonzero().get(), 0)? {
        WaitResult::Ended(_, usage) => Ok(usage),
        WaitResult::Stopped(..) => wait(pid),
        WaitResult::NotYet | WaitResult::Nobody => Err(io::Error::other("it is no child")),
    }
}

/// Reaps a child that has exited or was killed.
///
/// A traced child cannot be reaped until its tracer exits. A tracer that the child started is by
/// now a child of the helper, so this kills all children between attempts.
fn wait_killing(pid: Pid) -> io::Result<Usage> {
    for _ in 0..ROUNDS {
        match wait_for(pid.as_raw_nonzero().get(), libc::WNOHANG)? {
            WaitResult::Ended(_, usage) => return Ok(usage),
            WaitResult::Nobody => return Err(io::Error::other("it is no child")),
            WaitResult::NotYet | WaitResult::Stopped(..) => processes::kill_children()?,
        }
        std::thread::sleep(WAIT_PAUSE);
    }
    Err(io::Error::other("another process traces it"))
}

/// Calls `wait4` for one child, or for any if `pid` is -1.
fn wait_for(pid: i32, options: i32) -> io::Result<WaitResult> {
    let mut status = 0;
    // SAFETY: all zeros is a valid value of this struct of integers.
    let mut usage: libc::rusage = unsafe { std::mem::zeroed() };
    let waited = loop {
        // SAFETY: both pointers are to locals of the right types that outlive the call.
        let waited = unsafe { libc::wait4(pid, &raw mut status, options, &raw mut usage) };
        if waited >= 0 {
            break waited;
        }
        let error = io::Error::last_os_error();
        match error.raw_os_error() {
            Some(libc::EINTR) => {}
            Some(libc::ECHILD) => return Ok(WaitResult::Nobody),
            _ => return Err(error),
        }
    };
    let Some(pid) = Pid::from_raw(waited) else { return Ok(WaitResult::NotYet) };
    if libc::WIFSTOPPED(status) {
        return Ok(WaitResult::Stopped(pid, status));
    }
    let status = ExitStatus::from_raw(status);
    let exit_code = status.code().or(status.signal().map(|signal| -signal)).unwrap_or(-1);
    let micros = |time: libc::timeval| {
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        seconds.saturating_mul(1_000_000).saturating_add(u64::try_from(time.tv_usec).unwrap_or(0))
    };
    let usage = Usage {
        exit_code,
        cpu_us: micros(usage.ru_utime).saturating_add(micros(usage.ru_stime)),
        peak_memory_bytes: u64::try_from(usage.ru_maxrss).unwrap_or(0).saturating_mul(1024),
    };
    Ok(WaitResult::Ended(pid, usage))
}

/// Kills all leftover processes, which the helper has inherited regardless of their group or
/// environment. Returns true if it is certain that none remains.
fn end_rest() -> bool {
    for _ in 0..ROUNDS {
        loop {
            match wait_for(-1, libc::WNOHANG) {
                Ok(WaitResult::Ended(..)) => {}
                Ok(WaitResult::Stopped(pid, _)) => _ = kill_process(pid, Signal::KILL),
                Ok(WaitResult::NotYet) => break,
                Ok(WaitResult::Nobody) => return true,
                Err(_) => return false,
            }
        }
        if processes::kill_children().is_err() {
            return false;
        }
    }
    false
}

struct Helper {
    stream: UnixStream,
    /// `/dev/null`, the default standard input of a process.
    nothing: File,
    incoming: Incoming,
    /// The received descriptors whose records are not complete yet.
    descriptors: VecDeque<OwnedFd>,
    /// True if the helper inherits orphaned descendants.
    is_reaper: bool,
    /// True if other processes of the same user cannot trace or inspect the helper.
    is_closed: bool,
    child: Option<Child>,
    /// True from SIGTERM to SIGKILL.
    is_terminating: bool,
    /// A leader that has exited while its descendants have their grace period, or its substitutions work.
    lingering: Option<(Child, Usage)>,
    substitutions: Option<Substitutions>,
    terminated_orphans: HashSet<Pid>,
    /// The result of entering another root.
    entered: Option<io::Result<()>>,
    /// True if that root has an image or a conda environment.
    has_software: bool,
    observer: Option<Observer>,
    /// True if the last sweep has ended before it had all stops.
    has_more_stops: bool,
    /// It knows the files of earlier tasks. The observer has it while a task runs.
    inspector: Option<Inspector>,
}

impl Helper {
    fn run(&mut self) -> io::Result<()> {
        let mut buffer = vec![0; 64 << 10];
        loop {
            let (is_readable, has_ended) = self.wait_for_any()?;
            if has_ended {
                self.reap()?;
            }
            if self.lingering.is_some() {
                self.sweep()?;
            }
            if !is_readable {
                continue;
            }
            let count = match receive(&self.stream, &mut buffer, &mut self.descriptors) {
                Ok(0) => return Ok(()),
                Ok(count) => count,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Err(error) => return Err(error),
            };
            self.incoming.push(&buffer[..count]);
            while let Some(request) = self.incoming.next().map_err(|_| damaged())? {
                match request {
                    Request::Spawn { id, command, has_cgroup, has_stdin, report_start } => {
                        let mut next = || self.descriptors.pop_front().ok_or_else(damaged);
                        let entrance = has_cgroup.then(&mut next).transpose()?;
                        let stdin = has_stdin.then(next).transpose()?.map(File::from);
                        self.spawn(id, command, entrance.as_ref(), stdin.as_ref(), report_start)?;
                    }
                    Request::Enter(entrance) => {
                        self.has_software =
                            entrance.root.image.is_some() || entrance.root.conda.is_some();
                        self.entered = Some(entrance.enter());
                    }
                    Request::Terminate { id } => {
                        // The group of a leader that has exited lives on in its substitutions.
                        let exited = self.lingering.as_ref().map(|(child, _)| child);
                        let child = self.child.as_ref().or(exited).filter(|it| it.id == id);
                        if let Some(child) = child {
                            self.substitutions = None;
                            self.is_terminating = self.is_reaper;
                            child.may_have_last_words.set(false);
                            // The group may be empty. A stopped process must be resumed to handle
                            // SIGTERM.
                            let _ = kill_process_group(child.pid, Signal::TERM);
                            let _ = kill_process_group(child.pid, Signal::CONT);
                        }
                    }
                    Request::Kill { id } => {
                        self.is_terminating = false;
                        if let Some((child, usage)) = self.lingering.take() {
                            child.may_have_last_words.set(false);
                            self.ended(child, &usage)?;
                        }
                        self.child.iter().filter(|it| it.id == id).for_each(Child::kill);
                    }
                }
            }
        }
    }

    /// Waits for a request or for the child's exit, and returns a flag for each. Also copies what the
    /// child prints, and reaps orphans while it runs.
    fn wait_for_any(&mut self) -> io::Result<(bool, bool)> {
        let is_running = self.child.is_some();
        let timeout = match is_running {
            _ if self.has_more_stops => Some(&Timespec { tv_sec: 0, tv_nsec: 0 }),
            true => self.is_reaper.then_some(&SWEEP),
            false => self.lingering.is_some().then_some(&LINGER),
        };
        let child = self.child.as_mut().or(self.lingering.as_mut().map(|it| &mut it.0));
        // The exit of an observed child comes among the stops.
        let ending = match &self.observer {
            Some(observer) => Some(observer.signals()),
            None if is_running => child.iter().map(|it| it.ending.as_fd()).next(),
            None => None,
        };
        let has_ending = ending.is_some();
        let pipes = child.iter().flat_map(|it| &it.pipes).map(StreamPipe::reader);
        let all = [self.stream.as_fd()].into_iter().chain(ending).chain(pipes);
        let mut polled: Vec<_> =
            all.map(|it| PollFd::from_borrowed_fd(it, PollFlags::IN)).collect();
        match poll(&mut polled, timeout) {
            Ok(_) | Err(Errno::INTR) => {}
            Err(error) => return Err(error.into()),
        }
        let mut ready = polled.iter().map(|it| !it.revents().is_empty());
        let is_readable = ready.next() == Some(true);
        let has_ended = has_ending && ready.next() == Some(true) && self.observer.is_none();
        if ready.any(|it| it)
            && let Some(child) = child
        {
            child.drain_pipes()?;
            if is_running && child.stdout_error().is_some() {
                child.kill();
            }
        }
        if !is_readable && !has_ended && self.is_reaper {
            self.sweep()?;
        }
        Ok((is_readable, has_ended))
    }

    /// Reaps all children that have exited, and lets observed processes go on.
    fn sweep(&mut self) -> io::Result<()> {
        self.observer.iter().for_each(Observer::clear_signals);
        self.has_more_stops = false;
        let mut stop_count = 0;
        loop {
            match wait_for(-1, libc::WNOHANG)? {
                WaitResult::Stopped(pid, status) => {
                    // Without an observer, a task has made the helper its tracer by itself.
                    let Some(observer) = &mut self.observer else { continue };
                    observer.on_stop(pid, status);
                    if observer.has_obstacle() {
                        self.child.iter().for_each(Child::kill);
                    }
                    stop_count += 1;
                    if stop_count == STOPS {
                        self.has_more_stops = true;
                        return Ok(());
                    }
                }
                // The leader may have exited just now. Its process ID will not be reused for a long
                // time.
                WaitResult::Ended(pid, usage) => {
                    let Some(child) = self.child.take_if(|child| child.pid == pid) else {
                        continue;
                    };
                    if !self.is_terminating && !self.finds_substitutions(&child) {
                        return self.ended(child, &usage);
                    }
                    self.lingering = Some((child, usage));
                }
                WaitResult::Nobody => {
                    let Some((child, usage)) = self.lingering.take() else { return Ok(()) };
                    return self.ended(child, &usage);
                }
                WaitResult::NotYet => {
                    if self.is_terminating {
                        self.terminate_orphans();
                    } else if !self.substitutions.as_mut().is_some_and(Substitutions::still_work)
                        && let Some((child, usage)) = self.lingering.take()
                    {
                        self.ended(child, &usage)?;
                    }
                    return Ok(());
                }
            }
        }
    }

    /// Returns true if the task of a leader that has exited by itself must last for its substitutions.
    fn finds_substitutions(&mut self, leader: &Child) -> bool {
        if self.substitutions.is_none() && self.is_reaper && leader.may_have_last_words.get() {
            self.substitutions = Substitutions::find();
        }
        self.substitutions.is_some()
    }

    /// Sends SIGTERM to the processes that a terminated leader has left in other groups, as `timeout` makes
    /// one. While their parents live, passing it on is up to those.
    fn terminate_orphans(&mut self) {
        let Some((leader, _)) = &self.lingering else { return };
        // They are killed after the grace period in any case.
        for orphan in processes::children().unwrap_or_default() {
            let has_missed_it = getpgid(Some(orphan)).is_ok_and(|group| group != leader.pid);
            if has_missed_it && self.terminated_orphans.insert(orphan) {
                let _ = kill_process(orphan, Signal::TERM);
            }
        }
    }

    fn reap(&mut self) -> io::Result<()> {
        let Some(mut child) = self.child.take() else { return Ok(()) };
        // A shell dies of SIGTERM at once, while its program may still save its state.
        if self.is_terminating || self.finds_substitutions(&child) {
            self.child = Some(child);
            self.sweep()?;
            // A traced leader cannot be reaped yet.
            std::thread::sleep(if self.child.is_some() { WAIT_PAUSE } else { Duration::ZERO });
            return Ok(());
        }
        child.await_last_words(None)?;
        // Kill the rest of the group. The unreaped leader keeps the group's ID valid.
        child.kill();
        let usage = wait_killing(child.pid)?;
        self.ended(child, &usage)
    }

    fn ended(&mut self, mut child: Child, usage: &Usage) -> io::Result<()> {
        self.is_terminating = false;
        self.substitutions = None;
        self.terminated_orphans.clear();
        self.has_more_stops = false;
        let is_stopped = !child.may_have_last_words.get();
        child.await_last_words(self.observer.as_mut())?;
        let left_no_processes = self.is_reaper && end_rest();
        let seen = self.observer.take().map(|observer| {
            let (seen, inspector) = observer.finish(is_stopped);
            self.inspector = Some(inspector);
            Box::new(seen)
        });
        let &Usage { exit_code, cpu_us, peak_memory_bytes } = usage;
        child.drain_pipes()?;
        let id = child.id;
        let stdout_error = child.stdout_error();
        self.answer(&Answer::Ended {
            id,
            exit_code,
            cpu_us,
            peak_memory_bytes,
            left_no_processes,
            stdout_error,
            stderr_error: child.pipes[1].error,
            is_cut_short: child.is_cut_short,
            seen,
        })
    }

    /// Says that a command has not begun, and must be sent again without a scope.
    fn refuse_to_observe(&mut self, id: u64, obstacle: String) -> io::Result<()> {
        self.answer(&Answer::Ended {
            id,
            exit_code: -libc::SIGKILL,
            cpu_us: 0,
            peak_memory_bytes: 0,
            left_no_processes: true,
            stdout_error: None,
            stderr_error: None,
            is_cut_short: false,
            seen: Some(Box::new(Seen { obstacle: Some(obstacle), ..Seen::default() })),
        })
    }

    fn spawn(
        &mut self,
        id: u64,
        mut command: Command,
        entrance: Option<&OwnedFd>,
        stdin: Option<&File>,
        report_start: bool,
    ) -> io::Result<()> {
        if self.child.is_some() {
            return Err(damaged());
        }
        if !self.is_closed {
            // Otherwise a process of the same user could trace the helper and forge its answers.
            // This must wait until the worker has recorded the helper's identity, because `/proc`
            // may hide untraceable processes. `exec` resets the flag for tasks.
            set_dumpable_behavior(DumpableBehavior::NotDumpable)?;
            self.is_closed = true;
        }
        if let Err((blame, reason)) = self.find_in_root(&mut command) {
            return self.answer(&Answer::NotStarted { id, reason, blame });
        }
        let program = Path::new(OsStr::from_bytes(&command.program));
        if command.scope.is_some() && !self.is_reaper {
            return self.refuse_to_observe(id, NO_TRACING.to_owned());
        }
        if command.scope.is_some() && needs_privileges(program) {
            return self.refuse_to_observe(id, format!("the setuid program {}", program.display()));
        }
        match start(id, &command, stdin.unwrap_or(&self.nothing), entrance) {
            Err(error) if command.scope.is_some() && error.raw_os_error() == Some(NO_OBSERVER) => {
                self.refuse_to_observe(id, NO_TRACING.to_owned())
            }
            Ok(child) => {
                if let Some(scope) = command.scope {
                    let inspector = self.inspector.take().unwrap_or_default();
                    self.observer = Observer::attach(child.pid, program, *scope, inspector).ok();
                    if self.observer.is_none() {
                        child.kill();
                        end_rest();
                        return self.refuse_to_observe(id, NO_TRACING.to_owned());
                    }
                }
                let pid = child.pid.as_raw_nonzero().get().unsigned_abs();
                self.child = Some(child);
                if report_start { self.answer(&Answer::Started { id, pid }) } else { Ok(()) }
            }
            Err(error) => {
                let blame = blame(&error);
                let mut reason = error.to_string();
                if error.kind() == io::ErrorKind::NotFound {
                    reason += if self.has_software {
                        ": the image or environment"
                    } else {
                        ": this worker"
                    };
                    reason +=
                        " has no such program, or not the interpreter that a script begins with";
                }
                if error.raw_os_error() == Some(libc::ENOEXEC) {
                    reason += ": it may be for another processor, or a script without #!";
                }
                if error.kind() == io::ErrorKind::PermissionDenied {
                    reason =
                        noexec(Path::new(OsStr::from_bytes(&command.program))).unwrap_or(reason);
                }
                self.answer(&Answer::NotStarted { id, reason, blame })
            }
        }
    }

    /// Looks the program up, if the worker has left that to the helper.
    fn find_in_root(&self, command: &mut Command) -> Result<(), (Blame, String)> {
        if let Some(Err(error)) = &self.entered {
            let needs =
                "it must be root with CAP_SYS_ADMIN, or its machine must allow user namespaces";
            let text = if self.has_software {
                format!("this worker cannot enter images ({error}): {needs}")
            } else {
                format!("this worker cannot give the task its paths: {error}")
            };
            return Err((Blame::Worker, text));
        }
        let path = command
            .environment
            .iter()
            .find(|it| it.0 == b"PATH")
            .map(|it| OsStr::from_bytes(&it.1));
        let Some(found) = look_up(&command.program, path) else {
            let name = OsStr::from_bytes(&command.program);
            if !self.has_software {
                let text =
                    format!("there is no program {name:?} in your PATH, or in that of this worker");
                return Err((Blame::Worker, text));
            }
            return Err((
                Blame::Task,
                format!(
                    "there is no program {name:?} in the PATH of the image or environment; if the \
                     image's ENTRYPOINT sets the PATH, put that script before the program"
                ),
            ));
        };
        command.program = found.into_os_string().into_encoded_bytes();
        Ok(())
    }

    fn answer(&mut self, answer: &Answer) -> io::Result<()> {
        let bytes = encode(answer).map_err(|_| damaged())?;
        self.stream.write_all(&bytes)
    }
}

/// Returns an explanation if `path` is on a file system that is mounted `noexec`.
pub(super) fn noexec(path: &Path) -> Option<String> {
    let is_noexec =
        |it: &&Path| statvfs(*it).is_ok_and(|it| it.f_flag.contains(StatVfsMountFlags::NOEXEC));
    let mount = path.ancestors().take_while(is_noexec).last()?;
    Some(format!("programs cannot be executed below {}: it is mounted noexec", mount.display()))
}

fn damaged() -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, "not a record of the worker")
}

/// Starts a process, in a cgroup if `entrance` is given.
fn start(
    id: u64,
    command: &Command,
    stdin: &File,
    entrance: Option<&OwnedFd>,
) -> io::Result<Child> {
    let named = command.stdin.as_ref().map(|it| File::open(OsStr::from_bytes(it))).transpose()?;
    rustix::process::umask(Mode::from_raw_mode(command.umask & 0o777));
    let mark = command.print_mark.as_deref();
    let pipe = |path| StreamPipe::to(path, mark, command.has_named_pipes);
    let pipes = [pipe(&command.stdout)?, pipe(&command.stderr)?];
    let [stdout, stderr] = pipes.each_ref().map(StreamPipe::writer);
    let streams = [named.as_ref().unwrap_or(stdin).as_fd(), stdout, stderr];
    let first = processes::ticks();
    let pid = launch(command, streams, entrance.map(AsFd::as_fd))?;
    let marked = || {
        // Overwrite the PID file of the previous task, which has the same length.
        let pid_file = OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(OsStr::from_bytes(&command.pid_file));
        pid_file?.write_all(processes::pid_file(pid, first).as_bytes())?;
        node::process::exit_of_child(pid)
    };
    let may_have_last_words = Cell::new(mark.is_none());
    marked()
        .map(|ending| Child { id, pid, ending, pipes, may_have_last_words, is_cut_short: false })
        .inspect_err(|_: &io::Error| {
            // A process that cannot be found or watched must not run.
            let _ = kill_process_group(pid, Signal::KILL);
            let _ = wait(pid);
        })
}

/// Returns the culprit of a failed start. A full disk or too many processes of other tasks are not
/// this task's fault.
fn blame(error: &io::Error) -> Blame {
    let wants = [
        libc::EAGAIN,
        libc::EMFILE,
        libc::ENFILE,
        libc::ENOSPC,
        libc::EDQUOT,
        libc::EROFS,
        libc::EIO,
        libc::ENOTCONN,
        libc::ETXTBSY,
    ];
    match error.raw_os_error() {
        Some(code) if wants.contains(&code) => Blame::Shortage,
        Some(libc::ENOMEM) => Blame::Memory,
        // Without a code, an argument has a NUL.
        Some(libc::E2BIG | libc::ENAMETOOLONG) | None => Blame::Task,
        Some(_) => Blame::Worker,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shortage_on_the_machine_is_not_the_commands_fault() {
        let folder = tempfile::tempdir().unwrap();
        let place = |name: &str| folder.path().join(name).into_os_string().into_encoded_bytes();
        let whole = Command {
            stdin: None,
            umask: 0o022,
            program: b"/bin/sleep".to_vec(),
            name: b"sleep".to_vec(),
            arguments: vec![b"1000".to_vec()],
            environment: Vec::new(),
            folder: place(""),
            stdout: place("stdout"),
            stderr: place("stderr"),
            print_mark: None,
            has_named_pipes: false,
            pid_file: place("process"),
            scope: None,
        };
        let nothing = File::open("/dev/null").unwrap();
        let refused = |command: &Command| match start(0, command, &nothing, None) {
            Ok(child) => panic!("{} runs", child.pid),
            Err(error) => blame(&error),
        };
        // On a full disk, files can still be created but not written to.
        let pid_file = b"/dev/full".to_vec();
        assert_eq!(refused(&Command { pid_file, ..whole.clone() }), Blame::Shortage);
        assert_eq!(
            refused(&Command { program: b"/absent".to_vec(), ..whole.clone() }),
            Blame::Worker
        );
        let arguments = vec![vec![b'x'; 1 << 20]];
        assert_eq!(refused(&Command { arguments, ..whole.clone() }), Blame::Task);
        let child = start(0, &whole, &nothing, None)
            .map_err(|error| error.to_string())
            .unwrap_or_else(|it| panic!("{it}"));
        child.kill();
        assert_eq!(wait(child.pid).unwrap().exit_code, -9);
    }
}
