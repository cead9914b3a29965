//! The leader's view of the storage nodes, and the blocks that lack replicas.

use std::time::Duration;

use client::logic::answers::Answer;
use client::logic::jobs::Request;
use client::logic::ring_progress::BlockCount;
use client::logic::rings::{NodeRingReport, RingReport};
use client::{Client, Roster};
use node::display::span;
use proto::ids::NodeId;
use proto::status::{RingAction, Role};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::blocking::Cluster;
use crate::error::Result;
use crate::view::numbers::seconds;
use crate::view::words::{BlockKind, RingState};

/// How long other views wait for the ring as extra information. They must also work without a leader.
const REPORT_TIMEOUT: proto::time::Duration = proto::time::Duration::from_secs(2);

/// The ring of storage nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Ring {
    /// The newest version of the ring.
    pub version: u64,
    /// The oldest version that may still place blocks; equal to `version` if no blocks are moving.
    pub oldest_version: u64,
    /// The register shards that have not yet moved to the newest version.
    pub register_parts: u64,
    /// The default number of replicas of a file.
    pub replicas: u32,
    /// The number of partitions; a block's UUID selects its partition.
    pub partitions: u64,
    /// The number of `remuda ring rebalance` requests.
    pub pass_round: u64,
    /// The number of `remuda ring scrub` requests.
    pub scrub_round: u64,
    /// The current garbage collection round.
    pub sweep_round: u64,
    /// The last requested garbage collection round; 0 if there was no request.
    pub sweep_target: u64,
    /// The nodes that were removed for being unresponsive and may hold the only replicas of some files.
    pub missed_nodes: u64,
    /// The current activity as sentences.
    pub text: Vec<String>,
    /// The storage nodes, by address.
    pub nodes: Vec<RingNode>,
}

/// A storage node, with the counters of its last report to the leading master.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct RingNode {
    /// The node's UUID.
    pub node: Uuid,
    /// Its name; empty for a node that has not started since release 0.2.0.
    pub name: String,
    /// Its address for other nodes and clients.
    pub address: String,
    /// Its failure zone.
    pub zone: String,
    /// Its share relative to the others.
    pub weight: u32,
    /// `spare`: registered, but not on the ring; `draining`: moving its data away; `drained`: safe to
    /// stop; `removed`: its replicas do not count.
    pub state: RingState,
    /// The time since the leading master last heard from it, if it ever did.
    #[serde(rename = "silent_seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub unheard_for: Option<Duration>,
    /// The time until it is removed for being unresponsive, if that is pending.
    #[serde(rename = "removal_seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub removal_in: Option<Duration>,
    /// The newest version that it knows.
    pub ring_version: u64,
    /// The newest version for which it has confirmed that its blocks are on the right nodes.
    pub passed_version: u64,
    /// The last `rebalance` round that it completed.
    pub pass_round: u64,
    /// The last `scrub` round that it completed.
    pub scrub_round: u64,
    /// The number of its blocks.
    pub blocks: u64,
    /// The total size of its blocks.
    pub block_bytes: u64,
    /// The blocks that the current replica check has finished.
    pub pass_done: u64,
    /// The total blocks of the current replica check; 0 if none is running.
    pub pass_total: u64,
    /// Its blocks that were under-replicated at the last check.
    pub lacking: u64,
    /// Its misplaced blocks, which belong to other nodes.
    pub foreign: u64,
    /// The blocks that it sent to other nodes since it started.
    pub moved: u64,
    /// The total size of these blocks.
    pub moved_bytes: u64,
    /// The blocks that the current scrub has verified.
    pub scrub_done: u64,
    /// The total blocks of the current scrub; 0 if none is running.
    pub scrub_total: u64,
    /// The damaged blocks found since it started.
    pub damaged: u64,
    /// The damaged blocks that it repaired from other nodes.
    pub mended: u64,
    /// The last garbage collection round that it completed.
    pub swept_round: u64,
    /// The blocks that garbage collection deleted since the node started.
    pub swept: u64,
    /// The size of its file system.
    pub total_bytes: u64,
    /// The free space on its file system.
    pub free_bytes: u64,
}

/// The blocks that have fewer replicas than they should.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LackingBlocks {
    /// At most 4,096 blocks for each storage node.
    pub blocks: Vec<LackingBlock>,
    /// The number of all such blocks.
    pub total: u64,
}

/// A block that has fewer replicas than it should.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct LackingBlock {
    /// The block. A file of up to 4 MiB has the UUID of its only block; a larger file has the UUID of
    /// its manifest.
    pub block: Uuid,
    /// Its kind.
    pub kind: BlockKind,
    /// Its size.
    pub bytes: u64,
    /// A storage node that has it.
    pub holder: Uuid,
    /// The number of nodes that should have it.
    pub owners: usize,
    /// The owners that did not confirm their replica.
    pub missing: Vec<Uuid>,
}

/// # The ring
impl Cluster {
    /// Returns the leading master's view of the storage nodes.
    pub fn ring(&self) -> Result<Ring> {
        Ok(Ring::of(&self.client().ring_status()?, &self.client().roster()?))
    }

    /// Lists the blocks that have fewer replicas than they should.
    pub fn lacking_blocks(&self) -> Result<LackingBlocks> {
        let mut nodes = self.client().nodes()?;
        nodes.retain(|node| node.role == Role::Storage);
        let found = self.client().lacking(&nodes)?;
        let blocks = found.blocks.into_iter().map(|it| LackingBlock {
            block: it.block.to_uuid(),
            kind: match it.kind {
                proto::status::BlockKind::Content => BlockKind::Content,
                proto::status::BlockKind::Manifest => BlockKind::Manifest,
            },
            bytes: it.bytes,
            holder: it.holder.to_uuid(),
            owners: it.owner_count,
            missing: it.missing.into_iter().map(NodeId::to_uuid).collect(),
        });
        Ok(LackingBlocks { blocks: blocks.collect(), total: found.total })
    }
}

impl Ring {
    fn of(report: &RingReport, roster: &Roster) -> Ring {
        let mut nodes: Vec<RingNode> =
            report.nodes.iter().map(|it| RingNode::of(it, roster)).collect();
        nodes.sort_by(|one, other| (&one.address, one.node).cmp(&(&other.address, other.node)));
        Ring {
            version: report.version.0,
            oldest_version: report.oldest.0,
            register_parts: report.register_parts,
            replicas: report.replica_count,
            partitions: report.partition_count,
            pass_round: report.pass_round,
            scrub_round: report.scrub_round,
            sweep_round: report.sweep_round,
            sweep_target: report.sweep_target,
            missed_nodes: report.missed_count,
            text: [movement(report, roster), maintenance(report)].concat(),
            nodes,
        }
    }
}

impl RingNode {
    /// The time without a report after which a node counts as unresponsive. Nodes report every second.
    pub const UNRESPONSIVE_AFTER: Duration = Duration::from_secs(3);

    fn of(report: &NodeRingReport, roster: &Roster) -> RingNode {
        let known = roster.nodes.iter().find(|it| it.node == report.node);
        let it = &report.progress;
        RingNode {
            node: report.node.to_uuid(),
            name: roster.profile(report.node).name.clone(),
            address: known.map(|known| known.plain_address().to_owned()).unwrap_or_default(),
            zone: known.map(|known| known.zone.clone()).unwrap_or_default(),
            weight: report.weight,
            state: RingState::of(report.state),
            unheard_for: report.silent.map(|span| span.to_std()),
            removal_in: report.removal.map(|span| span.to_std()),
            ring_version: it.ring_version,
            passed_version: it.passed_version,
            pass_round: it.pass_round,
            scrub_round: it.scrub_round,
            blocks: it.block_count,
            block_bytes: it.block_bytes,
            pass_done: it.pass_done,
            pass_total: it.pass_total,
            lacking: it.lacking_count,
            foreign: it.foreign_count,
            moved: it.moved_count,
            moved_bytes: it.moved_bytes,
            scrub_done: it.scrub_done,
            scrub_total: it.scrub_total,
            damaged: it.damaged_count,
            mended: it.mended_count,
            swept_round: it.swept_round,
            swept: it.swept_count,
            total_bytes: it.total_bytes,
            free_bytes: it.free_bytes,
        }
    }
}

/// Fetches the ring as extra information. Returns `None` on an error or after a short timeout.
pub(crate) fn report_if_quick(client: &Client) -> Option<RingReport> {
    match client.begin(Request::RingStatus).wait_for(REPORT_TIMEOUT).ok()?? {
        Ok(Answer::RingStatus(report)) => Some(report),
        Ok(_) | Err(_) => None,
    }
}

/// Returns true if the leader hears from a storage node.
pub(crate) fn is_heard(node: &NodeRingReport) -> bool {
    node.silent.is_some_and(|span| span.to_std() < RingNode::UNRESPONSIVE_AFTER)
}

/// Returns a warning if files may be unavailable because their nodes were removed from the ring.
pub(crate) fn missed(report: &RingReport) -> Option<String> {
    (report.missed_count > 0).then(|| {
        format!(
            "{} storage nodes stopped responding and were removed from the ring; \
                files that only they have are unavailable: restart them, or give the \
                files up with remuda ring remove",
            report.missed_count
        )
    })
}

/// Describes the data that moves, and the nodes that it waits for.
fn movement(report: &RingReport, roster: &Roster) -> Vec<String> {
    let version = report.version.0;
    let mut lines = vec![if report.oldest == report.version {
        format!("ring version {version}: nothing moves")
    } else {
        let through = report.members().filter(|it| it.progress.passed_version >= version).count();
        let BlockCount { done, total } = report.progress(RingAction::Add);
        format!(
            "ring version {version}: some blocks are still placed by older versions (from {}); \
             {through} of {} nodes are finished, {done} of {total} blocks are in place",
            report.oldest,
            report.members().count(),
        )
    }];
    for node in report.members().filter(|it| !is_heard(it)) {
        let Some(unheard_for) = node.silent.map(span) else { continue };
        let name = roster.name(node.node);
        let address = RingNode::of(node, roster).address;
        let removal = node.removal.map(|it| format!(", and is taken off the ring in {}", span(it)));
        let removal = removal.unwrap_or_default();
        lines.push(format!(
            "storage node {name} at {address} has not responded for {unheard_for}{removal}"
        ));
    }
    if let count @ 1.. = report.register_parts {
        lines.push(format!("{count} register shards have not moved to version {version} yet"));
    }
    lines.into_iter().chain(missed(report)).collect()
}

/// Describes repairs, scrubs and garbage collection.
fn maintenance(report: &RingReport) -> Vec<String> {
    let mut lines = Vec::new();
    let members = || report.members().map(|it| &it.progress);
    if let count @ 1.. = report.lacking_count() {
        lines.push(format!(
            "{count} blocks have fewer replicas than they should: remuda ring lacking"
        ));
    }
    if !report.is_done(RingAction::Scrub, report.version, report) {
        let BlockCount { done, total } = report.progress(RingAction::Scrub);
        lines.push(format!("requested scrub: {done} of {total} blocks are checked"));
    }
    let RingReport { sweep_round: round, sweep_target: target, .. } = *report;
    if round < target || !report.is_done(RingAction::Sweep, report.version, report) {
        let what = match report.is_marked {
            true => "storage nodes are deleting unused blocks",
            false => "a worker lists the blocks that are in use",
        };
        lines.push(format!("requested garbage collection, round {round} of {target}: {what}"));
    }
    let repaired: u64 = members().map(|it| it.mended_count).sum();
    if let damaged @ 1.. = members().map(|it| it.damaged_count).sum::<u64>() {
        lines.push(format!("{damaged} damaged blocks were found, {repaired} of them repaired"));
    }
    lines
}

#[cfg(test)]
mod tests {
    use proto::ids::RingVersion;
    use proto::messages::node::StorageProgress;
    use proto::status::RingState::{Draining, Member, Removed};

    use super::*;
    use crate::view::tests::{member, report, summary};

    #[test]
    fn a_changing_ring_names_the_nodes_that_it_waits_for() {
        let new = StorageProgress { ring_version: 7, ..Default::default() };
        let passed = StorageProgress {
            passed_version: 7,
            block_count: 10,
            damaged_count: 2,
            mended_count: 1,
            ..new
        };
        let busy = StorageProgress {
            passed_version: 5,
            block_count: 8,
            pass_done: 3,
            pass_total: 9,
            lacking_count: 4,
            ..new
        };
        let behind = StorageProgress { pass_done: 6, pass_total: 6, ring_version: 6, ..busy };
        let gone = StorageProgress { block_count: 99, lacking_count: 99, ..new };
        let mut nodes = vec![
            member(1, Member, passed),
            member(2, Draining, busy),
            member(3, Member, behind),
            member(4, Removed, gone),
        ];
        nodes[2].silent = Some(proto::time::Duration::from_secs(60));
        nodes[2].removal = Some(proto::time::Duration::from_secs(240));
        let moving = RingReport {
            oldest: RingVersion(5),
            register_parts: 12,
            scrub_round: 1,
            ..report(nodes)
        };
        let mut roster = Roster::default();
        roster.add(summary(3), client::NodeProfile::default());
        assert_eq!(
            Ring::of(&moving, &roster).text.join("\n"),
            format!(
                "ring version 7: some blocks are still placed by older versions (from 5); \
                 1 of 3 nodes are finished, 13 of 27 blocks are in place\n\
                 storage node {} at tcp://a:3 has not responded for 1m 0s, and is taken off the \
                 ring in 4m 0s\n\
                 12 register shards have not moved to version 7 yet\n\
                 8 blocks have fewer replicas than they should: remuda ring lacking\n\
                 requested scrub: 0 of 26 blocks are checked\n\
                 2 damaged blocks were found, 1 of them repaired",
                NodeId(3)
            )
        );
    }

    #[test]
    fn a_stable_ring_reports_that_nothing_moves() {
        let stable = report(vec![member(1, Member, StorageProgress::default())]);
        assert_eq!(Ring::of(&stable, &Roster::default()).text, ["ring version 7: nothing moves"]);
        let missed = Ring::of(&RingReport { missed_count: 2, ..stable }, &Roster::default()).text;
        assert!(missed[1].starts_with("2 storage nodes stopped responding"), "{missed:?}");
    }
}
