//! The worker of one run. As the run's child it has that shell's environment and limits, and ends with it.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use client::{Client, Code, private_folder};
use node::stop::Stop;
use proto::description::LOCAL_RUN_LABEL;
use rustix::process::{Pid, Signal, kill_process};
use terminal::failure::{Context, Failure};
use terminal::output;
use worker::FolderLifetime;

use super::servers::Servers;
use super::users;
use crate::{child, dev, serve};

/// The first argument that makes this program such a worker. Its configuration is its standard input.
pub const WORKER_ENTRY: &str = "--private-worker";

/// The files that such a worker keeps open, by itself and for each slot. Both have some room to spare.
const BASE_FILES: u64 = 48;
const SLOT_FILES: u64 = 16;

/// Dropping this value stops the worker.
#[derive(Debug)]
pub struct OwnWorker {
    pub name: String,
    process: Child,
    stderr: File,
    /// True once the masters have listed it.
    is_listed: bool,
}

impl OwnWorker {
    /// Returns `wanted`, or fewer slots with a note if a worker could not open the files for so many.
    pub fn fitting_slot_count(wanted: u32) -> u32 {
        let limit = node::descriptors::ceiling();
        let fitting = (limit.saturating_sub(BASE_FILES) / SLOT_FILES).max(1);
        if fitting >= u64::from(wanted) {
            return wanted;
        }
        let text = format!(
            "only {fitting} tasks run at once instead of {wanted}, because the hard limit of open files is \
             {limit}; see `ulimit -Hn`"
        );
        output::note(Code::FewerSlots, &text);
        fitting as u32
    }

    /// Starts a worker that has `name` also in its label, and the labels of `other_runs`. The calling thread
    /// must outlive it.
    pub fn start(
        servers: &Servers,
        name: &str,
        other_runs: BTreeSet<String>,
        slot_count: u32,
        cpu_milli: u32,
        variables: Vec<(String, OsString)>,
    ) -> Result<OwnWorker, Failure> {
        let socket = |ending: &str| {
            let master = PathBuf::from(&servers.addresses[0]);
            master.with_file_name(format!("{name}{ending}")).display().to_string()
        };
        let data = servers.folder.join(name).display().to_string();
        let listen = socket("");
        let telemetry = socket(".pub");
        let masters = servers.addresses.clone();
        let user = rustix::process::geteuid().as_raw().to_string();
        let is_for_flows = servers.is_for_flows;
        let labels = other_runs.into_iter().chain([format!("{LOCAL_RUN_LABEL}{name}")]);
        let labels = toml::Table::from_iter(labels.map(|label| (label, true.into())));
        let inputs = if is_for_flows { "auto" } else { "materialise" };
        let config = toml::toml! {
            [node]
            name = name
            data = data
            listen = listen
            telemetry = telemetry
            masters = masters

            [worker]
            slots = slot_count
            cpu_milli = cpu_milli
            user = user
            inputs = inputs
            inherit_env = is_for_flows
            resources = labels
        };
        let spawn = || -> std::io::Result<OwnWorker> {
            let stderr = child::input(b"")?;
            let mut command = Command::new(std::env::current_exe()?);
            command.arg(WORKER_ENTRY).arg(std::process::id().to_string());
            command.envs(variables).env(private_folder::VARIABLE, private_folder::of_runs());
            // On a cluster, the files in that folder come to this one.
            command.env("REMUDA_OUTPUTS", std::env::current_dir()?);
            command
                .stdin(child::input(config.to_string().as_bytes())?)
                .stdout(Stdio::null())
                .stderr(stderr.try_clone()?);
            // Ctrl-C must reach only the run, which then stops the worker.
            Ok(OwnWorker {
                name: name.to_owned(),
                process: command.process_group(0).spawn()?,
                stderr,
                is_listed: false,
            })
        };
        spawn().context(|| "start a worker".into())
    }

    /// Returns true once the masters have listed the worker. Fails if it has ended.
    pub fn has_joined(&mut self, client: &Client) -> Result<bool, Failure> {
        if let Ok(Some(status)) = self.process.try_wait() {
            let said = child::last_lines(&child::read(&self.stderr).unwrap_or_default());
            return Err(Failure::failed(
                format!("the worker of this run has ended ({status}) {said}").trim_end(),
            ));
        }
        self.is_listed = self.is_listed
            || client.roster().is_ok_and(|roster| {
                roster.nodes.iter().any(|node| roster.name(node.node) == self.name)
            });
        Ok(self.is_listed)
    }

    /// Returns true while the worker of a run lives. Its data folder has a lock like that of the servers.
    #[must_use]
    pub fn is_alive(name: &str) -> bool {
        dev::lock::is_held(&private_folder::of_cluster(name).join(name))
    }

    /// Stops the running tasks, and waits until the worker has reported the finished ones.
    pub fn stop(&mut self) {
        if let Ok(None) = self.process.try_wait() {
            _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
            _ = self.process.wait();
        }
    }
}

impl Drop for OwnWorker {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs the worker until its run stops it or ends.
pub fn worker_main() -> Result<(), Failure> {
    serve::end_with(std::env::args().nth(2).and_then(|pid| pid.parse().ok()).unwrap_or(0))?;
    let mut config: worker::config::Config =
        serve::load_file(Path::new("/proc/self/fd/0"))?.settings;
    // Otherwise it serves a flow.
    config.worker.is_attached = !config.worker.inherit_env;
    // The run has fitted the slots to the hard limit.
    _ = node::descriptors::raise();
    let data = config.node.data.clone();
    // The tasks of a killed run still have their grace. Idle servers would remove this folder under them.
    let _users = users::add(data.parent().unwrap_or(&data)).context(|| "use the servers".into())?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    // Only the servers of flows outlive it, and need it to sign off.
    let lifetime =
        if config.worker.is_attached { FolderLifetime::Lasting } else { FolderLifetime::Once };
    worker::run_as(config, lifetime, &stop).context(|| "run a worker".into())?;
    worker::remove_data(&data).context(|| format!("remove {}", data.display()))
}
