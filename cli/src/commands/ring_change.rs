//! `remuda ring add`, `drain`, `remove`, `rebalance`, `scrub` and `sweep`: request a ring operation
//! and optionally wait for it.
//!
//! The cluster completes the operation by itself. Waiting only polls its progress.

use client::Client;
use client::logic::answers::NodeSummary;
use client::logic::jobs::RingOrder;
use client::logic::rings::RingReport;
use node::stop::Stop;
use proto::ids::RingVersion;
use proto::status::{RingAction, Role};

use super::connect::{OrFail, connect};
use super::lacking;
use super::ring::{passes, rounds, scrubs, status, sweeps, takes_part};
use super::roster::{described, named};
use crate::failure::{Context, Failure};
use crate::flags::{Ring, Waiting};
use crate::output;
use crate::output::progress::Progress;
use crate::quantity::format_bytes;

/// The interval between progress checks. Nodes report once a second.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

/// Runs `remuda ring`.
pub(crate) fn run(flags: &Ring) -> Result<(), Failure> {
    let order = |action| RingOrder::new(action, None);
    match flags {
        Ring::Status(listing) => status(listing),
        Ring::Lacking(listing) => lacking::list(listing),
        Ring::Add(it) => {
            let (weight, zone) = (it.weight, it.zone.clone());
            let add = RingOrder { weight, zone, is_forced: it.force, ..order(RingAction::Add) };
            change_node(add, &it.node, &it.waiting)
        }
        Ring::Drain(it) => {
            let drain = RingOrder { is_forced: it.force, ..order(RingAction::Drain) };
            change_node(drain, &it.node, &it.waiting)
        }
        Ring::Remove(it) => {
            let remove = RingOrder { is_forced: it.force, ..order(RingAction::Remove) };
            change_node(remove, &it.node, &it.waiting)
        }
        Ring::Rebalance(it) => change_all(order(RingAction::Rebalance), &it.waiting),
        Ring::Scrub(it) => change_all(order(RingAction::Scrub), &it.waiting),
        Ring::Sweep(it) => change_all(order(RingAction::Sweep), &it.waiting),
    }
}

/// Requests an operation on one storage node.
fn change_node(order: RingOrder, node: &str, waiting: &Waiting) -> Result<(), Failure> {
    let client = connect(&waiting.cluster_args)?;
    let roster = client.roster().or_fail()?;
    let node = of_storage(&roster, node)?;
    let order = RingOrder { node: Some(node.node), ..order };
    change(&client, order, &described(&roster, &node), waiting)
}

/// Requests an operation on all storage nodes.
fn change_all(order: RingOrder, waiting: &Waiting) -> Result<(), Failure> {
    change(&connect(&waiting.cluster_args)?, order, "", waiting)
}

/// Finds the storage node that `text` selects.
fn of_storage(roster: &client::Roster, text: &str) -> Result<NodeSummary, Failure> {
    let node = named(roster, text, Role::Storage)?;
    if node.role != Role::Storage {
        let what = format!("{} is not a storage node", described(roster, node));
        return Err(Failure::usage(what).hint("see which there are: remuda ring status"));
    }
    Ok(node.clone())
}

/// Requests a ring operation, prints its effect, and waits for it if `--wait` is set.
fn change(client: &Client, order: RingOrder, node: &str, waiting: &Waiting) -> Result<(), Failure> {
    let before = client.ring_status().or_fail()?;
    let action = order.action;
    let version = client.change_ring(order).or_fail()?;
    output::print(&format!("{}\n", said(action, node, before.version, version)))?;
    if !waiting.wait {
        return Ok(());
    }
    let after = wait_for(client, action, version, moved(&before))?;
    let moved = format_bytes(moved(&after).saturating_sub(moved(&before)));
    output::print(&match action {
        RingAction::Add | RingAction::Drain | RingAction::Remove => {
            format!(
                "all blocks and registers are in place for ring version {version}; \
                {moved} moved\n"
            )
        }
        RingAction::Rebalance => format!("all blocks were looked at; {moved} were moved\n"),
        RingAction::Scrub => {
            let of = |it: &RingReport| (damaged(it), mended(it));
            let ((damaged, mended), (damaged_before, repaired_before)) = (of(&after), of(&before));
            format!(
                "the digests of all blocks were checked: {} were damaged, {} were repaired\n",
                damaged.saturating_sub(damaged_before),
                mended.saturating_sub(repaired_before)
            )
        }
        RingAction::Sweep => {
            let count = swept(&after).saturating_sub(swept(&before));
            format!("{count} unused blocks were deleted\n")
        }
    })
}

/// Describes the requested operation in one sentence.
fn said(action: RingAction, node: &str, before: RingVersion, version: RingVersion) -> String {
    match action {
        RingAction::Rebalance => {
            "every storage node is checking the placement of its blocks".to_owned()
        }
        RingAction::Scrub => "every storage node checks the digests of its blocks".to_owned(),
        RingAction::Sweep => "finding and deleting unused data".to_owned(),
        _ if version <= before => {
            format!("{node}: nothing to change in ring version {version}")
        }
        RingAction::Add => format!("{node} is a member by ring version {version}"),
        RingAction::Drain => format!("{node} is moving its data away in ring version {version}"),
        RingAction::Remove => format!("{node} is no longer a member in ring version {version}"),
    }
}

fn moved(standing: &RingReport) -> u64 {
    standing.nodes.iter().map(|it| it.progress.moved_bytes).sum()
}

fn damaged(standing: &RingReport) -> u64 {
    standing.nodes.iter().map(|it| it.progress.damaged_count).sum()
}

fn swept(standing: &RingReport) -> u64 {
    standing.nodes.iter().map(|it| it.progress.swept_count).sum()
}

fn mended(standing: &RingReport) -> u64 {
    standing.nodes.iter().map(|it| it.progress.mended_count).sum()
}

/// Waits until the operation is done, and returns the final ring status.
fn wait_for(
    client: &Client,
    action: RingAction,
    version: RingVersion,
    moved_before: u64,
) -> Result<RingReport, Failure> {
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let waiter = std::thread::current();
    stop.on_request(move || waiter.unpark());
    let mut bar = Progress::blocks();
    let asked = client.ring_status().or_fail()?;
    let round = match action {
        RingAction::Scrub => asked.scrub_round,
        RingAction::Sweep => asked.sweep_target,
        _ => asked.pass_round,
    };
    let mut standing = asked;
    while !is_done(&standing, action, version, round) {
        let (done, whole) = match action {
            RingAction::Scrub => scrubs(&standing),
            RingAction::Sweep => sweeps(&standing),
            RingAction::Rebalance => rounds(&standing),
            RingAction::Add | RingAction::Drain | RingAction::Remove => passes(&standing),
        };
        let moved = moved(&standing).saturating_sub(moved_before);
        bar.show_blocks(done, whole, &format_bytes(moved));
        if stop.is_requested() {
            drop(bar);
            output::note("it continues in the background; to see the progress: remuda ring status");
            return Err(Failure::interrupted(&stop));
        }
        std::thread::park_timeout(POLL_INTERVAL);
        standing = client.ring_status().or_fail()?;
    }
    Ok(standing)
}

/// Returns true if the operation is done. For a change of members, no block or register may still
/// be needed from its old location. An unresponsive member delays completion until the masters
/// remove it from the ring.
fn is_done(standing: &RingReport, action: RingAction, version: RingVersion, round: u64) -> bool {
    let mut parts = standing.nodes.iter().filter(|it| takes_part(it));
    match action {
        RingAction::Add | RingAction::Drain | RingAction::Remove => {
            standing.oldest >= version && standing.register_parts == 0
        }
        RingAction::Rebalance => parts.all(|it| it.progress.pass_round >= round),
        RingAction::Scrub => parts.all(|it| it.progress.scrub_round >= round),
        RingAction::Sweep => parts.all(|it| it.progress.swept_round >= round),
    }
}

#[cfg(test)]
mod tests {
    use proto::messages::node::StorageProgress;
    use proto::status::RingState;

    use super::super::ring::tests::{node, standing, summary};
    use super::*;

    #[test]
    fn a_change_is_done_when_no_older_version_holds_anything() {
        let mut ring = standing(vec![node(1, RingState::Draining, StorageProgress::default())]);
        ring.oldest = RingVersion(6);
        let is_done = |ring: &RingReport| is_done(ring, RingAction::Drain, RingVersion(7), 0);
        assert!(!is_done(&ring));
        ring.oldest = RingVersion(7);
        ring.register_parts = 1;
        assert!(!is_done(&ring), "a register is still where it was");
        ring.register_parts = 0;
        assert!(is_done(&ring));
    }

    #[test]
    fn a_round_is_done_when_every_member_has_done_it() {
        let done = StorageProgress { pass_round: 3, scrub_round: 2, ..Default::default() };
        let behind = StorageProgress { pass_round: 2, scrub_round: 2, ..Default::default() };
        let mut nodes = vec![
            node(1, RingState::Member, done),
            node(2, RingState::Draining, behind),
            // A removed node does not delay the round.
            node(3, RingState::Removed, StorageProgress::default()),
        ];
        let is_done = |nodes: &Vec<_>, action, round| {
            is_done(&standing(nodes.clone()), action, RingVersion(7), round)
        };
        assert!(is_done(&nodes, RingAction::Scrub, 2));
        assert!(!is_done(&nodes, RingAction::Rebalance, 3));
        nodes[1].progress = done;
        assert!(is_done(&nodes, RingAction::Rebalance, 3));
    }

    #[test]
    fn only_storage_nodes_are_on_the_ring() {
        let of = |number: u128, role| NodeSummary { role, ..summary(number << 96) };
        let roster = [of(0x12ab_0000, Role::Storage), of(0x34cd_0000, Role::Worker)];
        let roster = crate::commands::roster::tests::roster_of(roster.map(|it| (it, "")));
        assert_eq!(of_storage(&roster, "12ab").ok().as_ref(), roster.nodes.first());
        let refused = of_storage(&roster, "34").unwrap_err();
        assert!(format!("{refused:?}").contains("is not a storage node"), "{refused:?}");
        assert!(of_storage(&roster, "56").is_err());
    }

    #[test]
    fn a_change_without_effect_is_reported_as_such() {
        let text = said(RingAction::Drain, "storage n at a", RingVersion(7), RingVersion(7));
        assert_eq!(text, "storage n at a: nothing to change in ring version 7");
        let text = said(RingAction::Drain, "storage n at a", RingVersion(7), RingVersion(8));
        assert_eq!(text, "storage n at a is moving its data away in ring version 8");
    }
}
