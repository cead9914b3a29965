//! `remuda ring status`: shows the leader's view of the storage nodes and the progress of ring
//! changes.

use client::logic::answers::Answer;
use client::logic::jobs::Request;
use client::logic::rings::{NodeRingReport, RingReport};
use client::{Client, Roster};
use proto::ids::NodeId;
use proto::messages::node::StorageProgress;
use proto::status::RingState;
use proto::time::Duration;
use serde::Serialize;

use super::connect::{OrFail, connect};
use crate::failure::Failure;
use crate::flags::OutputArgs;
use crate::output::human::Table;
use crate::output::{self, json};
use crate::quantity::{format_bytes, span};

/// How long other commands wait for the ring status as extra information. They must also work on a
/// cluster without a leader.
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// A node that has sent nothing for this long is shown as unresponsive. Nodes report every second.
const SILENT: Duration = Duration::from_secs(3);

/// The JSON form of a storage node.
#[derive(Debug, Serialize)]
struct RingNodeJson {
    node: String,
    name: String,
    address: String,
    zone: String,
    weight: u32,
    state: &'static str,
    silent_seconds: Option<f64>,
    removal_seconds: Option<f64>,
    ring_version: u64,
    passed_version: u64,
    pass_round: u64,
    scrub_round: u64,
    blocks: u64,
    block_bytes: u64,
    pass_done: u64,
    pass_total: u64,
    lacking: u64,
    foreign: u64,
    moved: u64,
    moved_bytes: u64,
    scrub_done: u64,
    scrub_total: u64,
    damaged: u64,
    mended: u64,
    swept_round: u64,
    swept: u64,
    total_bytes: u64,
    free_bytes: u64,
}

/// The JSON form of the ring.
#[derive(Debug, Serialize)]
struct RingStatusJson {
    version: u64,
    oldest_version: u64,
    register_parts: u64,
    replicas: u32,
    partitions: u64,
    pass_round: u64,
    scrub_round: u64,
    sweep_round: u64,
    sweep_target: u64,
    missed_nodes: u64,
    /// Human-readable descriptions of the current activity.
    text: Vec<String>,
    nodes: Vec<RingNodeJson>,
}

/// Runs `remuda ring status`.
pub(super) fn status(flags: &OutputArgs) -> Result<(), Failure> {
    let client = connect(&flags.cluster_args)?;
    let standing = client.ring_status().or_fail()?;
    let status = shown(&standing, &client.roster().or_fail()?);
    if flags.json {
        return json::print(&status);
    }
    output::print(&table(&status))
}

/// Fetches the ring status as extra information for another command. Returns `None` on an error or
/// after a short timeout.
pub(super) fn beside(client: &Client) -> Option<RingReport> {
    match client.begin(Request::RingStatus).wait_for(STATUS_TIMEOUT).ok()?? {
        Ok(Answer::RingStatus(standing)) => Some(standing),
        Ok(_) | Err(_) => None,
    }
}

/// Returns a node's state in the ring, if known.
pub(super) fn state_of(standing: Option<&RingReport>, node: NodeId) -> Option<&NodeRingReport> {
    standing?.nodes.iter().find(|it| it.node == node)
}

/// Returns true if the leader hears from a storage node.
pub(super) fn is_heard(node: &NodeRingReport) -> bool {
    node.silent.is_some_and(|silent| silent < SILENT)
}

/// Returns the number of under-replicated blocks that the nodes have reported.
pub(super) fn lacking(standing: &RingReport) -> u64 {
    standing.nodes.iter().filter(|it| takes_part(it)).map(|it| it.progress.lacking_count).sum()
}

/// Returns a warning if files may be unavailable because their nodes were removed from the ring.
pub(super) fn missed(standing: &RingReport) -> Option<String> {
    (standing.missed_count > 0).then(|| {
        format!(
            "{} storage nodes stopped responding and were removed from the ring; \
                files that only they have are unavailable: restart them, or give the \
                files up with remuda ring remove",
            standing.missed_count
        )
    })
}

/// Returns true if the node takes part in replica checks and scrubs.
pub(super) fn takes_part(node: &NodeRingReport) -> bool {
    matches!(node.state, RingState::Member | RingState::Draining)
}

fn seconds(span: Duration) -> f64 {
    span.as_secs_f64()
}

fn shown(standing: &RingReport, roster: &Roster) -> RingStatusJson {
    let node = |it: &NodeRingReport| {
        let known = roster.nodes.iter().find(|known| known.node == it.node);
        let StorageProgress {
            ring_version,
            passed_version,
            pass_round,
            scrub_round,
            block_count,
            block_bytes,
            pass_done,
            pass_total,
            lacking_count,
            foreign_count,
            moved_count,
            moved_bytes,
            scrub_done,
            scrub_total,
            damaged_count,
            mended_count,
            total_bytes,
            free_bytes,
            swept_round,
            swept_count,
        } = it.progress;
        RingNodeJson {
            node: it.node.to_string(),
            name: roster.profile(it.node).name.clone(),
            address: known.map(|known| known.plain_address().to_owned()).unwrap_or_default(),
            zone: known.map(|known| known.zone.clone()).unwrap_or_default(),
            weight: it.weight,
            state: it.state.name(),
            silent_seconds: it.silent.map(seconds),
            removal_seconds: it.removal.map(seconds),
            ring_version,
            passed_version,
            pass_round,
            scrub_round,
            blocks: block_count,
            block_bytes,
            pass_done,
            pass_total,
            lacking: lacking_count,
            foreign: foreign_count,
            moved: moved_count,
            moved_bytes,
            scrub_done,
            scrub_total,
            damaged: damaged_count,
            mended: mended_count,
            swept_round,
            swept: swept_count,
            total_bytes,
            free_bytes,
        }
    };
    let mut nodes: Vec<RingNodeJson> = standing.nodes.iter().map(node).collect();
    nodes.sort_by(|one, other| (&one.address, &one.node).cmp(&(&other.address, &other.node)));
    RingStatusJson {
        version: standing.version.0,
        oldest_version: standing.oldest.0,
        register_parts: standing.register_parts,
        replicas: standing.replica_count,
        partitions: standing.partition_count,
        pass_round: standing.pass_round,
        scrub_round: standing.scrub_round,
        sweep_round: standing.sweep_round,
        sweep_target: standing.sweep_target,
        missed_nodes: standing.missed_count,
        text: told(standing, roster),
        nodes,
    }
}

/// Describes the current activity in sentences.
fn told(standing: &RingReport, roster: &Roster) -> Vec<String> {
    let mut lines = Vec::new();
    let parts: Vec<&NodeRingReport> = standing.nodes.iter().filter(|it| takes_part(it)).collect();
    let version = standing.version.0;
    if standing.oldest == standing.version {
        lines.push(format!("ring version {version}: nothing moves"));
    } else {
        let through = parts.iter().filter(|it| it.progress.passed_version >= version).count();
        let (done, total) = passes(standing);
        lines.push(format!(
            "ring version {version}: some blocks are still placed by older versions \
                (from {}); {through} of {} nodes are finished, {done} of {total} blocks \
                are in place",
            standing.oldest,
            parts.len(),
        ));
    }
    for node in &parts {
        if let Some(silent) = node.silent.filter(|silent| *silent >= SILENT) {
            let address = roster
                .nodes
                .iter()
                .find(|it| it.node == node.node)
                .map_or("", |it| it.plain_address());
            let removal = node.removal.map_or_else(String::new, |removal| {
                format!(", and is taken off the ring in {}", span(removal))
            });
            lines.push(format!(
                "storage node {} at {address} has not responded for {}{removal}",
                roster.name(node.node),
                span(silent)
            ));
        }
    }
    if standing.register_parts > 0 {
        let count = standing.register_parts;
        lines.push(format!("{count} register shards have not moved to version {version} yet"));
    }
    lines.extend(missed(standing));
    let lacking = lacking(standing);
    if lacking > 0 {
        lines.push(format!(
            "{lacking} blocks have fewer replicas than they should: remuda ring lacking"
        ));
    }
    let (done, total) = scrubs(standing);
    if parts.iter().any(|it| it.progress.scrub_round < standing.scrub_round) {
        lines.push(format!("requested scrub: {done} of {total} blocks are checked"));
    }
    if standing.sweep_round < standing.sweep_target
        || parts.iter().any(|it| it.progress.swept_round < standing.sweep_target)
    {
        let what = match standing.is_marked {
            true => "storage nodes are deleting unused blocks",
            false => "a worker marks what is referred to",
        };
        lines.push(format!(
            "requested sweep, round {} of {}: {what}",
            standing.sweep_round, standing.sweep_target
        ));
    }
    let sum = |of: fn(&StorageProgress) -> u64| parts.iter().map(|it| of(&it.progress)).sum();
    let (damaged, mended): (u64, u64) = (sum(|it| it.damaged_count), sum(|it| it.mended_count));
    if damaged > 0 {
        lines.push(format!("{damaged} damaged blocks were found, {mended} of them repaired"));
    }
    lines
}

/// Returns the number of blocks that all owners have confirmed for the newest version, and the
/// total.
pub(super) fn passes(standing: &RingReport) -> (u64, u64) {
    let of_node = |it: &NodeRingReport| {
        let progress = &it.progress;
        if progress.passed_version >= standing.version.0 {
            (progress.block_count, progress.block_count)
        } else if progress.ring_version < standing.version.0 || progress.pass_total == 0 {
            (0, progress.block_count)
        } else {
            (progress.pass_done.min(progress.pass_total), progress.pass_total)
        }
    };
    sum(standing, of_node)
}

/// Returns the number of blocks that the requested replica check has covered, and the total.
pub(super) fn rounds(standing: &RingReport) -> (u64, u64) {
    let of_node = |it: &NodeRingReport| {
        let progress = &it.progress;
        if progress.pass_round >= standing.pass_round {
            (progress.block_count, progress.block_count)
        } else if progress.pass_total == 0 {
            (0, progress.block_count)
        } else {
            (progress.pass_done.min(progress.pass_total), progress.pass_total)
        }
    };
    sum(standing, of_node)
}

/// Returns the number of blocks that the requested scrub has checked, and the total.
pub(super) fn scrubs(standing: &RingReport) -> (u64, u64) {
    let of_node = |it: &NodeRingReport| {
        let progress = &it.progress;
        if progress.scrub_round >= standing.scrub_round {
            (progress.block_count, progress.block_count)
        } else if progress.scrub_total == 0 {
            (0, progress.block_count)
        } else {
            (progress.scrub_done.min(progress.scrub_total), progress.scrub_total)
        }
    };
    sum(standing, of_node)
}

/// Returns the number of blocks on nodes that have finished the requested garbage collection, and
/// the total.
pub(super) fn sweeps(standing: &RingReport) -> (u64, u64) {
    let of_node = |it: &NodeRingReport| {
        let is_done = it.progress.swept_round >= standing.sweep_target;
        (if is_done { it.progress.block_count } else { 0 }, it.progress.block_count)
    };
    sum(standing, of_node)
}

fn sum(standing: &RingReport, of_node: impl Fn(&NodeRingReport) -> (u64, u64)) -> (u64, u64) {
    let parts = standing.nodes.iter().filter(|it| takes_part(it)).map(of_node);
    parts.fold((0, 0), |(done, total), (more, all)| {
        (done.saturating_add(more), total.saturating_add(all))
    })
}

fn table(status: &RingStatusJson) -> String {
    let head = [
        "address", "node", "zone", "weight", "state", "blocks", "bytes", "lacking", "foreign",
        "moved", "silent", "name",
    ];
    let mut table = Table::new(&head);
    for it in &status.nodes {
        let silent = it.silent_seconds.map(|silent| Duration::from_micros((silent * 1e6) as u64));
        let silent = match silent {
            Some(silent) if silent < SILENT => String::new(),
            Some(silent) => span(silent),
            None => "never heard".to_owned(),
        };
        table.row(vec![
            it.address.clone(),
            it.node.clone(),
            it.zone.clone(),
            it.weight.to_string(),
            it.state.to_owned(),
            it.blocks.to_string(),
            format_bytes(it.block_bytes),
            it.lacking.to_string(),
            it.foreign.to_string(),
            format_bytes(it.moved_bytes),
            silent,
            it.name.clone(),
        ]);
    }
    let lines = status.text.iter().map(|line| format!("{line}\n"));
    table.render() + &lines.collect::<String>()
}

#[cfg(test)]
pub(super) mod tests {
    use client::logic::answers::NodeSummary;
    use proto::ids::{Incarnation, LogIndex, MachineId, RingVersion};
    use proto::status::Role;

    use super::*;

    pub(in crate::commands) fn node(
        number: u128,
        state: RingState,
        progress: StorageProgress,
    ) -> NodeRingReport {
        let silent = Some(Duration::from_millis(200));
        let node = NodeId(number);
        NodeRingReport { node, weight: 100, zone: 0, state, silent, removal: None, progress }
    }

    pub(in crate::commands) fn standing(nodes: Vec<NodeRingReport>) -> RingReport {
        RingReport {
            version: RingVersion(7),
            oldest: RingVersion(7),
            register_parts: 0,
            replica_count: 2,
            partition_count: 1 << 16,
            pass_round: 0,
            scrub_round: 0,
            sweep_round: 1,
            sweep_target: 0,
            is_marked: false,
            missed_count: 0,
            nodes,
        }
    }

    pub(in crate::commands) fn summary(number: u128) -> NodeSummary {
        NodeSummary {
            node: NodeId(number),
            role: Role::Storage,
            incarnation: Incarnation(1),
            leads: false,
            group: 0,
            slot_count: 0,
            index: LogIndex(1),
            machine: MachineId(0),
            address: format!("tcp://a:{number}"),
            telemetry_address: String::new(),
            zone: "east".to_owned(),
        }
    }

    fn moving() -> RingReport {
        let passed = StorageProgress {
            ring_version: 7,
            passed_version: 7,
            block_count: 10,
            block_bytes: 3 << 20,
            moved_bytes: 1 << 20,
            damaged_count: 2,
            mended_count: 1,
            ..Default::default()
        };
        let busy = StorageProgress {
            ring_version: 7,
            passed_version: 5,
            block_count: 8,
            pass_done: 3,
            pass_total: 9,
            lacking_count: 4,
            foreign_count: 1,
            ..Default::default()
        };
        let behind = StorageProgress { pass_done: 6, pass_total: 6, ring_version: 6, ..busy };
        let gone = StorageProgress { block_count: 99, lacking_count: 99, ..Default::default() };
        let mut nodes = vec![
            node(1, RingState::Member, passed),
            node(2, RingState::Draining, busy),
            node(3, RingState::Member, behind),
            node(4, RingState::Removed, gone),
        ];
        nodes[2].silent = Some(Duration::from_secs(60));
        nodes[2].removal = Some(Duration::from_secs(240));
        nodes[3].silent = None;
        RingReport { oldest: RingVersion(5), register_parts: 12, scrub_round: 1, ..standing(nodes) }
    }

    #[test]
    fn a_changing_ring_shows_the_nodes_that_it_waits_for() {
        let roster: Vec<NodeSummary> = (1..=3).map(summary).collect();
        let text = table(&shown(
            &moving(),
            &crate::commands::roster::tests::roster_of(roster.into_iter().map(|it| (it, ""))),
        ));
        let id = |number: u128| NodeId(number).to_string();
        assert_eq!(
            text,
            format!(
                "ADDRESS    NODE                                  ZONE  WEIGHT  STATE     BLOCKS  \
                 BYTES    LACKING  FOREIGN  MOVED    SILENT       NAME\n\
                 -          {}  -     100     removed   99      0 B      99       0        0 B      \
                 never heard  -\n\
                 tcp://a:1  {}  east  100     member    10      3.0 MiB  0        0        1.0 MiB  \
                 -            -\n\
                 tcp://a:2  {}  east  100     draining  8       0 B      4        1        0 B      \
                 -            -\n\
                 tcp://a:3  {}  east  100     member    8       0 B      4        1        0 B      \
                 1m 0s        -\n\
                 ring version 7: some blocks are still placed by older versions (from 5); \
                 1 of 3 nodes are finished, 13 of 27 blocks are in place\n\
                 storage node {} at tcp://a:3 has not responded for 1m 0s, and is taken off the \
                 ring in 4m 0s\n\
                 12 register shards have not moved to version 7 yet\n\
                 8 blocks have fewer replicas than they should: remuda ring lacking\n\
                 requested scrub: 0 of 26 blocks are checked\n\
                 2 damaged blocks were found, 1 of them repaired\n",
                id(4),
                id(1),
                id(2),
                id(3),
                id(3)
            )
        );
    }

    #[test]
    fn a_stable_ring_reports_that_nothing_moves() {
        let progress = StorageProgress { passed_version: 7, ..Default::default() };
        let at_rest = standing(vec![node(1, RingState::Member, progress)]);
        assert_eq!(shown(&at_rest, &Roster::default()).text, ["ring version 7: nothing moves"]);
        let missed =
            shown(&RingReport { missed_count: 2, ..at_rest.clone() }, &Roster::default()).text;
        assert!(missed[1].starts_with("2 storage nodes stopped responding"), "{missed:?}");
        assert_eq!(lacking(&at_rest), 0);
    }
}
