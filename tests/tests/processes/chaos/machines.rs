//! A closed cluster in which each node has its own network namespace, disk and clock.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::fd::AsFd;

use rustix::process::Signal;
use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::support::closed_site::Site;
use crate::support::cluster::Frozen;
use crate::support::false_clock;
use crate::support::namespaces::Network;
use crate::support::small_disk::SmallDisk;

/// The number of nodes in each tier.
const TIERS: [(&str, usize); 4] = [("master", 3), ("storage", 3), ("balancer", 2), ("worker", 2)];

/// The port of every node.
pub(super) const PORT: u16 = 7_000;

/// The nodes and their machines. The order of the fields is the order in which they end.
pub(super) struct Machines {
    /// The disks by the name of their node.
    pub(super) disks: BTreeMap<String, SmallDisk>,
    pub(super) site: Site,
    pub(super) network: Network,
    last_number: u16,
}

impl Machines {
    /// Starts the cluster, and moves the calling thread to the machine `client`.
    pub(super) fn start(mut network: Network) -> Machines {
        network.add("client", 1);
        let namespace = File::open(network.path("client")).expect("a namespace");
        move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
            .expect("enter it");
        let mut machines =
            Machines { disks: BTreeMap::new(), site: Site::empty(), network, last_number: 1 };
        let (name, prefix) = machines.new_machine("master");
        let made = machines.site.home.shell(&format!("env {prefix} remuda cluster init"));
        machines.site.serve(&name, &format!("{prefix} remuda serve master"));
        let join = made.stderr.lines().find(|it| it.contains("remuda join"));
        machines.site.ok(&format!("{} --name ada", join.unwrap_or_else(|| panic!("{made:?}"))));
        for (tier, count) in TIERS {
            (machines.names(tier).len()..count).for_each(|_| drop(machines.add(tier)));
        }
        machines.await_health();
        machines
    }

    /// Makes a machine. Returns its name, and the words that run a command on it.
    fn new_machine(&mut self, tier: &str) -> (String, String) {
        self.last_number += 1;
        let name = format!("{tier}-{}", self.last_number);
        self.network.add(&name, self.last_number);
        let disk = SmallDisk::mount(self.site.home.place().join(&name), "64g");
        self.disks.insert(name.clone(), disk);
        self.set_clock(&name, "+0");
        let (place, address, namespace) =
            (self.site.home.place().display(), self.address(&name), self.network.path(&name));
        let prefix = format!(
            "REMUDA_NODE_DATA={name}/data REMUDA_NODE_LISTEN={address} REMUDA_WORKER_SLOTS=3 REMUDA_WORKER_INPUTS=materialise \
             nsenter --net={namespace} -- env {} FAKETIME_TIMESTAMP_FILE={place}/{name}.clock",
            false_clock::wall()
        );
        (name, prefix)
    }

    /// Invites a node on a new machine, and returns its name.
    pub(super) fn add(&mut self, tier: &str) -> String {
        self.add_with(tier, "")
    }

    /// Like [`Machines::add`], with further variables in the node's environment.
    pub(super) fn add_with(&mut self, tier: &str, variables: &str) -> String {
        let (name, prefix) = self.new_machine(tier);
        let command = self.site.ok(&format!("remuda invite {tier}"));
        self.site.serve(&name, &format!("{prefix} {variables} {command}"));
        name
    }

    /// Starts a node on a new machine with a copy of a node's folder, and returns its name.
    pub(super) fn add_clone(&mut self, original: &str) -> String {
        let tier = original.split('-').next().unwrap_or_default();
        let (name, prefix) = self.new_machine(tier);
        let frozen = Frozen::freeze(self.site.pid(original));
        self.site.ok(&format!("cp -a {original}/data {name}/"));
        drop(frozen);
        self.site.serve(&name, &format!("{prefix} remuda serve {tier}"));
        name
    }

    /// Returns a node's folder to its state before a restart, and follows the node's advice.
    pub(super) fn roll_back(&mut self, name: &str) {
        self.site.stop(name, Signal::TERM);
        self.site.ok(&format!("cp -a {name}/data {name}/old"));
        self.site.restart(name);
        self.await_health();
        // A start that the masters have not recorded leaves no trace that a rollback could miss.
        let start = self.site.ok(&format!("sed -n 's/^incarnation = //p' {name}/data/identity"));
        let (address, start) = (self.address(name), start.trim());
        self.site.await_ok(&format!(
            "remuda nodes --json | grep '\"{address}\"[^}}]*\"incarnation\":{start},'"
        ));
        self.site.stop(name, Signal::TERM);
        self.site.ok(&format!("rm -r {name}/data; mv {name}/old {name}/data"));
        self.site.restart(name);
        if name.starts_with("storage") {
            self.site.await_ok(&format!("test -e {name}/data/dismissed"));
            self.site.await_ok(&format!(
                "! kill -0 {} || grep -q ') Z ' /proc/{0}/stat",
                self.site.pid(name)
            ));
            self.site.ok(&format!("rm {name}/data/dismissed"));
            self.site.restart(name);
        }
    }

    /// Kills a node and destroys its machine.
    pub(super) fn destroy(&mut self, name: &str) {
        self.site.stop(name, Signal::KILL);
        self.disks.remove(name);
        self.network.remove(name);
    }

    /// Returns the nodes whose names start with `tier`.
    pub(super) fn names(&self, tier: &str) -> Vec<String> {
        self.disks.keys().filter(|name| name.starts_with(tier)).cloned().collect()
    }

    pub(super) fn address(&self, name: &str) -> String {
        format!("tcp://{}:{PORT}", self.network.address(name))
    }

    /// Returns the name and the UUID of each node for which `is_wanted` accepts its line in `remuda nodes`.
    pub(super) fn listed(
        &self,
        is_wanted: impl Fn(&serde_json::Value) -> bool,
    ) -> Vec<(String, String)> {
        let nodes = self.site.home.run(&["nodes", "--json"]).json();
        let named = |node: &serde_json::Value| {
            let address = node["address"].as_str()?;
            let name =
                self.names("").into_iter().find(|name| address.starts_with(&self.address(name)))?;
            Some((name, node["node"].as_str()?.to_owned()))
        };
        nodes
            .as_array()
            .into_iter()
            .flatten()
            .filter(|it| is_wanted(it))
            .filter_map(named)
            .collect()
    }

    /// Sets the offset of a machine's wall clock, such as `+400d`.
    pub(super) fn set_clock(&self, name: &str, offset: &str) {
        let [new, file] =
            ["new", "clock"].map(|it| self.site.home.place().join(format!("{name}.{it}")));
        fs::write(&new, format!("{offset}\n"))
            .and_then(|()| fs::rename(new, file))
            .expect("write the clock");
    }

    /// Waits until all nodes are listed and well.
    #[track_caller]
    pub(super) fn await_health(&mut self) {
        assert_eq!(self.site.exited(), [""; 0], "nodes have exited");
        let listed = TIERS
            .map(|(tier, count)| format!("test $(grep -c ^{tier} nodes) = {count}"))
            .join(" && ");
        self.site.await_ok(&format!("remuda nodes >nodes && {listed} && remuda health"));
    }
}
