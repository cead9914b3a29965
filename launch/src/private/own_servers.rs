//! The servers of one run. They are one child process, which ends after the run and its worker.
//!
//! Inside the run's own process, Ctrl-Z would pause them, and a kill would end them before the worker.

use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::Duration;

use client::private_folder;
use node::files::open_lock;
use node::stop::Stop;
use terminal::failure::{Context, Failure};
use terminal::output;

use super::servers::{Servers, leave_first_run, remove_workers, spawn};
use super::users::{self, USERS};
use crate::dev;

/// The first argument that makes this program such servers.
pub const OWN_SERVERS_ENTRY: &str = "--own-servers";

/// A run takes its lock within this time after it has made its folder.
const STARTING_TIME: Duration = Duration::from_secs(60);

/// The time after which the folder of another machine or boot is removed. Their locks may not reach here.
const ABANDONED_AFTER: Duration = Duration::from_secs(24 * 3_600);

/// Dropping this value ends the servers, and removes their data.
#[derive(Debug)]
pub struct OwnServers {
    pub servers: Servers,
    process: Child,
}

impl OwnServers {
    pub fn start(run_name: &str) -> Result<OwnServers, Failure> {
        let folder = private_folder::of_cluster(run_name);
        let around = folder.with_file_name("");
        let made = DirBuilder::new().recursive(true).mode(0o700).create(&around);
        let users = made.and_then(|()| users::add(&folder));
        let users = users.context(|| format!("use {}", around.display()))?;
        let process = spawn(&folder, OWN_SERVERS_ENTRY)?;
        Ok(OwnServers { servers: Servers::find(folder, false, users)?, process })
    }
}

impl Drop for OwnServers {
    fn drop(&mut self) {
        // Nothing of their state is needed, so they get no time to stop.
        _ = self.process.kill();
        _ = self.process.wait();
        remove(&self.servers.folder.with_file_name(""));
    }
}

/// Serves one run. If that is killed, removes its folder.
pub fn own_servers_main() -> Result<(), Failure> {
    leave_first_run().context(|| "leave the terminal's session".into())?;
    let Some(folder) = std::env::args_os().nth(2).map(PathBuf::from) else {
        return Err(Failure::usage("only `remuda run` starts these servers"));
    };
    // What a run must remember is in its journal.
    node::files::declare_disposable();
    _ = node::descriptors::raise();
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let users =
        open_lock(&folder.with_file_name(USERS)).context(|| "open the run's lock".into())?;
    let machine = folder.ancestors().nth(2).unwrap_or(&folder).to_owned();
    let when_unused = stop.clone();
    std::thread::spawn(move || {
        remove_abandoned(&machine);
        users::await_idle(&users, Duration::ZERO);
        when_unused.request();
    });
    dev::threads::serve(&folder, &stop, || output::print("ready\n"))?;
    remove(&folder.with_file_name(""));
    Ok(())
}

/// Removes the folders of the runs that were killed together with their servers.
fn remove_abandoned(own_machine: &Path) {
    let entries = |folder: &Path| fs::read_dir(folder).into_iter().flatten().flatten();
    for machine in entries(&own_machine.with_file_name("")).map(|entry| entry.path()) {
        let age = if machine == own_machine { STARTING_TIME } else { ABANDONED_AFTER };
        for run in entries(&machine).map(|entry| entry.path()) {
            if users::is_abandoned(&run.join(USERS), age) {
                remove(&run);
            }
        }
        // Each boot has its own folder.
        if machine != own_machine && users::unused_for(machine.metadata()) > ABANDONED_AFTER {
            _ = fs::remove_dir(machine);
        }
    }
}

fn remove(run: &Path) {
    let cluster = run.join(private_folder::CLUSTER);
    dev::threads::remove_sockets(&cluster);
    remove_workers(&cluster);
    _ = fs::remove_dir_all(run);
}
