//! `remuda cluster read`: lists the backups of a place, or runs a command on one.
//!
//! A master in this process has the backup's state, and the client takes its blocks from the packs. So
//! each command works as it did on the cluster.

use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use clap::Parser;
use client::Client;
use master::backup_file::Backup;
use node::stop::Stop;
use remuda::blocking::Cluster;
use terminal::connect::{OrFail, use_only};
use terminal::failure::{Context, Failure};
use terminal::output::{self, human::Table};
use transfer::backup::{Choice, Condition, SavedState};

use super::backup::address;
use crate::flags::{BackupPlace, Command, Flags};

pub(crate) type RunCommand = fn(Flags) -> Result<(), Failure>;

pub(crate) fn run(
    place: &BackupPlace,
    choice: Option<&Choice>,
    words: &[OsString],
    run_command: RunCommand,
) -> Result<(), Failure> {
    let saved = SavedState::open(address(place))?;
    if words.is_empty() && choice.is_none() {
        return list(&saved, &place.folder);
    }
    let flags = parse(words)?;
    let (backup, _) = saved.read(choice)?;
    let blocks = Arc::new(saved.block_reader()?);
    let result = with_master(&backup, |address| {
        let mut client = Client::connect(vec![address.clone()]).or_fail()?;
        client.read_blocks_from(blocks.clone());
        use_only(Cluster::of(client, vec![address]));
        run_command(flags)
    });
    result.map_err(|failure| blocks.take_failure().map_or(failure, Failure::from))
}

fn list(saved: &SavedState<'_>, place: &Path) -> Result<(), Failure> {
    let backups = saved.list()?;
    if backups.is_empty() {
        return Err(Failure::usage(format!("{} holds no backup", place.display())));
    }
    let mut table = Table::new(&["backup", "taken", "state"]);
    for (backup, condition) in backups {
        let state = match condition {
            Condition::Whole => "whole",
            Condition::Partial => "partial",
            Condition::Damaged => "damaged",
            Condition::WithoutFiles => "no files",
        };
        table.row(vec![backup.number.to_string(), backup.date(), state.to_owned()]);
    }
    output::print(&table.render())
}

/// Refuses a command that would change the backup, or wait for a task of it.
fn parse(words: &[OsString]) -> Result<Flags, Failure> {
    let refusal = || {
        Failure::usage("give a command that only reads, without --file and --follow")
            .hint("these work: ls, cat, get, results, jobs, status, tasks, logs")
    };
    if words.is_empty() {
        return Err(refusal());
    }
    let flags = Flags::parse_from([OsString::from("remuda")].iter().chain(words));
    let only_reads = match &flags.command {
        Command::Ls(_) | Command::Cat(_) | Command::Jobs(_) | Command::Tasks(_) => true,
        Command::Results(_) => true,
        // A flow looks for the cluster of its own last run.
        Command::Get(get) => get.file.is_none(),
        Command::Status(status) => status.file.is_none(),
        Command::Logs(logs) => logs.file.is_none() && !logs.follow,
        _ => false,
    };
    if only_reads { Ok(flags) } else { Err(refusal()) }
}

/// Runs `work` with the address of a master that has the backup's names and jobs.
fn with_master(
    backup: &Backup,
    work: impl FnOnce(String) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let private = std::os::unix::fs::PermissionsExt::from_mode(0o700);
    let folder = tempfile::Builder::new().prefix("remuda-").permissions(private).tempdir();
    let folder = folder.context(|| "make a temporary folder".into())?;
    let socket = |name: &str| format!("ipc://{}/{name}", folder.path().display());
    let settings = serde_json::json!({
        "node": { "data": folder.path().join("data"), "listen": socket("master"), "telemetry": socket("telemetry") }
    });
    let config: master::Config =
        serde_json::from_value(settings).context(|| "configure a temporary master".into())?;
    let restored =
        master::restore_for_reading(&config, backup).context(|| "open the backup".into())?;
    let stop = Stop::new();
    std::thread::scope(|scope| {
        let master = scope.spawn(|| master::run(config, stop.clone()));
        let result = work(restored.address);
        stop.request();
        let ended = master.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        ended.context(|| "serve the backup".into()).and(result)
    })
}
