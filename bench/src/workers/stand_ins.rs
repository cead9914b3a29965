//! The processes that hold the stand-in workers, and both ends of their lag reports.

use std::fs::File;
use std::io::{BufRead, BufReader};

use client::Client;
use launch::serve::end_with;
use node::keys::{Credentials, KeyPair};
use proto::ids::NodeId;
use proto::messages::access::AccessJoin;
use proto::status::Role;
use proto::time::Duration;
use remuda::admin::keys::connect_as;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use terminal::output;
use worker::stand_ins::StandIns;

use super::super::cluster::Shape;
use super::super::site::{Site, node_command, yield_to_servers};
use crate::flags::Bench;

/// The descriptors of one stand-in: two for each of seven sockets, its waker, and a caller's.
const DESCRIPTORS: u64 = 18;

/// The pause between two starts in one process.
const START_PAUSE: Duration = Duration::from_millis(10);

/// The stand-ins of one process that connect at a time. More would use up this machine's ports.
const JOINING: usize = 4;

/// The running processes.
pub(super) struct Herd {
    /// The process IDs, each with its number of workers.
    pub(super) processes: Vec<(u32, u32)>,
    reports: Vec<BufReader<File>>,
}

impl Herd {
    /// Starts at least ten processes if there are enough workers, so that one holds a tenth at most.
    pub(super) fn start(site: &Site, shape: Shape) -> Result<Herd, Failure> {
        let fitting = u32::try_from(node::descriptors::limit() / DESCRIPTORS).unwrap_or(u32::MAX);
        let each = shape.workers.div_ceil(10).min(fitting).max(1);
        let folder = site.cluster.folder();
        let invitation = site.invitation(Role::Worker)?;
        let mut herd = Herd { processes: Vec::new(), reports: Vec::new() };
        for first in (0..shape.workers).step_by(each as usize) {
            let count = each.min(shape.workers - first);
            let path = folder.join(format!("lag-{first}"));
            let failed = || format!("open {}", path.display());
            let mut command = node_command(folder, "")?;
            command.args(["bench", "workers", "--stand-ins-of", &site.first_master]);
            command.args(["--workers", &count.to_string(), "--slots", &shape.slots.to_string()]);
            command.args(["--parent", &std::process::id().to_string()]);
            command.envs(invitation.iter().map(|it| ("REMUDA_NODE_JOIN", it)));
            command.stdout(File::create(&path).context(failed)?);
            herd.reports.push(BufReader::new(File::open(&path).context(failed)?));
            let child = command.spawn().context(|| "start workers".into())?;
            herd.processes.push((child.id(), count));
            site.cluster.adopt(child);
        }
        Ok(herd)
    }

    /// Returns the longest time by which a worker was served late since the last call.
    pub(super) fn take_lag(&mut self) -> Duration {
        let lines = self.reports.iter_mut().flat_map(|it| it.lines().map_while(Result::ok));
        Duration(lines.filter_map(|line| line.parse().ok()).max().unwrap_or(0))
    }
}

/// Runs the stand-ins of one process until it is killed. Prints their lag twice a second.
pub(crate) fn serve(master: &str, flags: &Bench) -> Result<(), Failure> {
    flags.parent.map(end_with).transpose()?;
    let failed = || "run the workers".into();
    yield_to_servers()?;
    let invitation = std::env::var("REMUDA_NODE_JOIN").ok();
    let invitation = invitation.map(|it| Credentials::of_invitation(&it).map_err(Failure::usage));
    let invitation = invitation.transpose()?;
    let door = invitation.as_ref().map(connect_as).transpose()?;
    let mut identities = Vec::new();
    for _ in 0..flags.workers.unwrap_or(1) {
        let node = NodeId::from_random(node::random::bits().context(failed)?);
        let key = invitation.as_ref().zip(door.as_ref()).map(|(it, door)| join(door, it, node));
        identities.push((node, key.transpose()?));
    }
    let masters = invitation.map_or_else(|| vec![master.to_owned()], |it| it.masters);
    let mut stand_ins = StandIns::new(masters, ".".into()).context(failed)?;
    for (node, credentials) in identities {
        stand_ins.add(node, credentials, flags.slots.unwrap_or(1)).context(failed)?;
        stand_ins.run_for(START_PAUSE).context(failed)?;
        while stand_ins.joining_count() >= JOINING {
            stand_ins.run_for(START_PAUSE).context(failed)?;
        }
    }
    loop {
        let lag = stand_ins.run_for(Duration::from_millis(500)).context(failed)?;
        output::print(&format!("{}\n", lag.0))?;
    }
}

/// Enters a new key of a worker into the access list.
fn join(door: &Client, invitation: &Credentials, node: NodeId) -> Result<Credentials, Failure> {
    let key = KeyPair::generate().context(|| "draw a key".into())?;
    let role = Role::Worker.to_wire();
    let entry_uuid = node.to_wire();
    let join = AccessJoin { public_key: key.public().0, role, entry_uuid, ..AccessJoin::default() };
    door.ask(&join, &[b""]).or_fail()?;
    Ok(Credentials { key, ..invitation.clone() })
}
