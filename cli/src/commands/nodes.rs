//! `remuda nodes`: lists the roster with each node's responsiveness, and forgets nodes that are
//! permanently gone.

use std::collections::BTreeSet;

use client::Roster;
use client::logic::answers::NodeSummary;
use client::logic::rings::RingReport;
use proto::ids::NodeId;
use proto::status::Role;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::ring;
use super::roster::{described, select};
use super::survey::Survey;
use crate::failure::Failure;
use crate::flags::{ForgetNodes, OutputArgs};
use crate::output::human::Table;
use crate::output::{self, json};

/// The JSON form of a node.
#[derive(Debug, Serialize)]
struct NodeJson {
    node: String,
    name: String,
    /// The reason why a worker is drained, or `None` if it takes tasks.
    drained: Option<String>,
    tier: &'static str,
    leads: bool,
    /// True if the node responded to this command.
    answers: bool,
    address: String,
    telemetry: String,
    incarnation: u64,
    group: u64,
    slots: u32,
    zone: String,
    /// The identifier of the node's machine, or `None` if unknown.
    machine: Option<String>,
    /// The ring state of a storage node, if known.
    ring: Option<&'static str>,
    /// The way in which a responding worker provides inputs to its tasks.
    inputs: Option<String>,
    /// The named resources of a worker that responds.
    resources: Option<serde_json::Value>,
}

impl NodeJson {
    fn of(roster: &Roster, node: NodeSummary, ring: Option<&RingReport>) -> NodeJson {
        let profile = roster.profile(node.node);
        NodeJson {
            name: profile.name.clone(),
            drained: profile.drain.clone(),
            answers: false,
            inputs: None,
            resources: None,
            ring: ring::state_of(ring, node.node).map(|it| it.state.name()),
            node: node.node.to_string(),
            tier: node.role.name(),
            leads: node.leads,
            address: node.plain_address().to_owned(),
            telemetry: node.telemetry_address,
            incarnation: node.incarnation.0,
            group: node.group,
            slots: node.slot_count,
            zone: node.zone,
            machine: (!node.machine.is_nil()).then(|| node.machine.to_string()),
        }
    }
}

/// Lists the nodes.
pub(crate) fn list(flags: &OutputArgs) -> Result<(), Failure> {
    let client = connect(&flags.cluster_args)?;
    let roster = client.roster().or_fail()?;
    let statuses = client.statuses(&roster.nodes).or_fail()?;
    let standing = ring::beside(&client);
    let shown = roster.nodes.iter().zip(statuses).map(|(node, status)| {
        let shown = NodeJson::of(&roster, node.clone(), standing.as_ref());
        let shown = NodeJson { answers: status.is_some(), ..shown };
        let status = status.and_then(|it| serde_json::from_str::<serde_json::Value>(&it).ok());
        let inputs = status.as_ref().and_then(inputs_of);
        NodeJson { inputs, resources: status.and_then(|it| it.get("resources").cloned()), ..shown }
    });
    let mut shown: Vec<NodeJson> = shown.collect();
    shown.sort_by(|one, other| (one.tier, &one.address).cmp(&(other.tier, &other.address)));
    if flags.json {
        return json::print(&shown);
    }
    let head = ["tier", "node", "group", "leads", "ring", "answers", "address", "slots", "inputs"];
    let mut table = Table::new(&[&head[..], &["name", "drained"]].concat());
    for it in shown {
        let leads = if it.leads { "yes" } else { "" };
        let answers = if it.answers { "yes" } else { "no" };
        let count = |it: u64| if it > 0 { it.to_string() } else { String::new() };
        let (group, slots) = (count(it.group), count(it.slots.into()));
        let (leads, answers) = (leads.to_owned(), answers.to_owned());
        let ring = it.ring.unwrap_or_default().to_owned();
        let tier = it.tier.to_owned();
        let inputs = it.inputs.unwrap_or_default();
        let drained = it.drained.map(|why| if why.is_empty() { "yes".to_owned() } else { why });
        let cells = [tier, it.node, group, leads, ring, answers, it.address, slots, inputs];
        table.row([&cells[..], &[it.name, drained.unwrap_or_default()]].concat());
    }
    output::print(&table.render())
}

/// Removes permanently gone nodes from the roster. Removes none if any of them still responds.
pub(crate) fn forget(flags: &ForgetNodes) -> Result<(), Failure> {
    let (survey, mut client) = Survey::take(&flags.listing.cluster_args)?;
    client.set_timeout(super::connect::TIMEOUT);
    let roster = &survey.roster;
    let alive: BTreeSet<NodeId> =
        survey.nodes.iter().filter(|it| survey.is_alive(it)).map(|it| it.node.node).collect();
    if flags.silent && survey.of(Role::Balancer).iter().all(|it| it.status.is_none()) {
        return Err(Failure::failed("no balancer answers, and only they know the silent workers")
            .hint("start one, run this where they can be reached, or name the workers"));
    }
    let is_gone = |it: &&NodeSummary| !alive.contains(&it.node);
    let workers = roster.nodes.iter().filter(|it| flags.silent && it.role == Role::Worker);
    let mut gone: Vec<NodeSummary> = workers.filter(is_gone).cloned().collect();
    for text in &flags.nodes {
        // A machine that was set up again has its old nodes' name.
        let meant = select(roster, text, None)?;
        if let Some(node) = meant.first().filter(|_| !meant.iter().any(is_gone)) {
            let text =
                format!("{} still responds and cannot be forgotten", described(roster, node));
            return Err(Failure::failed(text).hint("stop it first"));
        }
        gone.extend(meant.into_iter().filter(is_gone).cloned());
    }
    let mut seen = BTreeSet::new();
    gone.retain(|it| seen.insert(it.node));
    let mut forgotten = Vec::new();
    let mut failure = None;
    for node in gone {
        match client.forget_node(node.node, node.incarnation).or_fail() {
            Ok(_) => forgotten.push(node),
            Err(error) => {
                failure = Some(error);
                break;
            }
        }
    }
    if failure.is_none() || !forgotten.is_empty() {
        show_forgotten(roster, forgotten, &flags.listing)?;
    }
    failure.map_or(Ok(()), Err)
}

fn show_forgotten(
    roster: &Roster,
    forgotten: Vec<NodeSummary>,
    flags: &OutputArgs,
) -> Result<(), Failure> {
    if flags.json {
        let shown = forgotten.into_iter().map(|node| NodeJson::of(roster, node, None));
        return json::print(&shown.collect::<Vec<NodeJson>>());
    }
    let lines = forgotten.iter().map(|it| format!("{} is forgotten\n", described(roster, it)));
    output::print(&lines.collect::<String>())
}

/// Extracts from a worker's status how it provides inputs to its tasks.
fn inputs_of(status: &serde_json::Value) -> Option<String> {
    status.get("inputs")?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_worker_status_has_an_inputs_field() {
        let inputs_of = |text: &str| inputs_of(&serde_json::from_str(text).ok()?);
        assert_eq!(inputs_of(r#"{"slots":1,"inputs":"erofs"}"#).as_deref(), Some("erofs"));
        for status in ["", "{}", r#"{"inputs":3}"#, "["] {
            assert_eq!(inputs_of(status), None, "{status}");
        }
    }
}
