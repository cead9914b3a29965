//! Starts a cluster of separate `remuda serve` processes on TCP, open or closed.

use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use client::Client;
use launch::identity::identity_of;
use node::bare;
use node::clock::Clock;
use proto::ids::{MachineId, NodeId};
use proto::status::Role;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};

use super::cluster::{BenchCluster, ClusterRunner, Shape, this_program};

pub(super) const STORAGE_NODES: u32 = 3;

/// The key file of the first master, relative to the cluster's folder.
pub(super) const MASTER_KEY: &str = "master-0/key.toml";

/// A cluster of separate `remuda serve` processes.
pub(super) struct Site {
    pub(super) cluster: BenchCluster,
    pub(super) is_closed: bool,
    /// True if further nodes each claim a machine of their own. Their tasks run as this user.
    pub(super) has_machines_apart: bool,
    /// The program that the nodes run.
    program: PathBuf,
    /// The name and the process ID of each node.
    nodes: Vec<(String, u32)>,
    pub(super) first_master: String,
}

/// How a [`Site`] starts; see its fields.
pub(super) struct SitePlan {
    pub(super) program: PathBuf,
    pub(super) is_closed: bool,
    pub(super) has_machines_apart: bool,
}

/// Returns a command for a node with its data in `folder`.
pub(super) fn node_command(folder: &Path, name: &str) -> Result<Command, Failure> {
    Ok(command_of(this_program()?.get_program().as_ref(), folder, name))
}

fn command_of(program: &Path, folder: &Path, name: &str) -> Command {
    let mut command = Command::new(program);
    command.current_dir(folder).env("REMUDA_NODE_DATA", name);
    command.env("REMUDA_LOG", std::env::var_os("REMUDA_LOG").unwrap_or_else(|| "error".into()));
    command.stdin(Stdio::null()).process_group(0);
    command
}

pub(super) fn output_of(command: &mut Command) -> Result<String, Failure> {
    let output = command.output().context(|| "run remuda".into())?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into_owned()),
        false => Err(Failure::failed(String::from_utf8_lossy(&output.stderr))),
    }
}

/// Lowers the priority of this thread, and of all that it starts. The threads of many workers would
/// otherwise leave the servers no CPU.
pub(super) fn yield_to_servers() -> Result<(), Failure> {
    rustix::process::nice(19).map(drop).context(|| "lower the priority".into())
}

fn free_address() -> Result<String, Failure> {
    bare::free_address().context(|| "find a free port".into())
}

impl Site {
    /// Starts all nodes but the workers.
    pub(super) fn start(
        runner: &ClusterRunner,
        shape: Shape,
        is_closed: bool,
    ) -> Result<Site, Failure> {
        let program = this_program()?.get_program().into();
        Site::start_with(runner, shape, SitePlan { program, is_closed, has_machines_apart: false })
    }

    pub(super) fn start_with(
        runner: &ClusterRunner,
        shape: Shape,
        plan: SitePlan,
    ) -> Result<Site, Failure> {
        let SitePlan { program, is_closed, has_machines_apart } = plan;
        let first_master = free_address()?;
        let cluster = runner.start_empty(|folder| {
            let mut init = command_of(&program, folder, "master-0");
            init.args(["cluster", "init"]).args(is_closed.then_some("--closed"));
            output_of(init.env("REMUDA_NODE_LISTEN", &first_master))?;
            let key = is_closed.then(|| format!("key:{}", folder.join(MASTER_KEY).display()));
            // A client on another machine reads no block from a storage node's files.
            Client::connect_from(
                [first_master.clone()].into_iter().chain(key).collect(),
                MachineId(1),
            )
            .or_fail()
        })?;
        let mut site = Site {
            cluster,
            is_closed,
            has_machines_apart,
            program,
            first_master,
            nodes: Vec::new(),
        };
        let tiers =
            [(Role::Master, shape.masters), (Role::Balancer, 2), (Role::Storage, STORAGE_NODES)];
        for (tier, count) in tiers {
            (0..count).try_for_each(|number| site.add(tier, number, shape))?;
        }
        site.await_nodes(shape.masters + 2 + STORAGE_NODES)?;
        Ok(site)
    }

    pub(super) fn add(&mut self, tier: Role, number: u32, shape: Shape) -> Result<(), Failure> {
        let folder = self.cluster.folder();
        let is_first = (tier, number) == (Role::Master, 0);
        let name = format!("{tier}-{number}");
        let mut command = command_of(&self.program, folder, &name);
        command.args(["serve", tier.name(), "--parent", &std::process::id().to_string()]);
        // Only a master needs a fixed port. A connection may take a port that was just free.
        let listen = match tier {
            Role::Master if is_first => self.first_master.clone(),
            Role::Master => free_address()?,
            _ => "tcp://127.0.0.1:0".to_owned(),
        };
        command.env("REMUDA_NODE_LISTEN", listen);
        command.env("REMUDA_WORKER_SLOTS", shape.slots.to_string());
        if self.has_machines_apart {
            let user = rustix::process::geteuid().as_raw().to_string();
            command.env("REMUDA_NODE_MACHINE", &name).env("REMUDA_WORKER_USER", user);
        }
        if !is_first {
            match self.invitation(tier)? {
                Some(invitation) => command.env("REMUDA_NODE_JOIN", invitation),
                None => command.env("REMUDA_NODE_MASTERS", &self.first_master),
            };
        }
        let child = command.spawn().context(|| format!("start a {tier}"))?;
        self.nodes.push((name, child.id()));
        self.cluster.adopt(child);
        Ok(())
    }

    /// Returns a command of an admin of this cluster, if that is closed.
    pub(super) fn client_command(&self) -> Command {
        let mut command = command_of(&self.program, self.cluster.folder(), "");
        command.env("REMUDA_CLUSTER", MASTER_KEY);
        command
    }

    /// Returns a new invitation for nodes of a tier, if the cluster is closed.
    pub(super) fn invitation(&self, tier: Role) -> Result<Option<String>, Failure> {
        let mut command = self.client_command();
        command.args(["invite", tier.name()]);
        let line = self.is_closed.then(|| output_of(&mut command)).transpose()?;
        Ok(line.map(|it| it.split('\'').nth(1).unwrap_or_default().to_owned()))
    }

    pub(super) fn pids(&self) -> impl Iterator<Item = u32> {
        self.nodes.iter().map(|(_, pid)| *pid)
    }

    pub(super) fn pids_of(&self, tier: Role) -> impl Iterator<Item = u32> {
        let is_of_tier = move |(name, _): &&(String, u32)| name.starts_with(tier.name());
        self.nodes.iter().filter(is_of_tier).map(|(_, pid)| *pid)
    }

    pub(super) fn pid_of(&self, node: NodeId) -> Result<u32, Failure> {
        let is_it =
            |name| identity_of(&self.cluster.folder().join(name)).is_some_and(|it| it.node == node);
        let found = self.nodes.iter().find(|(name, _)| is_it(name));
        found
            .map(|(_, pid)| *pid)
            .ok_or_else(|| Failure::failed(format!("node {node} has no process")))
    }

    pub(super) fn await_nodes(&self, count: u32) -> Result<(), Failure> {
        let clock = Clock::start();
        while self.cluster.client().nodes().or_fail()?.len() < count as usize {
            if clock.now().0 > Duration::from_secs(30).0 {
                return Err(Failure::failed("the cluster for the figures does not come up"));
            }
            std::thread::sleep(Duration::from_millis(50).to_std());
        }
        // The ring and the balancers' first lease settle.
        std::thread::sleep(Duration::from_secs(2).to_std());
        Ok(())
    }
}
