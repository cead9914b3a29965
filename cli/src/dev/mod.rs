//! `remuda dev`: runs a whole cluster on this machine, as child processes of one supervisor.
//!
//! Each process is a real node: this binary running `serve`, with its own configuration file and
//! data folder inside the cluster's folder.
//!
//! - `start`, `detach`, `stop` and `status` implement the commands.
//! - `plan` lists the processes in `dev.toml`, with addresses from `listeners`.
//! - `supervisor` keeps them running, takes requests through `control` and publishes their state
//!   through `record`.
//! - `roster` checks that a starting cluster is ready.
//! - `lock` shows that the cluster runs, and `registry` lets clients find it.

mod control;
mod detach;
mod listeners;
mod lock;
mod plan;
mod record;
mod registry;
mod roster;
mod start;
mod status;
mod stop;
mod supervisor;

use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::Path;

use client::Client;
use proto::status::Role;
use proto::time::Duration;

pub(crate) use control::start_again;
pub(crate) use start::start;
pub(crate) use status::{is_running, leader_pid, leading, node, running, status};
pub(crate) use stop::stop;

use crate::commands::connect::Asked;
use crate::failure::{During, Failure};
use plan::{Plan, Planned};

/// Replaces a file atomically, so that readers never see a partial file.
fn replace(path: &Path, text: &str) -> Result<(), Failure> {
    let new = path.with_extension("new");
    std::fs::write(&new, text)
        .and_then(|()| std::fs::rename(&new, path))
        .during(|| format!("write {}", path.display()))
}

/// Creates a folder that only this user can access, if it is missing. Refuses a link, another
/// user's folder, and a folder whose mode has any of the `forbidden` bits.
fn make_private(folder: &Path, forbidden: u32) -> io::Result<()> {
    match std::fs::DirBuilder::new().mode(0o700).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    let found = std::fs::symlink_metadata(folder)?;
    let mine = found.uid() == rustix::process::getuid().as_raw();
    if !found.is_dir() || !mine || found.mode() & forbidden != 0 {
        return Err(io::Error::other("it belongs to another user, or others may write to it"));
    }
    Ok(())
}

/// Returns the processes and leaders that a folder's cluster is missing.
pub(crate) fn lacks(folder: &Path, client: &Client) -> Result<Vec<String>, Failure> {
    let nodes = client.nodes().asked()?;
    Ok(roster::lacks(&plan_of(folder)?, folder, &nodes))
}

/// Reads the plan of a folder, and fails if there is none.
fn plan_of(folder: &Path) -> Result<Plan, Failure> {
    Plan::read(folder)?.ok_or_else(|| {
        Failure::usage(format!("{} holds no local cluster", folder.display()))
            .hint("name its folder with --dir, or start one: remuda dev --detach")
    })
}

/// Creates a client of the plan's masters with the timeout `patience`. It tries running masters
/// first.
fn client_of(plan: &Plan, folder: &Path, patience: Duration) -> Result<Client, Failure> {
    let mut masters: Vec<&Planned> = plan.of(Role::Master).collect();
    masters.sort_by_key(|planned| !is_running(folder, &planned.name()));
    let masters = masters.into_iter().map(|planned| planned.listen.clone()).collect();
    let mut client = Client::connect(masters).during(|| "start a client".into())?;
    client.set_patience(patience);
    Ok(client)
}
