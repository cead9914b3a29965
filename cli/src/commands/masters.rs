//! `remuda cluster masters` and `remuda cluster remove`: list and remove members of the Raft group.

use client::Client;
use client::logic::answers::NodeSummary;
use proto::access::key_of;
use proto::ids::{Incarnation, LogIndex, MachineId, NodeId};
use proto::messages::access::AccessRevoke;
use proto::messages::recovery::{MemberQuery, MemberRemove};
use proto::status::Role;

use super::connect::{OrFail, connect};
use super::roster::named;
use crate::failure::Failure;
use crate::flags::ClusterArgs;
use crate::output;
use crate::output::human::Table;

/// A member of the Raft group.
pub(crate) struct Member {
    id: u64,
    pub(crate) is_voter: bool,
    /// Nil for a master that is not in the roster yet.
    pub(super) node: NodeId,
    pub(crate) summary: NodeSummary,
}

pub(crate) fn members(client: &Client) -> Result<Vec<Member>, Failure> {
    let reply = client.ask(&MemberQuery::default(), &[]).or_fail()?;
    let mut members = Vec::new();
    for entry in reply.open() {
        let (entry, [address]) = entry.or_fail()?;
        let node = entry.entry_uuid.into();
        let summary = NodeSummary {
            node,
            role: Role::Master,
            incarnation: Incarnation(0),
            leads: entry.leads == 1,
            group: 0,
            slot_count: 0,
            index: LogIndex(0),
            machine: MachineId(0),
            address: String::from_utf8_lossy(address).into_owned(),
            telemetry_address: String::new(),
            zone: String::new(),
        };
        members.push(Member { id: entry.member, is_voter: entry.is_voter == 1, node, summary });
    }
    members.sort_by(|one, other| one.summary.address.cmp(&other.summary.address));
    Ok(members)
}

fn summaries(members: &[Member]) -> Vec<NodeSummary> {
    members.iter().map(|it| it.summary.clone()).collect()
}

/// Runs `remuda cluster masters`.
pub(super) fn list(cluster: &ClusterArgs) -> Result<(), Failure> {
    let client = connect(cluster)?;
    let members = members(&client)?;
    let answering = client.answering(&summaries(&members)).or_fail()?;
    let roster = client.roster().or_fail()?;
    let mut table = Table::new(&["address", "state", "answers", "node", "name"]);
    for (it, answers) in members.iter().zip(answering) {
        let state = match (it.summary.leads, it.is_voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "learner",
        };
        let node = if it.node.is_nil() { String::new() } else { it.node.to_string() };
        let answers = if answers { "yes" } else { "no" };
        let (address, name) = (it.summary.plain_address(), &roster.profile(it.node).name);
        table.row(vec![address.into(), state.into(), answers.into(), node, name.clone()]);
    }
    output::print(&table.render())
}

/// Runs `remuda cluster remove`.
pub(super) fn remove(text: &str, cluster: &ClusterArgs) -> Result<(), Failure> {
    let client = connect(cluster)?;
    let members = members(&client)?;
    let mut roster = client.roster().or_fail()?;
    roster.nodes = summaries(&members);
    let meant = named(&roster, text, Role::Master)?;
    let answering = client.answering(&roster.nodes).or_fail()?;
    let (gone, others): (Vec<_>, Vec<_>) =
        members.iter().zip(answering).partition(|(it, _)| it.summary == *meant);
    let Some((gone, _)) = gone.first() else { return Ok(()) };
    let learners = || others.iter().filter(|(it, _)| !it.is_voter && gone.is_voter);
    if let Some((learner, _)) = learners().find(|(_, answers)| !answers) {
        let address = learner.summary.plain_address();
        return Err(Failure::failed(format!(
            "{address} would take its place, but does not answer"
        ))
        .hint("start that master, or remove it first"));
    }
    let voters: Vec<_> =
        others.iter().filter(|(it, _)| it.is_voter).chain(learners().take(1)).collect();
    if voters.iter().filter(|(_, answers)| *answers).count() <= voters.len() / 2 {
        return Err(Failure::failed("the remaining masters would have no majority that answers")
            .hint("first start the master that replaces it, or remove one that is down"));
    }
    client.ask(&MemberRemove { member: gone.id, ..MemberRemove::default() }, &[]).or_fail()?;
    // The leader revokes the key of a master that was in the roster.
    if let Some(key) = key_of(&meant.address).filter(|_| gone.node.is_nil()) {
        let revoke = AccessRevoke { public_key: key.0, ..AccessRevoke::default() };
        client.ask(&revoke, &[b""]).or_fail()?;
    }
    if voters.len() % 2 == 0 {
        output::note("an even number of masters survives no more failures than one fewer");
    }
    let address = meant.plain_address();
    output::print(&format!("{address} is no master any more: stop it and delete its data folder\n"))
}
