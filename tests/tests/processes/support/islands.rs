//! An open cluster in which each node runs on its own machine of a [`Network`].

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::process::{Child, Command, Output, Stdio};

use cluster_tests::wait::until;
use serde_json::Value;

use crate::support::cluster::{Cluster, CommandOutput, LONG, kill, program};
use crate::support::namespaces::Network;

/// The port on which every node listens.
const PORT: u16 = 7_000;

/// The name and last address byte of each machine, masters first. Commands run on the `client`
/// machine.
const MACHINES: [(&str, u16); 11] = [
    ("master-1", 1),
    ("master-2", 2),
    ("master-3", 3),
    ("storage-1", 11),
    ("storage-2", 12),
    ("storage-3", 13),
    ("balancer-1", 21),
    ("balancer-2", 22),
    ("worker-1", 31),
    ("worker-2", 32),
    ("client", 99),
];

/// A cluster with one network namespace per node.
pub(crate) struct NamespacedCluster {
    daemons: BTreeMap<String, Child>,
    place: Cluster,
    pub(crate) network: Network,
}

impl NamespacedCluster {
    /// Starts a cluster, or returns `None` if this machine cannot create network namespaces.
    /// `masters` holds lines for the `[master]` table.
    #[track_caller]
    pub(crate) fn start(masters: &str) -> Option<NamespacedCluster> {
        let mut network = Network::new()?;
        MACHINES.iter().for_each(|(name, number)| network.add(name, *number));
        let mut islands =
            NamespacedCluster { daemons: BTreeMap::new(), place: Cluster::home(), network };
        for (name, _) in MACHINES.iter().filter(|(name, _)| *name != "client") {
            islands.configure(name, masters);
        }
        islands.run(&["cluster", "init", "--config", "master-1.toml"]).ok();
        for (name, _) in MACHINES.iter().filter(|(name, _)| *name != "client") {
            islands.begin(name);
        }
        until("all nodes and who leads them", LONG, || {
            let nodes = islands.nodes();
            let leaders = nodes.iter().filter(|node| node["leads"] == true).count();
            (nodes.len() == MACHINES.len() - 1 && leaders == 2).then_some(())
        });
        Some(islands)
    }

    fn configure(&self, name: &str, masters: &str) {
        let (tier, _) = name.split_once('-').expect("tier and number");
        let address = self.network.address(name);
        let others: Vec<String> = match name {
            "master-1" => Vec::new(),
            _ => self.masters().collect(),
        };
        let own = match tier {
            "master" => masters,
            "worker" => "slots = 2\ninputs = \"materialise\"\nuser = \"0\"",
            _ => "",
        };
        let data = self.place.place().join(name);
        let text = format!(
            "[node]\ndata = {data:?}\nlisten = \"tcp://{address}:{PORT}\"\n\
             telemetry = \"tcp://{address}:{}\"\nmasters = {others:?}\ninsecure = true\n\
             [{tier}]\n{own}\n",
            PORT + 1
        );
        std::fs::write(self.place.place().join(format!("{name}.toml")), text).expect("write it");
    }

    fn masters(&self) -> impl Iterator<Item = String> {
        let masters = self.all(&["master"]).into_iter();
        masters.map(|name| format!("tcp://{}:{PORT}", self.network.address(name)))
    }

    /// Starts a node.
    #[track_caller]
    pub(crate) fn begin(&mut self, name: &str) {
        let (tier, _) = name.split_once('-').expect("tier and number");
        let place = self.place.place().to_owned();
        let mut options = std::fs::OpenOptions::new();
        let log = options.create(true).append(true).open(place.join(format!("{name}.log")));
        let log = log.expect("open a log");
        let parent = std::process::id().to_string();
        let config = format!("{name}.toml");
        let mut command = self.network.command(name, program());
        command.args(["serve", tier, "--config", &config, "--parent", &parent]);
        command.current_dir(place).stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        self.daemons.insert(name.to_owned(), command.spawn().expect("start a daemon"));
    }

    pub(crate) fn pid(&self, name: &str) -> u32 {
        self.daemons[name].id()
    }

    /// Kills a node, as a power cut would.
    #[track_caller]
    pub(crate) fn kill(&mut self, name: &str) {
        let mut daemon = self.daemons.remove(name).expect("a daemon that runs");
        kill(daemon.id());
        daemon.wait().expect("it ends");
    }

    /// Builds a command that runs on the client machine.
    pub(crate) fn command(&self, arguments: &[&str]) -> Command {
        self.command_of(program(), arguments)
    }

    /// Like [`NamespacedCluster::command`], for another program.
    pub(crate) fn command_of(&self, program: impl AsRef<OsStr>, arguments: &[&str]) -> Command {
        let mut command = self.network.command("client", program);
        let masters: Vec<String> = self.masters().collect();
        command.args(arguments).current_dir(self.place.place());
        command.env("REMUDA_CLUSTER", masters.join(",")).stdin(Stdio::null());
        command
    }

    /// Runs a command on the client machine and waits for it.
    #[track_caller]
    pub(crate) fn run(&self, arguments: &[&str]) -> CommandOutput {
        CommandOutput::of(self.try_run(arguments))
    }

    fn try_run(&self, arguments: &[&str]) -> Output {
        self.command(arguments).output().expect("run the program")
    }

    /// Returns the output of `remuda nodes`, or an empty list if no master responds.
    pub(crate) fn nodes(&self) -> Vec<Value> {
        let said = self.try_run(&["nodes", "--json"]);
        serde_json::from_slice(&said.stdout).unwrap_or_default()
    }

    /// Waits until a tier has a leader, and returns its name.
    #[track_caller]
    pub(crate) fn leader(&self, tier: &str) -> &'static str {
        until(&format!("a leading {tier}"), LONG, || {
            let nodes = self.nodes();
            let leads = |node: &&Value| node["tier"] == tier && node["leads"] == true;
            let address = nodes.iter().find(leads)?["address"].as_str()?.to_owned();
            let is_it =
                |name: &&str| address == format!("tcp://{}:{PORT}", self.network.address(name));
            self.all(&[tier]).into_iter().find(is_it)
        })
    }

    /// Returns the names of all machines in the given tiers.
    pub(crate) fn all(&self, tiers: &[&str]) -> Vec<&'static str> {
        let of = |name: &str| tiers.iter().any(|tier| name.starts_with(tier));
        MACHINES.iter().map(|(name, _)| *name).filter(|name| of(name)).collect()
    }

    /// Returns the log of a node.
    pub(crate) fn log(&self, name: &str) -> String {
        std::fs::read_to_string(self.place.place().join(format!("{name}.log"))).unwrap_or_default()
    }

    /// Returns a folder for the client's files.
    pub(crate) fn place(&self) -> &std::path::Path {
        self.place.place()
    }
}

impl Drop for NamespacedCluster {
    fn drop(&mut self) {
        for (name, daemon) in &mut self.daemons {
            // The daemon may have exited already.
            let _ = (daemon.kill(), daemon.wait());
            if std::thread::panicking() {
                let path = self.place.place().join(format!("{name}.log"));
                let log = std::fs::read_to_string(path).unwrap_or_default();
                let tail: Vec<&str> = log.lines().rev().take(8).collect();
                tail.iter().rev().for_each(|line| eprintln!("{name}: {line}"));
            }
        }
    }
}
