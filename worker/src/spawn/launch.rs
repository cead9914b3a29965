//! Starts a program as `vfork` does: the new process borrows the helper's memory until `exec`.
//!
//! `posix_spawn` also resets every signal, with two system calls each, and cannot enter a cgroup. The
//! helper knows its signals, and has only one thread.

use std::collections::BTreeMap;
use std::ffi::{CString, c_char, c_int, c_void};
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::time::Duration;

use proto::limits::ARGUMENT_BYTES;
use rustix::process::{Pid, WaitOptions, waitpid};

use super::observer::{Filter, UNSEEN_EXEC};
use super::wire::Command;

/// The number of retries for an executable that is busy (estimated: that state lasts microseconds).
const BUSY_TRIES: usize = 5;

const BUSY_PAUSE: Duration = Duration::from_millis(5);

/// `execve` has no such error.
pub(super) const NO_OBSERVER: i32 = libc::ENOSYS;

/// The stack of the new process, in words of 16 bytes.
const STACK_WORDS: usize = 2_048;

/// All that the new process reads. It must not allocate.
struct Launch<'a> {
    program: &'a CString,
    folder: &'a CString,
    arguments: Vec<*const c_char>,
    environment: Vec<*const c_char>,
    streams: [BorrowedFd<'a>; 3],
    entrance: Option<BorrowedFd<'a>>,
    filter: Option<Filter>,
    /// The number of the error that kept the program from starting.
    error: Option<i32>,
}

/// Starts a command as the leader of a new process group. It enters a cgroup through `entrance`. With a
/// scope, it stops at its start for an observer; if this machine allows none, the error is [`NO_OBSERVER`].
///
/// A program that was just written is busy while a forked child of its writer still has the
/// descriptor, which lasts until that child calls `exec`. So a busy program is tried again.
pub(super) fn launch(
    command: &Command,
    streams: [BorrowedFd<'_>; 3],
    entrance: Option<BorrowedFd<'_>>,
) -> io::Result<Pid> {
    let arguments = texts([&command.name].into_iter().chain(&command.arguments).cloned())?;
    // The last value of a name counts.
    let variables: BTreeMap<_, _> = command.environment.iter().map(|it| (&it.0, &it.1)).collect();
    let variables = texts(variables.iter().map(|(name, value)| [&name[..], value].join(&b'=')))?;
    let mut launch = Launch {
        program: &CString::new(command.program.clone())?,
        folder: &CString::new(command.folder.clone())?,
        arguments: pointers(&arguments),
        environment: pointers(&variables),
        streams,
        entrance,
        filter: command.scope.is_some().then(Filter::new),
        error: None,
    };
    for _ in 0..BUSY_TRIES {
        match launch.run() {
            Err(error) if error.kind() == io::ErrorKind::ExecutableFileBusy => {
                std::thread::sleep(BUSY_PAUSE);
            }
            // Linux gives the same error if it finds no memory for short arguments.
            Err(error)
                if error.kind() == io::ErrorKind::ArgumentListTooLong
                    && bytes_of(&arguments) + bytes_of(&variables) < ARGUMENT_BYTES =>
            {
                return Err(io::Error::from_raw_os_error(libc::ENOMEM));
            }
            started => return started,
        }
    }
    launch.run()
}

fn texts(all: impl Iterator<Item = Vec<u8>>) -> io::Result<Vec<CString>> {
    Ok(all.map(CString::new).collect::<Result<_, _>>()?)
}

/// Returns the room that texts and their pointers take in a new process.
fn bytes_of(texts: &[CString]) -> usize {
    texts.iter().map(|it| it.as_bytes_with_nul().len() + size_of::<usize>()).sum()
}

fn pointers(texts: &[CString]) -> Vec<*const c_char> {
    texts.iter().map(|it| it.as_ptr()).chain([std::ptr::null()]).collect()
}

impl Launch<'_> {
    fn run(&mut self) -> io::Result<Pid> {
        let mut stack = [const { MaybeUninit::<u128>::uninit() }; STACK_WORDS];
        let top = stack.as_mut_ptr_range().end;
        let this = std::ptr::from_mut(self);
        let flags = libc::CLONE_VM | libc::CLONE_VFORK | libc::SIGCHLD;
        // SAFETY: this thread sleeps until the new process has called `exec` or has ended. So long,
        // that process alone uses the stack and `self`.
        let pid = unsafe { libc::clone(become_program, top.cast(), flags, this.cast()) };
        let pid = Pid::from_raw(pid.max(0)).ok_or_else(io::Error::last_os_error)?;
        let Some(error) = self.error.take() else { return Ok(pid) };
        rustix::io::retry_on_intr(|| waitpid(Some(pid), WaitOptions::empty()))?;
        Err(io::Error::from_raw_os_error(error))
    }
}

/// Runs in the new process. Returns only if the program cannot be started.
extern "C" fn become_program(launch: *mut c_void) -> c_int {
    // SAFETY: `Launch::run` passes its `self`, and does not use it meanwhile.
    let launch = unsafe { &mut *launch.cast::<Launch<'_>>() };
    if let Some(entrance) = launch.entrance {
        // If this fails, the cgroup stays empty. The worker notices and measures the memory instead.
        let _ = rustix::io::write(entrance, b"0");
    }
    // SAFETY: these are bare system calls. Their texts and lists end in a null, and outlive them.
    unsafe {
        // Rust ignores SIGPIPE. `exec` resets handlers, but not ignored signals.
        libc::signal(libc::SIGPIPE, libc::SIG_DFL);
        let is_ready = libc::setpgid(0, 0) == 0
            && launch.streams.iter().zip(0..).all(|(it, to)| libc::dup2(it.as_raw_fd(), to) >= 0)
            && libc::chdir(launch.folder.as_ptr()) == 0;
        if is_ready && launch.filter.as_ref().is_some_and(|filter| filter.enter().is_err()) {
            launch.error = Some(NO_OBSERVER);
            return 127;
        }
        if is_ready {
            let arguments = launch.arguments.as_ptr();
            let environment = launch.environment.as_ptr();
            libc::syscall(
                libc::SYS_execve,
                launch.program.as_ptr(),
                arguments,
                environment,
                UNSEEN_EXEC,
            );
        }
    }
    launch.error = io::Error::last_os_error().raw_os_error();
    127
}
