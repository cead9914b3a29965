//! Manages one interpreter process: starts it, exchanges messages with it, enforces its limits and
//! stops it.

use std::fs::{self, Permissions};
use std::io::{self, ErrorKind, Read};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use mount::{FailedReads, TaskReads};
use node::process::ProcessHandle;
use proto::ids::TaskIndex;
use proto::status::Cause;
use proto::time::{Duration, Instant};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::net::{SendFlags, send};
use rustix::process::{Pid, Signal};

use super::environment::Environment;
use super::state::{Folder, Interpreter, ProvidedFile};
use super::wire::{self, Garbled, Report};
use crate::cgroup::Cgroup;
use crate::gpus::keep_one_variable;
use crate::runtime::cancel::Cancel;
use crate::runtime::context::RuntimeContext;
use crate::runtime::error::RunError;
use crate::runtime::folders::disk_watch::DiskWatch;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::folders::stable_paths::StablePaths;
use crate::runtime::process::invocation::{command_in, shared_environment};
use crate::runtime::process::memory::{Excess, Memory};
use crate::runtime::process::supervision::{SAMPLE, timespec};
use crate::spawn::{Answer, ReportStart};

const AGENT: &str = include_str!("agent.py");

/// The timeout for starting an interpreter. Imports also get this long on top of a call's time
/// limit.
pub(super) const START: Duration = Duration::from_secs(120);

/// The time between SIGTERM, which prints the stack, and SIGKILL.
const GRACE: Duration = Duration::from_secs(1);

/// The maximum number of bytes read from the socket before they are handled.
const READ_BYTES: u64 = 1 << 20;

impl Interpreter {
    /// Starts the first candidate of the environment that has the right version.
    pub(super) fn start(
        context: &RuntimeContext,
        environment: &Environment,
        cancel: &Cancel,
        wake: &OwnedFd,
    ) -> Result<Interpreter, RunError> {
        let mut tried = Vec::new();
        for program in environment.candidates(context.programs.as_deref()) {
            let mut interpreter = Interpreter::spawn(context, environment, &program, cancel)?;
            match interpreter.await_start(context, cancel, wake) {
                Ok(()) => return Ok(interpreter),
                Err(_) if interpreter.obstacle.is_some() => {
                    let mut unobserved = environment.clone();
                    unobserved.scope = None;
                    let mut interpreter = Interpreter::start(context, &unobserved, cancel, wake)?;
                    // So the next call finds it, and does not try again.
                    interpreter.environment = environment.clone();
                    return Ok(interpreter);
                }
                Err(RunError::Task(Cause::NotStarted, reason) | RunError::Unfit(reason)) => {
                    tried.push(format!("{}: {reason}", program.display()));
                }
                Err(other) => return Err(other),
            }
        }
        Err(RunError::Unfit(environment.refusal(&tried, context.programs.as_deref())))
    }

    fn spawn(
        context: &RuntimeContext,
        environment: &Environment,
        program: &Path,
        cancel: &Cancel,
    ) -> Result<Interpreter, RunError> {
        let RuntimeContext { spawner, inputs, interpreters, .. } = context;
        let software = environment
            .software
            .as_ref()
            .map(|wish| context.provide(wish, &mut Default::default(), cancel))
            .transpose()?;
        let path = spawner.folder().join(format!("interpreter-{}", interpreters.next_number()));
        let agent = path.join("agent.py");
        let mut made = TaskFolder::make_at(spawner, path)?;
        made.secrets = environment.secrets.clone();
        let allowed = environment.has_checkpoints.then(|| made.allow_checkpoints());
        let mut variables = shared_environment(&made, context, software.as_ref());
        variables.extend(environment.variables());
        keep_one_variable(&mut variables, &environment.devices);
        let mut command = command_in(&made, program.to_owned(), variables);
        command.scope.clone_from(&environment.scope);
        let stable_paths = StablePaths::of_call(&made);
        let mark = made.add_file("printed");
        let folder = Folder(Some(made));
        allowed.transpose()?;
        command.print_mark = Some(mark?.into_os_string().into_vec());
        fs::write(&agent, AGENT)?;
        fs::set_permissions(&agent, Permissions::from_mode(0o644))?;
        let mut arguments: Vec<PathBuf> = vec![
            agent.clone(),
            environment.version.clone().into(),
            environment.memory_bytes.to_string().into(),
        ];
        let mut code = Vec::new();
        for tree in &environment.code {
            let (prepared, path) = inputs.show_software(*tree, cancel)?;
            code.push(ProvidedFile::new(*tree, path.clone(), prepared));
            arguments.push(path);
        }
        command.arguments =
            arguments.into_iter().map(|word| word.into_os_string().into_vec()).collect();
        let (socket, theirs) = UnixStream::pair()?;
        socket.set_nonblocking(true)?;
        let cgroup = spawner.cgroup(environment.memory_bytes);
        let entrance = cgroup.as_ref().map(Cgroup::entrance);
        // Each interpreter gets a new helper, which sees the mounts of its code.
        let enclosed = software.as_ref().map(|software| {
            software.enclose(&mut command, &environment.variables(), spawner, &agent)
        });
        let spawner = enclosed.as_ref().unwrap_or(spawner);
        let with_paths = stable_paths.map(|paths| paths.enclose(&mut command, spawner));
        let spawner = with_paths.as_ref().unwrap_or(spawner);
        let running =
            spawner.spawn_with(command, entrance, Some(theirs.as_fd()), ReportStart::Yes)?;
        Ok(Interpreter {
            reads: TaskReads::of(running.helper_pid()),
            running,
            cgroup,
            folder,
            socket,
            incoming: Vec::new(),
            handled: 0,
            outgoing: wire::hidden(environment.secrets.hidden()),
            is_open: true,
            is_used: false,
            process: None,
            exit_code: None,
            obstacle: None,
            sampled_bytes: 0,
            owed_us: 0,
            has_lost_stdout: false,
            sample_due: context.clock.now() + SAMPLE,
            code,
            software,
            environment: environment.clone(),
            loaded: None,
            files: Vec::new(),
        })
    }

    fn await_start(
        &mut self,
        context: &RuntimeContext,
        cancel: &Cancel,
        wake: &OwnedFd,
    ) -> Result<(), RunError> {
        let until = context.clock.now() + START;
        loop {
            self.receive();
            if self.next_report() == Ok(Some(Report::Started)) {
                return Ok(());
            }
            let now = context.clock.now();
            if cancel.is_cancelled() {
                return Err(RunError::Cancelled);
            }
            if let Some(cause) = self.exceeded_limit(now, self.exit_code.is_some())? {
                return Err(RunError::Task(cause, self.explain_limit(cause)));
            }
            if self.exit_code.is_some() || now >= until {
                context.inputs.remount_if_broken();
                if self.failed_reads().spoil(false) {
                    let error = io::Error::other("the job's code could not be read");
                    return Err(RunError::Machine(Cause::InputFailed, error));
                }
                return Err(RunError::Task(Cause::NotStarted, self.last_error_line()));
            }
            self.wait(SAMPLE, wake)?;
        }
    }

    fn last_error_line(&mut self) -> String {
        let mut printed = Vec::new();
        let file = fs::File::open(self.folder().stderr());
        // An unreadable file counts as empty.
        let _ = file.and_then(|file| file.take(16 << 10).read_to_end(&mut printed));
        self.environment.secrets.mask(&mut printed);
        let printed = String::from_utf8_lossy(&printed);
        let last = printed.lines().rfind(|line| !line.trim().is_empty());
        last.unwrap_or("it does not answer as a Python interpreter").to_owned()
    }

    pub(super) fn folder(&mut self) -> &mut TaskFolder {
        self.folder.0.as_mut().expect("the folder is taken only when it is dropped")
    }

    /// Returns the exit code once the helper has reported it. All of the agent's messages are then
    /// in the socket.
    pub(super) fn exit_code(&self) -> Option<i32> {
        self.exit_code
    }

    /// Returns true if an idle interpreter can take calls.
    pub(super) fn is_usable(&mut self, wake: &OwnedFd) -> bool {
        let is_alive = self.wait(Duration::ZERO, wake).is_ok() && self.exit_code.is_none();
        self.receive();
        is_alive && self.is_open && !self.failed_reads().spoil(true) && !self.is_disturbed()
    }

    /// Returns the data files that the job's function and the current calls have asked for.
    fn data_files(&self) -> impl Iterator<Item = &ProvidedFile> {
        self.loaded.iter().flat_map(|loaded| &loaded.files).chain(&self.files)
    }

    /// Returns true if it has a copy of a file that no other interpreter can get.
    pub(super) fn holds_own_copy(&self) -> bool {
        self.data_files().any(|file| file.prepared.is_own_copy() || file.prepared.has_changed())
    }

    /// If a file is changed that calls of the batch share, returns the last call that has found it unchanged.
    pub(super) fn last_sound_call(&self) -> Option<TaskIndex> {
        let changed = |file: &ProvidedFile| match file.shared_since {
            Some(since) if file.prepared.has_changed() => Some(since),
            _ => None,
        };
        self.files.iter().filter_map(changed).min()
    }

    /// Returns true if a call may have seen a change that another interpreter has made to its files.
    pub(super) fn is_disturbed(&self) -> bool {
        self.data_files().any(|file| file.prepared.is_disturbed())
    }

    /// Returns the failed reads of this interpreter's files.
    pub(super) fn failed_reads(&self) -> FailedReads {
        let all = self.code.iter().chain(self.data_files());
        let of_files = all.map(|shown| shown.prepared.failed_reads() - shown.failed_before);
        of_files
            .chain(self.software.as_ref().map(|software| software.failed_reads()))
            .chain([self.reads.failed()])
            .sum()
    }

    /// Sends as much of a message as the socket accepts; [`Interpreter::wait`] sends the rest.
    pub(super) fn send(&mut self, message: &[u8]) {
        self.outgoing.extend_from_slice(message);
        if !self.outgoing.is_empty()
            && let Ok(sent) = send(&self.socket, &self.outgoing, SendFlags::NOSIGNAL)
        {
            self.outgoing.drain(..sent);
        }
    }

    /// Reads from the socket. Returns true if that drained it.
    pub(super) fn receive(&mut self) -> bool {
        self.incoming.drain(..std::mem::take(&mut self.handled));
        match (&self.socket).take(READ_BYTES).read_to_end(&mut self.incoming) {
            Ok(count) if count as u64 == READ_BYTES => return false,
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Ok(_) | Err(_) => self.is_open = false,
        }
        true
    }

    pub(super) fn next_report(&mut self) -> Result<Option<Report>, Garbled> {
        let read = wire::read(&self.incoming[self.handled..])?;
        Ok(read.map(|(report, length)| {
            self.handled += length;
            report
        }))
    }

    /// Waits for the agent, the helper or `wake`.
    pub(super) fn wait(&mut self, timeout: Duration, wake: &OwnedFd) -> Result<(), RunError> {
        let events =
            if self.outgoing.is_empty() { PollFlags::IN } else { PollFlags::IN | PollFlags::OUT };
        let mut polled = [
            PollFd::from_borrowed_fd(self.running.descriptor(), PollFlags::IN),
            PollFd::new(wake, PollFlags::IN),
            PollFd::new(&self.socket, events),
        ];
        let count = if self.is_open { 3 } else { 2 };
        // If a signal interrupts the wait, the caller waits again.
        let _ = poll(&mut polled[..count], Some(&timespec(timeout)));
        let [has_answer, is_woken, _] = polled.map(|polled| !polled.revents().is_empty());
        if is_woken {
            // Reset the eventfd, which may be reset already.
            let _ = rustix::io::read(wake, &mut [0; 8]);
        }
        self.send(&[]);
        while has_answer
            && self.exit_code.is_none()
            && let Some(answer) = self.running.wait(timespec(Duration::ZERO), wake.as_fd())?
        {
            match answer {
                Answer::Started { pid, .. } => {
                    let open = |pid| ProcessHandle::open(pid).ok();
                    self.process = Pid::from_raw(pid.cast_signed()).and_then(open);
                }
                Answer::NotStarted { reason, blame, .. } => {
                    return Err(RunError::of_start(blame, reason));
                }
                Answer::Ended { exit_code, stdout_error, seen, .. } => {
                    self.obstacle = seen.and_then(|seen| seen.obstacle);
                    (self.exit_code, self.has_lost_stdout) =
                        (Some(exit_code), stdout_error.is_some());
                }
            }
        }
        Ok(())
    }

    /// Returns the limit of memory, processes or disk that the interpreter exceeded, if any.
    ///
    /// Checks once per [`SAMPLE`], or immediately if `is_urgent`. Each check also trims a long
    /// standard error.
    pub(super) fn exceeded_limit(
        &mut self,
        now: Instant,
        is_urgent: bool,
    ) -> Result<Option<Cause>, RunError> {
        if now < self.sample_due && !is_urgent {
            return Ok(None);
        }
        self.sample_due = now + SAMPLE;
        self.folder().thin_stderr()?;
        if self.has_lost_stdout || crate::disk_space::is_outgrown_by(&self.folder().stdout()) {
            return Ok(Some(Cause::DiskFull));
        }
        if !self.running.resume_helper() {
            self.running.kill_helper();
            return Err(RunError::HelperDied);
        }
        let mut memory = Memory::new(self.environment.memory_bytes, self.cgroup.as_ref());
        memory.owed_us = self.owed_us;
        let mut hit_process_limit = false;
        let mut check_processes = || {
            hit_process_limit |= self.running.hit_process_limit()
                || self.cgroup.as_ref().is_some_and(Cgroup::hit_process_limit);
            hit_process_limit
        };
        let is_measured = self.environment.memory_bytes != 0 || !is_urgent;
        memory.look(is_measured.then(|| self.running.helper_pid()), &mut check_processes);
        check_processes();
        (self.sampled_bytes, self.owed_us) = (memory.peak_bytes, memory.owed_us);
        Ok(match memory.excess {
            Excess::None => hit_process_limit.then_some(Cause::ProcessLimit),
            Excess::Measured | Excess::Enforced => Some(Cause::MemoryLimit),
        })
    }

    /// Returns the message for the user whose call exceeded a limit.
    pub(super) fn explain_limit(&self, cause: Cause) -> String {
        match cause {
            Cause::MemoryLimit => format!(
                "the call needed more than its {} MiB of memory; the interpreter and its modules \
                 count too. Raise options(mem=...)",
                self.environment.memory_bytes >> 20
            ),
            Cause::DiskFull => "the call printed more than its worker's disk holds".into(),
            Cause::TimeLimit => "the call reached its time limit. Raise options(time_limit=...)".into(),
            _ => "the call started more processes and threads than its worker allows (task_processes)".into(),
        }
    }

    /// Kills the process and waits for its exit. If `prints_stack`, sends SIGTERM first.
    pub(super) fn end(
        &mut self,
        context: &RuntimeContext,
        prints_stack: bool,
        wake: &OwnedFd,
    ) -> Result<(), RunError> {
        self.is_open = false;
        if prints_stack && let Some(process) = self.process.as_ref() {
            // The process may have exited already.
            let _ = process.signal(Signal::TERM);
            self.await_exit(context, GRACE, wake)?;
        }
        if self.exit_code.is_none() {
            self.running.kill();
            self.cgroup.iter().for_each(Cgroup::kill);
        }
        self.await_exit(context, context.spawner.timeout(), wake)?;
        if self.exit_code.is_none() {
            self.running.kill_helper();
            return Err(RunError::HelperDied);
        }
        Ok(())
    }

    /// Returns true if the interpreter has kept its limits, and none of its reads and writes has failed.
    pub(super) fn is_sound(&mut self, context: &RuntimeContext, disk: &mut DiskWatch) -> bool {
        context.inputs.remount_if_broken();
        matches!(self.exceeded_limit(context.clock.now(), true), Ok(None))
            && !self.failed_reads().spoil(true)
            && disk.allows_save(self.folder())
    }

    fn await_exit(
        &mut self,
        context: &RuntimeContext,
        timeout: Duration,
        wake: &OwnedFd,
    ) -> Result<(), RunError> {
        let until = context.clock.now() + timeout;
        while self.exit_code.is_none() && context.clock.now() < until {
            self.wait(SAMPLE, wake)?;
        }
        Ok(())
    }
}
