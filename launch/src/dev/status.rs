//! `remuda dev status`: lists the processes of a local cluster and shows which of them lead.

use std::path::Path;

use proto::ids::NodeId;
use proto::status::Role;
use proto::time::Duration;
use serde::Serialize;
use terminal::failure::Failure;
use terminal::output;
use terminal::output::human::Table;

use super::lock;
use super::lookup::{client_of, plan_of};
use super::plan::{Plan, Planned};
use super::record::{self, Process};
use crate::identity::identity_of;

/// How long to wait for a cluster that is electing a leader.
const TIMEOUT: Duration = Duration::from_secs(2);

/// One process, as it is printed.
#[derive(Debug, Serialize, schemars::JsonSchema)]
pub struct ProcessJson {
    /// The name of its folder inside the cluster's folder.
    pub(super) name: String,
    /// The kind of its node.
    #[schemars(with = "remuda::view::Tier")]
    tier: &'static str,
    /// Its node, once it was started.
    node: Option<remuda::Uuid>,
    /// Its process ID, if it is running.
    pub(super) pid: Option<u32>,
    /// Its address for other nodes and clients.
    address: String,
    /// The address on which it publishes telemetry.
    telemetry: String,
    /// True for the leading master and for a primary balancer; unknown if no master responded.
    leads: Option<bool>,
    /// The number of its starts.
    starts: u64,
    /// The way in which it last ended.
    ended: Option<String>,
}

/// Lists the processes of a folder's cluster.
pub fn status(folder: &Path, json: bool) -> Result<(), Failure> {
    let plan = plan_of(folder)?;
    let runs = lock::is_held(folder);
    let processes = if runs { record::read(folder) } else { Vec::new() };
    let leaders = if runs { leaders(&plan, folder)? } else { None };
    let show = |planned: &Planned| {
        let name = planned.name();
        let nothing = Process { name: name.clone(), pid: None, starts: 0, ended: None };
        let process = processes.iter().find(|process| process.name == name).unwrap_or(&nothing);
        let node = identity_of(&Plan::folder_of(folder, planned)).map(|it| it.node);
        let leads = leaders.as_ref().map(|leaders| {
            process.pid.is_some() && node.is_some_and(|node| leaders.contains(&node))
        });
        ProcessJson {
            name,
            tier: planned.tier.name(),
            node: node.map(|node| node.to_uuid()),
            pid: process.pid,
            address: planned.listen.clone(),
            telemetry: planned.telemetry.clone(),
            leads,
            starts: process.starts,
            ended: process.ended.clone(),
        }
    };
    let shown: Vec<ProcessJson> = plan.processes.iter().map(show).collect();
    if json {
        return output::json::print(&shown);
    }
    if !runs {
        let folder = folder.display();
        eprintln!("the cluster in {folder} does not run; start it: remuda dev --dir {folder}");
    }
    output::print(&table(&shown))
}

/// Returns the leading master and the primary balancers, or `None` if no master responds.
fn leaders(plan: &Plan, folder: &Path) -> Result<Option<Vec<NodeId>>, Failure> {
    match client_of(plan, folder, TIMEOUT)?.nodes() {
        Ok(nodes) => Ok(Some(nodes.iter().filter(|it| it.leads).map(|it| it.node).collect())),
        Err(error) => {
            eprintln!("who leads is not known: {}", node::log::chain(&error));
            Ok(None)
        }
    }
}

/// Returns the PID of the cluster's leading master.
pub fn leader_pid(folder: &Path) -> Result<u32, Failure> {
    Ok(leading(folder, Role::Master)?.1)
}

/// Returns the name and PID of the process that leads a tier.
pub fn leading(folder: &Path, tier: Role) -> Result<(String, u32), Failure> {
    let leaders = leaders(&plan_of(folder)?, folder)?.unwrap_or_default();
    for (name, pid) in running(folder, tier)? {
        if leaders.contains(&node(folder, &name)?) {
            return Ok((name, pid));
        }
    }
    Err(Failure::failed(format!("no {tier} leads at present")))
}

/// Returns the names and PIDs of a tier's running processes.
pub fn running(folder: &Path, tier: Role) -> Result<Vec<(String, u32)>, Failure> {
    let plan = plan_of(folder)?;
    let names: Vec<String> = plan.of(tier).map(Planned::name).collect();
    let processes = record::read(folder).into_iter();
    let is_one = |it: &Process| names.contains(&it.name);
    Ok(processes.filter(is_one).filter_map(|it| Some((it.name, it.pid?))).collect())
}

/// Returns the node UUID of a process.
pub fn node(folder: &Path, name: &str) -> Result<NodeId, Failure> {
    let identity = identity_of(&folder.join(name));
    let unknown = || Failure::failed(format!("{name} has no data folder"));
    Ok(identity.ok_or_else(unknown)?.node)
}

fn table(shown: &[ProcessJson]) -> String {
    let mut table = Table::new(&["name", "pid", "leads", "address", "node", "starts", "ended"]);
    for it in shown {
        let leads = match it.leads {
            Some(true) => "yes",
            Some(false) => "no",
            None => "?",
        };
        table.row(vec![
            it.name.clone(),
            it.pid.map(|pid| pid.to_string()).unwrap_or_default(),
            leads.into(),
            it.address.clone(),
            it.node.map(|node| node.to_string()).unwrap_or_default(),
            it.starts.to_string(),
            it.ended.clone().unwrap_or_default(),
        ]);
    }
    table.render()
}
