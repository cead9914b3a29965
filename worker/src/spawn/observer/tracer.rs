//! Traces the processes of a task, and reads the paths that they name.

use std::ffi::{OsString, c_long};
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, FromRawFd, OwnedFd};
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use client::reads::Inspector;
use rustix::process::{Pid, Signal, WaitOptions, getegid, geteuid, kill_process, waitpid};

use super::filter::{ARCHITECTURE, Call, PathAt, call_with};
use super::log::Log;
use super::record::{Record, Seen};
use super::scope::{Access, Scope};

const OPTIONS: i32 = libc::PTRACE_O_TRACESECCOMP
    | libc::PTRACE_O_TRACECLONE
    | libc::PTRACE_O_TRACEFORK
    | libc::PTRACE_O_TRACEVFORK
    | libc::PTRACE_O_TRACEEXEC
    | libc::PTRACE_O_EXITKILL;

/// Linux has it since 5.3.
const GET_SYSCALL_INFO: c_long = 0x420e;

/// A read of a text ends at a multiple of this, so that it never reaches into a page that the text does not have.
const TEXT_PIECE: usize = 512;

const CLOSED_PROCESS: &str = "what a process has read that lets no other one look into it";
const NO_LOG: &str = "a log that cannot be written";
const RING: &str = "what a program has read through io_uring";

/// `struct ptrace_syscall_info` at a stop by seccomp.
#[derive(Default)]
#[repr(C)]
struct SyscallInfo {
    operation: u32,
    architecture: u32,
    instruction_pointer: u64,
    stack_pointer: u64,
    number: u64,
    arguments: [u64; 6],
    data: u64,
}

/// The tracer of one task. The helper passes on to it each stop that `wait4` reports.
pub(in crate::spawn) struct Observer {
    record: Record,
    /// It takes the uses in place of the record.
    log: Option<Log>,
    /// It is readable after a stop or an exit.
    signals: OwnedFd,
    /// What the task has tried that cannot work while it is traced.
    obstacle: Option<String>,
}

fn ptrace(request: impl Into<c_long>, pid: Pid, address: usize, data: usize) -> io::Result<()> {
    let pid = c_long::from(pid.as_raw_nonzero().get());
    // SAFETY: only `GET_SYSCALL_INFO` writes, and its caller passes room of the size that it names.
    let result = unsafe { libc::syscall(libc::SYS_ptrace, request.into(), pid, address, data) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

/// Blocks or unblocks SIGCHLD, and returns the set of that signal.
fn mask_child_signal(how: i32) -> libc::sigset_t {
    // SAFETY: all zeros is a valid set, and the calls use only this one.
    unsafe {
        let mut set = std::mem::zeroed();
        libc::sigaddset(&raw mut set, libc::SIGCHLD);
        libc::sigprocmask(how, &raw const set, std::ptr::null_mut());
        set
    }
}

/// Returns true for a program that would gain rights, which Linux denies to one that is traced by a mere user.
pub(in crate::spawn) fn needs_privileges(program: &Path) -> bool {
    if geteuid().is_root() || rustix::thread::no_new_privs() == Ok(true) {
        return false;
    }
    let Ok(file) = program.metadata() else { return false };
    let changes_user = file.mode() & libc::S_ISUID != 0 && file.uid() != geteuid().as_raw();
    let changes_group = file.mode() & libc::S_ISGID != 0 && file.gid() != getegid().as_raw();
    let has_capabilities =
        rustix::fs::getxattr(program, "security.capability", &mut [0_u8; 64]).is_ok();
    file.is_file() && (changes_user || changes_group || has_capabilities)
}

impl Observer {
    /// Takes over a process that has entered the filter, and is stopped at the start of `program`.
    ///
    /// It is traced anew by `PTRACE_SEIZE`, because only that lets SIGSTOP and SIGCONT work as usual.
    pub(in crate::spawn) fn attach(
        pid: Pid,
        program: &Path,
        scope: Scope,
        inspector: Inspector,
    ) -> io::Result<Observer> {
        let await_stop = || rustix::io::retry_on_intr(|| waitpid(Some(pid), WaitOptions::UNTRACED));
        await_stop()?;
        // An older kernel does not know this request.
        ptrace(GET_SYSCALL_INFO, pid, 0, 0)?;
        ptrace(libc::PTRACE_DETACH, pid, 0, libc::SIGSTOP as usize)?;
        await_stop()?;
        ptrace(libc::PTRACE_SEIZE, pid, 0, OPTIONS as usize)?;
        let set = mask_child_signal(libc::SIG_BLOCK);
        // SAFETY: the set outlives the call.
        let signals =
            unsafe { libc::signalfd(-1, &raw const set, libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) };
        if signals < 0 {
            let error = io::Error::last_os_error();
            mask_child_signal(libc::SIG_UNBLOCK);
            return Err(error);
        }
        // SAFETY: the descriptor is new, and has no other owner.
        let signals = unsafe { OwnedFd::from_raw_fd(signals) };
        let log = if scope.has_log { Some(Log::new(scope.clone())) } else { None };
        let mut observer =
            Observer { record: Record::new(scope, inspector), log, signals, obstacle: None };
        observer.add(
            pid,
            &resolved(pid, None, program.to_owned()).unwrap_or_default(),
            Access::Read,
        );
        observer.add_program(pid);
        _ = kill_process(pid, Signal::CONT);
        // A stop may have come before the signal was blocked.
        _ = kill_process(rustix::process::getpid(), Signal::CHILD);
        Ok(observer)
    }

    pub(in crate::spawn) fn signals(&self) -> BorrowedFd<'_> {
        self.signals.as_fd()
    }

    /// Makes [`Observer::signals`] unreadable. The caller must then take all stops that there are.
    pub(in crate::spawn) fn clear_signals(&self) {
        _ = rustix::io::read(&self.signals, &mut [0; size_of::<libc::signalfd_siginfo>()]);
    }

    /// Returns true if the task must be killed, and run without an observer.
    pub(in crate::spawn) fn has_obstacle(&self) -> bool {
        self.obstacle.is_some()
    }

    /// Lets a stopped process go on. It may have been killed meanwhile.
    pub(in crate::spawn) fn on_stop(&mut self, pid: Pid, status: i32) {
        let signal = libc::WSTOPSIG(status);
        let is_job_control =
            [libc::SIGSTOP, libc::SIGTSTP, libc::SIGTTIN, libc::SIGTTOU].contains(&signal);
        let (request, passed_signal) = match status >> 16 {
            0 => (libc::PTRACE_CONT, signal),
            libc::PTRACE_EVENT_STOP if is_job_control => (libc::PTRACE_LISTEN, 0),
            libc::PTRACE_EVENT_SECCOMP => {
                self.on_call(pid);
                (libc::PTRACE_CONT, 0)
            }
            libc::PTRACE_EVENT_EXEC => {
                self.add_program(pid);
                (libc::PTRACE_CONT, 0)
            }
            _ => (libc::PTRACE_CONT, 0),
        };
        if self.obstacle.is_some() {
            _ = kill_process(pid, Signal::KILL);
        } else {
            _ = ptrace(request, pid, 0, passed_signal as usize);
        }
    }

    fn add(&mut self, pid: Pid, path: &Path, access: Access) {
        match &mut self.log {
            None => self.record.add(path, access),
            Some(log) => {
                if log.add(pid, path, access).is_err() {
                    self.obstacle = Some(NO_LOG.to_owned());
                }
            }
        }
    }

    fn add_gap(&mut self, words: &str) {
        match &mut self.log {
            None => self.record.add_gap(words),
            Some(log) => {
                if log.add_gap(words).is_err() {
                    self.obstacle = Some(NO_LOG.to_owned());
                }
            }
        }
    }

    /// The kernel opens the interpreter of a script by itself.
    fn add_program(&mut self, pid: Pid) {
        if let Ok(program) = fs::read_link(format!("/proc/{pid}/exe")) {
            self.add(pid, &program, Access::Read);
        }
        // That is the word after `#!`, with the links that lead to the program.
        let words = fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        let first = PathBuf::from(OsString::from_vec(
            words.into_iter().take_while(|byte| *byte != 0).collect(),
        ));
        if first.is_absolute() {
            self.add(pid, &first, Access::Read);
        }
    }

    fn on_call(&mut self, pid: Pid) {
        let mut info = SyscallInfo::default();
        if ptrace(
            GET_SYSCALL_INFO,
            pid,
            size_of::<SyscallInfo>(),
            (&raw mut info).expose_provenance(),
        )
        .is_err()
        {
            return;
        }
        if info.architecture != ARCHITECTURE {
            self.obstacle = Some("a program for another processor".to_owned());
            return;
        }
        let Some(call) = call_with(info.number) else { return };
        if self
            .add_call(pid, call, &info.arguments)
            .is_err_and(|it| it.kind() == io::ErrorKind::PermissionDenied)
        {
            self.add_gap(CLOSED_PROCESS);
        }
    }

    /// An error other than a denial is one that the call gets too.
    fn add_call(&mut self, pid: Pid, call: Call, arguments: &[u64; 6]) -> io::Result<()> {
        let path = |at: PathAt| {
            resolved(
                pid,
                at.folder.map(|folder| arguments[folder] as i32),
                text_at(pid, arguments[at.text])?,
            )
        };
        match call {
            Call::Open(at) => self.add(pid, &path(at)?, access_of(arguments[at.text + 1] as i32)),
            Call::OpenWithStruct(at) => {
                let mut flags = [0; 4];
                read_memory(pid, arguments[at.text + 1] as usize, &mut flags)?;
                self.add(pid, &path(at)?, access_of(i32::from_le_bytes(flags)));
            }
            Call::Look(at) => self.add(pid, &path(at)?, Access::Look),
            Call::Execute(at) => {
                let program = path(at)?;
                if needs_privileges(&program) {
                    self.obstacle = Some(format!("the setuid program {}", program.display()));
                }
                self.add(pid, &program, Access::Read);
            }
            Call::List => self.add(pid, &folder_of(pid, Some(arguments[0] as i32))?, Access::List),
            Call::Make(at) => self.add(pid, &path(at)?, Access::Make),
            Call::Change(at) => self.add(pid, &path(at)?, Access::Change),
            Call::Name { from, to, keeps_first } => {
                let from = path(from)?;
                self.add(pid, &from, Access::TakeWhole);
                if !keeps_first {
                    self.add(pid, &from, Access::Change);
                }
                self.add(pid, &path(to)?, Access::Make);
                self.record.forget_targets();
            }
            Call::MakeLink(at) => {
                let link = path(at)?;
                self.add(pid, &link, Access::Make);
                self.add(
                    pid,
                    &link.with_file_name("").join(text_at(pid, arguments[0])?),
                    Access::TakeWhole,
                );
                self.record.forget_targets();
            }
            Call::Trace => self.obstacle = Some("a debugger or sanitizer".to_owned()),
            Call::BeginRing => self.add_gap(RING),
        }
        Ok(())
    }

    /// Ends the observation. The contents of files are read only if the task may have succeeded.
    pub(in crate::spawn) fn finish(self, is_stopped: bool) -> (Seen, Inspector) {
        // The next program must not inherit the mask.
        mask_child_signal(libc::SIG_UNBLOCK);
        let (seen, inspector) = self.record.finish(!is_stopped && self.obstacle.is_none());
        (Seen { obstacle: self.obstacle, ..seen }, inspector)
    }
}

fn access_of(flags: i32) -> Access {
    let may_make = flags & libc::O_CREAT != 0;
    match flags & libc::O_ACCMODE {
        _ if flags & libc::O_TMPFILE == libc::O_TMPFILE => Access::Read,
        libc::O_WRONLY if may_make => Access::Write,
        // SQLite opens a database so, even if it only reads.
        _ if may_make => Access::Make,
        libc::O_RDONLY => Access::Read,
        _ => Access::Update,
    }
}

fn read_memory(pid: Pid, address: usize, buffer: &mut [u8]) -> io::Result<()> {
    let own = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: buffer.len() };
    let other =
        libc::iovec { iov_base: std::ptr::without_provenance_mut(address), iov_len: buffer.len() };
    // SAFETY: the call writes only into the buffer, whose length it has.
    let count = unsafe {
        libc::process_vm_readv(
            pid.as_raw_nonzero().get(),
            &raw const own,
            1,
            &raw const other,
            1,
            0,
        )
    };
    if count < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}

fn text_at(pid: Pid, address: u64) -> io::Result<PathBuf> {
    let mut text = Vec::new();
    while text.len() < libc::PATH_MAX as usize {
        let next = (address as usize).wrapping_add(text.len());
        let mut piece = [0; TEXT_PIECE];
        let piece = &mut piece[next % TEXT_PIECE..];
        read_memory(pid, next, piece)?;
        if let Some(end) = memchr::memchr(0, piece) {
            text.extend(&piece[..end]);
            return Ok(OsString::from_vec(text).into());
        }
        text.extend(&*piece);
    }
    Err(io::ErrorKind::InvalidFilename.into())
}

fn folder_of(pid: Pid, descriptor: Option<i32>) -> io::Result<PathBuf> {
    match descriptor {
        None | Some(libc::AT_FDCWD) => fs::read_link(format!("/proc/{pid}/cwd")),
        Some(descriptor) => fs::read_link(format!("/proc/{pid}/fd/{descriptor}")),
    }
}

/// Returns the absolute form of a path that a process names.
fn resolved(pid: Pid, folder: Option<i32>, path: PathBuf) -> io::Result<PathBuf> {
    if let Ok(inside) = path.strip_prefix("/proc/self/cwd") {
        return Ok(folder_of(pid, None)?.join(inside));
    }
    if path.is_absolute() { Ok(path) } else { Ok(folder_of(pid, folder)?.join(path)) }
}
