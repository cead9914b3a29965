//! `remuda nodes`: lists the roster with each node's responsiveness, and forgets nodes that are
//! permanently gone.

use client::logic::answers::NodeSummary;
use client::logic::rings::RingReport;
use proto::access::without_key;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::ring;
use crate::failure::Failure;
use crate::flags::{ForgetNodes, OutputArgs};
use crate::output::human::Table;
use crate::output::{self, json};

/// The JSON form of a node.
#[derive(Debug, Serialize)]
struct NodeJson {
    node: String,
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
    fn of((node, answers): (NodeSummary, bool), ring: Option<&RingReport>) -> NodeJson {
        NodeJson {
            answers,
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
    let nodes = client.nodes().or_fail()?;
    let statuses = client.statuses(&nodes).or_fail()?;
    let standing = ring::beside(&client);
    let shown = nodes.into_iter().zip(statuses).map(|(node, status)| {
        let shown = NodeJson::of((node, status.is_some()), standing.as_ref());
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
    let mut table = Table::new(&head);
    for it in shown {
        let leads = if it.leads { "yes" } else { "" };
        let answers = if it.answers { "yes" } else { "no" };
        let count = |it: u64| if it > 0 { it.to_string() } else { String::new() };
        let (group, slots) = (count(it.group), count(it.slots.into()));
        let (leads, answers) = (leads.to_owned(), answers.to_owned());
        let ring = it.ring.unwrap_or_default().to_owned();
        let tier = it.tier.to_owned();
        let inputs = it.inputs.unwrap_or_default();
        table.row(vec![tier, it.node, group, leads, ring, answers, it.address, slots, inputs]);
    }
    output::print(&table.render())
}

/// Removes permanently gone nodes from the roster. Removes none if any of them still responds.
pub(crate) fn forget(flags: &ForgetNodes) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let roster = client.nodes().or_fail()?;
    let mut gone: Vec<NodeSummary> = Vec::new();
    for text in &flags.nodes {
        let node = named(&roster, text)?;
        if !gone.contains(node) {
            gone.push(node.clone());
        }
    }
    let answering = client.answering(&gone).or_fail()?;
    if let Some((node, _)) = gone.iter().zip(answering).find(|(_, answers)| *answers) {
        return Err(Failure::failed(format!(
            "{} still responds and cannot be forgotten",
            described(node)
        ))
        .hint("stop it first"));
    }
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
        show_forgotten(forgotten, flags.listing.json)?;
    }
    failure.map_or(Ok(()), Err)
}

fn show_forgotten(forgotten: Vec<NodeSummary>, as_json: bool) -> Result<(), Failure> {
    if as_json {
        let shown = forgotten.into_iter().map(|node| NodeJson::of((node, false), None));
        return json::print(&shown.collect::<Vec<NodeJson>>());
    }
    let lines = forgotten.iter().map(|node| format!("{} is forgotten\n", described(node)));
    output::print(&lines.collect::<String>())
}

/// Describes a node for use in a message.
pub(super) fn described(node: &NodeSummary) -> String {
    format!("{} {} at {}", node.role, node.node, node.plain_address())
}

/// Finds a node by its UUID, a prefix of its UUID, or its address.
pub(super) fn named<'a>(roster: &'a [NodeSummary], text: &str) -> Result<&'a NodeSummary, Failure> {
    let digits: String = text.chars().filter(|digit| *digit != '-').collect();
    let is_beginning = !digits.is_empty() && digits.chars().all(|digit| digit.is_ascii_hexdigit());
    let digits = digits.to_lowercase();
    let is_meant = |node: &&NodeSummary| {
        node.plain_address() == without_key(text)
            || is_beginning && format!("{:032x}", node.node.0).starts_with(&digits)
    };
    let mut meant = roster.iter().filter(is_meant);
    match (meant.next(), meant.next()) {
        (Some(node), None) => Ok(node),
        (Some(one), Some(other)) => {
            let (one, other) = (described(one), described(other));
            Err(Failure::usage(format!("{text:?} is ambiguous: {one} or {other}"))
                .hint("give more digits of its UUID"))
        }
        (None, _) => Err(Failure::failed(format!("there is no node {text:?}"))
            .hint("see which there are: remuda nodes")),
    }
}

/// Extracts from a worker's status how it provides inputs to its tasks.
fn inputs_of(status: &serde_json::Value) -> Option<String> {
    status.get("inputs")?.as_str().map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use proto::ids::NodeId;

    use super::*;
    use crate::commands::ring::tests::summary;

    fn node(number: u128, address: &str) -> NodeSummary {
        NodeSummary { address: address.to_owned(), ..summary(number) }
    }

    #[test]
    fn only_a_worker_status_has_an_inputs_field() {
        let inputs_of = |text: &str| inputs_of(&serde_json::from_str(text).ok()?);
        assert_eq!(inputs_of(r#"{"slots":1,"inputs":"erofs"}"#).as_deref(), Some("erofs"));
        for status in ["", "{}", r#"{"inputs":3}"#, "["] {
            assert_eq!(inputs_of(status), None, "{status}");
        }
    }

    #[test]
    fn a_node_is_selected_by_uuid_prefix_or_address() {
        let (one, other) = (0x12ab << 112, 0x12cd << 112);
        let roster = [node(one, "tcp://a:1"), node(other, "tcp://a:2"), node(7, "tcp://a:2")];
        let meant = |text: &str| named(&roster, text).ok().map(|it| it.node.0);
        assert_eq!(meant("12ab"), Some(one));
        assert_eq!(meant("12CD0000-00"), Some(other));
        assert_eq!(meant(&NodeId(7).to_string()), Some(7));
        assert_eq!(meant("tcp://a:1"), Some(one));
        // The second text is ambiguous because a node has reused another node's address.
        for text in ["12", "tcp://a:2", "tcp://a:3", "", "-", "worker"] {
            assert_eq!(meant(text), None, "{text}");
        }
    }
}
