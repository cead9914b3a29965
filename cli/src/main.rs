//! The program `remuda`: every tier as a daemon, local clusters, and the commands of a client.
//!
//! Responsible for nothing but the way from arguments to exit code. What flags there are stands in
//! `flags`, what each command does in `commands`.

mod bench;
mod commands;
mod dev;
mod failure;
mod flags;
mod identity;
mod output;
mod quantity;

use std::process::ExitCode;

fn main() -> ExitCode {
    let first = std::env::args_os().nth(1);
    match first.as_ref().and_then(|first| first.to_str()) {
        Some(worker::spawn::ENTRY) => return worker::spawn::helper_main(),
        Some(::mount::WATCHDOG) => return ::mount::watchdog_main(),
        _ => {}
    }
    match commands::run(flags::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
