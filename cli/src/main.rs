//! The `remuda` program: the daemons of all tiers, local clusters, and the client commands.
//!
//! This file only turns arguments into an exit code. See `flags` for the command line and
//! `commands` for the implementations.

mod allocator;
mod commands;
mod flags;
#[cfg(test)]
mod json_page;
mod keyboard;

use std::process::ExitCode;

fn main() -> ExitCode {
    let first = std::env::args_os().nth(1);
    match first.as_ref().and_then(|first| first.to_str()) {
        Some(worker::spawn::ENTRY) => return worker::spawn::helper_main(),
        Some(worker::spawn::FOREGROUND_ENTRY) => return worker::spawn::foreground_main(),
        Some(::mount::WATCHDOG) => return ::mount::watchdog_main(),
        Some(proto::description::TRANSFER_ENTRY) => return transfer::task_main(),
        _ => {}
    }
    allocator::keep_block_buffers();
    match commands::run(flags::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
