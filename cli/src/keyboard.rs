//! Prepares the terminal for reading single keys.

use std::io;

use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;

/// Enters raw mode. The process ends with `exit_code` when its terminal is gone, because crossterm
/// would read from it for ever, at full speed.
pub(crate) fn enter_raw_mode(exit_code: i32) -> io::Result<()> {
    crossterm::terminal::enable_raw_mode()?;
    std::thread::spawn(move || {
        // A hang-up is reported without being asked for.
        while poll(&mut [PollFd::new(&io::stdin(), PollFlags::empty())], None) == Err(Errno::INTR) {
        }
        std::process::exit(exit_code);
    });
    Ok(())
}
