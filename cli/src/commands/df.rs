//! `remuda df`: shows the used and free space of the storage nodes, and the use of owners.

use client::StorageState;
use client::logic::answers::NodeSummary;
use client::logic::rings::RingReport;
use proto::status::RingState;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::owners::{self, OwnerJson};
use super::ring;
use crate::failure::Failure;
use crate::flags::OutputArgs;
use crate::output::human::Table;
use crate::output::{self, json};
use crate::quantity::format_bytes;

/// The JSON form of a storage node. Values that only the node knows are `None` if it is
/// unresponsive.
#[derive(Debug, Serialize)]
struct StorageNodeJson {
    node: String,
    name: String,
    address: String,
    zone: String,
    answers: bool,
    /// The node's state in the ring.
    ring: Option<&'static str>,
    /// The number of under-replicated blocks that the node knows of.
    lacking: Option<u64>,
    /// The size of the node's file system.
    total_bytes: Option<u64>,
    /// The free space on that file system.
    free_bytes: Option<u64>,
    /// The total size of the stored blocks.
    used_bytes: Option<u64>,
    blocks: Option<u64>,
    /// The number of damaged blocks found since the node started.
    damaged: Option<u64>,
}

/// The JSON form of all storage nodes.
#[derive(Debug, Serialize)]
struct StorageNodesJson {
    /// The default number of replicas per file.
    replicas: usize,
    nodes: Vec<StorageNodeJson>,
    owners: Vec<OwnerJson>,
}

/// Runs `remuda df`.
pub(crate) fn run(flags: &OutputArgs) -> Result<(), Failure> {
    let client = connect(&flags.cluster_args)?;
    let replicas = client.ring().or_fail()?.replica_count;
    let (standing, roster) = (ring::beside(&client), client.roster().or_fail()?);
    let nodes = client.storage().or_fail()?.into_iter();
    let mut nodes: Vec<StorageNodeJson> =
        nodes.map(|it| shown(it, &roster, standing.as_ref())).collect();
    nodes.sort_by(|one, other| one.address.cmp(&other.address));
    let space = StorageNodesJson { replicas, nodes, owners: owners::list(&client) };
    if flags.json {
        return json::print(&space);
    }
    output::print(&table(&space))?;
    if let Some(count) = standing.as_ref().map(ring::lacking).filter(|count| *count > 0) {
        output::note(&format!("{count} blocks have too few replicas; see remuda ring status"));
    }
    let silent = space.nodes.iter().filter(|it| !it.answers).count();
    if silent > 0 {
        output::note(&format!("{silent} storage nodes do not respond; see remuda health"));
    }
    Ok(())
}

fn shown(
    (node, state): (NodeSummary, Option<StorageState>),
    roster: &client::Roster,
    standing: Option<&RingReport>,
) -> StorageNodeJson {
    let on_ring = ring::state_of(standing, node.node);
    StorageNodeJson {
        ring: on_ring.map(|it| it.state.name()),
        lacking: on_ring.map(|it| it.progress.lacking_count),
        node: node.node.to_string(),
        name: roster.profile(node.node).name.clone(),
        address: node.plain_address().to_owned(),
        zone: node.zone,
        answers: state.is_some(),
        total_bytes: state.map(|it| it.total_bytes),
        free_bytes: state.map(|it| it.free_bytes),
        used_bytes: state.map(|it| it.counters.block_bytes),
        blocks: state.map(|it| it.counters.block_count),
        damaged: state.map(|it| it.counters.damaged_count),
    }
}

/// Returns the state column: `down`, `ok`, or the ring state of a node that is not a regular
/// member.
fn state(node: &StorageNodeJson) -> &'static str {
    match node.ring {
        _ if !node.answers => "down",
        Some(ring) if ring != RingState::Member.name() => ring,
        _ => "ok",
    }
}

fn table(space: &StorageNodesJson) -> String {
    let bytes = |bytes: Option<u64>| bytes.map(format_bytes).unwrap_or_default();
    let count = |count: Option<u64>| count.map(|it| it.to_string()).unwrap_or_default();
    let mut table =
        Table::new(&["address", "state", "used", "blocks", "free", "of", "node", "name"]);
    for it in &space.nodes {
        table.row(vec![
            it.address.clone(),
            state(it).to_owned(),
            bytes(it.used_bytes),
            count(it.blocks),
            bytes(it.free_bytes),
            bytes(it.total_bytes),
            it.node.clone(),
            it.name.clone(),
        ]);
    }
    let known = space.nodes.iter().filter_map(|it| it.used_bytes);
    let used: u64 = known.sum();
    let sum = format!(
        "{} used, including all {} replicas of each file\n",
        format_bytes(used),
        space.replicas
    );
    table.render() + &sum + &owners::table(&space.owners)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unresponsive_node_is_listed_as_down() {
        let nodes = vec![
            StorageNodeJson {
                node: "n1".into(),
                name: "a".into(),
                address: "tcp://a:1".into(),
                zone: String::new(),
                answers: true,
                ring: Some("draining"),
                lacking: Some(0),
                total_bytes: Some(10 << 30),
                free_bytes: Some(5 << 30),
                used_bytes: Some(3 << 20),
                blocks: Some(7),
                damaged: Some(0),
            },
            StorageNodeJson {
                node: "n2".into(),
                name: String::new(),
                address: "tcp://b:1".into(),
                zone: String::new(),
                answers: false,
                ring: Some("member"),
                lacking: Some(0),
                total_bytes: None,
                free_bytes: None,
                used_bytes: None,
                blocks: None,
                damaged: None,
            },
        ];
        assert_eq!(
            table(&StorageNodesJson { replicas: 2, nodes, owners: Vec::new() }),
            "ADDRESS    STATE     USED     BLOCKS  FREE     OF        NODE  NAME\n\
             tcp://a:1  draining  3.0 MiB  7       5.0 GiB  10.0 GiB  n1    a\n\
             tcp://b:1  down      -        -       -        -         n2    -\n\
             3.0 MiB used, including all 2 replicas of each file\n"
        );
    }
}
