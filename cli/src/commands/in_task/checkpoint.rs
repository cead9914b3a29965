//! `remuda checkpoint`: lets a task save its files.

use terminal::failure::Failure;
use worker::checkpoint::{VARIABLE, When, request};

use crate::flags::Checkpoint;

pub(crate) fn run(flags: &Checkpoint) -> Result<(), Failure> {
    let Some(socket) = std::env::var_os(VARIABLE) else {
        return Err(Failure::usage("this is not a task of a job with --checkpoint")
            .hint("submit the job with an interval, such as --checkpoint 10m"));
    };
    if socket.is_empty() {
        return Ok(());
    }
    // A task that is being stopped keeps its grace period for as long as this process waits.
    // SAFETY: ignoring a signal runs no code.
    unsafe { libc::signal(libc::SIGTERM, libc::SIG_IGN) };
    request(socket.as_ref(), if flags.now { When::Now } else { When::IfDue }).map_err(|error| {
        Failure::failed(format!("cannot save a checkpoint: {error}")).hint("the last one stays")
    })
}
