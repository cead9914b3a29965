//! A helper process that aborts this process's FUSE connections if this process freezes.
//!
//! A process that waits for a request accepted by a stopped server cannot even be killed. Aborting
//! the connection releases it with an error. If the server resumes, it finds its mounts broken and
//! handles that like any other lost connection.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitCode, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;

use crate::mounting;

/// The first argument that starts a program as its own watchdog. The program must then call only
/// [`watchdog_main`].
pub const WATCHDOG: &str = "--mount-watchdog";

/// The interval between heartbeats.
const BEAT: Duration = Duration::from_secs(1);

/// The timeout of one watchdog poll, equal to the heartbeat interval.
const POLL_TIMEOUT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The number of polls without a heartbeat after which the process counts as frozen.
///
/// It is estimated to exceed both scheduling delays on a busy machine and the masters' worker
/// timeout. Counting polls instead of measuring time lets a suspended machine or session resume
/// unharmed.
const MISSED_HEARTBEATS: u32 = 10;

/// The delay before restarting a dead watchdog.
const PAUSE: Duration = Duration::from_secs(10);

/// A guard that keeps a watchdog running until it is dropped.
#[derive(Debug)]
pub struct Watchdog {
    /// Nothing is sent; dropping the sender stops the watchdog.
    _end: Sender<()>,
}

impl Watchdog {
    /// Watches the connections that are or will be mounted at `folders`, which must be absolute.
    /// Runs the current program again with [`WATCHDOG`].
    ///
    /// # Errors
    /// Fails if the thread cannot be spawned.
    pub fn start(folders: Vec<PathBuf>) -> io::Result<Watchdog> {
        let (end, ended) = channel();
        let thread = std::thread::Builder::new().name("mount-watchdog".to_owned());
        thread.spawn(move || {
            loop {
                match begin(&folders) {
                    Ok(child) => beat(child, &ended),
                    Err(error) => tracing::warn!(%error, "the mounts have no watchdog"),
                }
                if ended.recv_timeout(PAUSE) != Err(RecvTimeoutError::Timeout) {
                    return;
                }
            }
        })?;
        Ok(Watchdog { _end: end })
    }
}

fn begin(folders: &[PathBuf]) -> io::Result<Child> {
    Command::new("/proc/self/exe")
        .arg(WATCHDOG)
        .args(folders)
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .current_dir("/")
        // Use a separate group, so that signals to our process group do not stop the watchdog.
        .process_group(0)
        .spawn()
}

/// Sends heartbeats to a watchdog until it exits or the guard is dropped.
fn beat(mut child: Child, ended: &Receiver<()>) {
    if let Some(mut pipe) = child.stdin.take() {
        while ended.recv_timeout(BEAT) == Err(RecvTimeoutError::Timeout) {
            if pipe.write_all(&[0]).is_err() {
                break;
            }
        }
    }
    // The watchdog exits because its input is closed.
    if let Err(error) = child.wait() {
        tracing::debug!(%error, "the end of a watchdog is not known");
    }
}

/// Runs the watchdog, reading heartbeats from standard input until the watched process closes it.
pub fn watchdog_main() -> ExitCode {
    let folders: Vec<PathBuf> = std::env::args_os().skip(2).map(PathBuf::from).collect();
    let input = io::stdin();
    let mut unresponsive = 0;
    loop {
        let mut polled = [PollFd::new(&input, PollFlags::IN)];
        match poll(&mut polled, Some(&POLL_TIMEOUT)) {
            // An abort costs every task with inputs its attempt, so it needs a reader to release.
            // The first timeout may only be a late heartbeat, which is not worth the look.
            Ok(0)
                if unresponsive > 0 && !folders.iter().any(|at| mounting::may_have_readers(at)) => {
            }
            Ok(0) => {
                unresponsive += 1;
                if unresponsive == MISSED_HEARTBEATS {
                    folders.iter().for_each(|at| mounting::break_off(at));
                }
            }
            Ok(_) => match rustix::io::read(&input, &mut [0; 64]) {
                Ok(0) => return ExitCode::SUCCESS,
                Ok(_) => unresponsive = 0,
                Err(Errno::INTR) => {}
                Err(_) => return ExitCode::FAILURE,
            },
            Err(Errno::INTR) => {}
            Err(_) => return ExitCode::FAILURE,
        }
    }
}
