//! Lists and removes the members of the Raft group.

use client::logic::answers::NodeSummary;
use client::{Client, ClientError};
use proto::access::key_of;
use proto::ids::{Incarnation, LogIndex, MachineId, NodeId};
use proto::messages::recovery::{MemberQuery, MemberRemove};
use proto::status::Role;

use super::keys;
use super::nodes::named;
use crate::error::{Error, Result};

/// A member of the Raft group.
#[derive(Clone, Debug)]
pub struct Member {
    id: u64,
    /// False while it only learns.
    pub is_voter: bool,
    /// Nil for a master that is not in the roster yet.
    pub node: NodeId,
    /// Its entry, as the roster would have it.
    pub summary: NodeSummary,
}

/// Returns the members in the order of their addresses.
pub fn members(client: &Client) -> Result<Vec<Member>> {
    let reply = client.ask(&MemberQuery::default(), &[])?;
    let mut members = Vec::new();
    for entry in reply.open() {
        let (entry, [address]) = entry?;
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

/// Returns the entries of members.
pub fn summaries(members: &[Member]) -> Vec<NodeSummary> {
    members.iter().map(|it| it.summary.clone()).collect()
}

/// Returns the addresses of the masters that vote, with their keys.
pub fn voters(client: &Client) -> Result<Vec<String>> {
    Ok(members(client)?.into_iter().filter(|it| it.is_voter).map(|it| it.summary.address).collect())
}

/// Removes the master that `text` selects, unless the others would have no majority. Returns that
/// master, and the number of voters that remain.
pub fn remove(client: &Client, text: &str) -> Result<(NodeSummary, usize)> {
    let members = members(client)?;
    let mut roster = client.roster()?;
    roster.nodes = summaries(&members);
    let meant = named(&roster, text, Role::Master)?;
    let answering = client.answering(&roster.nodes)?;
    let (gone, others): (Vec<_>, Vec<_>) =
        members.iter().zip(answering).partition(|(it, _)| it.summary == *meant);
    let Some((gone, _)) = gone.first() else { return Err(ClientError::OtherAnswer.into()) };
    let learners = || others.iter().filter(|(it, _)| !it.is_voter && gone.is_voter);
    if let Some((learner, _)) = learners().find(|(_, answers)| !answers) {
        let address = learner.summary.plain_address();
        return Err(Error::failed(format!("{address} would take its place, but does not answer"))
            .with_hint("start that master, or remove it first"));
    }
    let voters: Vec<_> =
        others.iter().filter(|(it, _)| it.is_voter).chain(learners().take(1)).collect();
    if voters.iter().filter(|(_, answers)| *answers).count() <= voters.len() / 2 {
        return Err(Error::failed("the remaining masters would have no majority that answers")
            .with_hint("first start the master that replaces it, or remove one that is down"));
    }
    client.ask(&MemberRemove { member: gone.id, ..MemberRemove::default() }, &[])?;
    // The leader revokes the key of a master that was in the roster.
    if gone.node.is_nil()
        && let Some(key) = key_of(&meant.address)
    {
        keys::revoke(client, key)?;
    }
    Ok((meant.clone(), voters.len()))
}
