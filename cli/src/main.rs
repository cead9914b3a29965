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
mod signals;

use std::process::ExitCode;

fn main() -> ExitCode {
    let first = std::env::args_os().nth(1);
    let entry = first.as_ref().and_then(|first| first.to_str());
    match entry {
        Some(worker::spawn::ENTRY) => return worker::spawn::helper_main(),
        Some(worker::spawn::FOREGROUND_ENTRY) => return worker::spawn::foreground_main(),
        Some(::mount::WATCHDOG) => return ::mount::watchdog_main(),
        Some(proto::description::TRANSFER_ENTRY) => return transfer::task_main(),
        Some(proto::flow::PLAN_ENTRY) => return remuda::flows::plan_main(),
        Some(proto::reads::INSPECT_ENTRY) => return client::reads::inspect_main(),
        _ => {}
    }
    allocator::keep_block_buffers();
    signals::undo_inherited_settings();
    let ended = match entry {
        Some(launch::private::SERVERS_ENTRY) => launch::private::servers_main(),
        Some(launch::private::OWN_SERVERS_ENTRY) => launch::private::own_servers_main(),
        Some(launch::private::WORKER_ENTRY) => launch::private::worker_main(),
        _ => commands::run(flags::parse()),
    };
    match ended {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}
