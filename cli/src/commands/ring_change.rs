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
use super::ring::{lacking, note_missing, status};
use super::roster::{described, named};
use crate::failure::{Context, Failure};
use crate::flags::{Ring, Waiting};
use crate::output;
use crate::output::progress::Progress;
use node::display::format_bytes;

/// The interval between progress checks. Nodes report once a second.
const POLL_INTERVAL: std::time::Duration = std::time::Duration::from_millis(500);

/// Runs `remuda ring`.
pub(crate) fn run(flags: &Ring) -> Result<(), Failure> {
    let order = |action| RingOrder::new(action, None);
    match flags {
        Ring::Status(listing) => status(listing),
        Ring::Lacking(listing) => lacking(listing),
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
    output::print(&format!("{}\n", effect(action, node, before.version, version)))?;
    if !waiting.wait {
        return Ok(());
    }
    let after = wait_for(client, action, version, moved(&before))?;
    note_missing(client)?;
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
            let of = |it: &RingReport| (damaged(it), repaired(it));
            let ((damaged, repaired), (damaged_before, repaired_before)) =
                (of(&after), of(&before));
            format!(
                "the digests of all blocks were checked: {} were damaged, {} were repaired\n",
                damaged.saturating_sub(damaged_before),
                repaired.saturating_sub(repaired_before)
            )
        }
        RingAction::Sweep => {
            let count = deleted(&after).saturating_sub(deleted(&before));
            format!("{count} unused blocks were deleted\n")
        }
    })
}

/// Describes the requested operation in one sentence.
fn effect(action: RingAction, node: &str, before: RingVersion, version: RingVersion) -> String {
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

fn moved(report: &RingReport) -> u64 {
    report.nodes.iter().map(|it| it.progress.moved_bytes).sum()
}

fn damaged(report: &RingReport) -> u64 {
    report.nodes.iter().map(|it| it.progress.damaged_count).sum()
}

fn deleted(report: &RingReport) -> u64 {
    report.nodes.iter().map(|it| it.progress.swept_count).sum()
}

fn repaired(report: &RingReport) -> u64 {
    report.nodes.iter().map(|it| it.progress.mended_count).sum()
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
    let mut report = asked.clone();
    let mut obstacles = (action == RingAction::Sweep).then(Obstacles::default);
    while !report.is_done(action, version, &asked) {
        obstacles.iter_mut().try_for_each(|it| it.watch(client))?;
        let blocks = report.progress(action);
        let moved = moved(&report).saturating_sub(moved_before);
        bar.show_blocks(blocks.done, blocks.total, &format_bytes(moved));
        if stop.is_requested() {
            drop(bar);
            output::note("it continues in the background; to see the progress: remuda ring status");
            return Err(Failure::interrupted(&stop));
        }
        std::thread::park_timeout(POLL_INTERVAL);
        report = client.ring_status().or_fail()?;
    }
    Ok(report)
}

/// Says why a sweep waits.
#[derive(Debug, Default)]
struct Obstacles {
    /// The last check before the wait. Its findings may be outdated.
    first_check: Option<u64>,
    noted: String,
}

impl Obstacles {
    /// Fails if only a person can let the sweep go on.
    fn watch(&mut self, client: &Client) -> Result<(), Failure> {
        let (state, examples) = client.loss_state().or_fail()?;
        let is_new = state.checked_index > *self.first_check.get_or_insert(state.checked_index);
        let awaited = if (1..4).contains(&{ state.format }) {
            "all masters are upgraded".to_owned()
        } else if state.is_backing_up == 1 {
            "the running backup has ended".to_owned()
        } else if !is_new || state.is_incomplete == 0 {
            return Ok(());
        } else if state.away_count > 0 {
            format!("the data of {examples} is back; see `remuda check`")
        } else {
            return Err(Failure::failed(format!(
                "nothing is deleted, because data of {examples} is lost"
            ))
            .hint("bring it back or give it up; see: remuda check"));
        };
        if std::mem::replace(&mut self.noted, awaited) != self.noted {
            output::note(&format!("nothing is deleted until {}", self.noted));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::NodeId;

    use super::*;

    #[test]
    fn only_storage_nodes_are_on_the_ring() {
        let of =
            |number: u128, role| NodeSummary::new(NodeId(number << 96), role, "tcp://a:1".into());
        let roster = [of(0x12ab_0000, Role::Storage), of(0x34cd_0000, Role::Worker)];
        let roster = crate::commands::roster::tests::roster_of(roster.map(|it| (it, "")));
        assert_eq!(of_storage(&roster, "12ab").ok().as_ref(), roster.nodes.first());
        let refused = of_storage(&roster, "34").unwrap_err();
        assert!(format!("{refused:?}").contains("is not a storage node"), "{refused:?}");
        assert!(of_storage(&roster, "56").is_err());
    }

    #[test]
    fn a_change_without_effect_is_reported_as_such() {
        let text = effect(RingAction::Drain, "storage n at a", RingVersion(7), RingVersion(7));
        assert_eq!(text, "storage n at a: nothing to change in ring version 7");
        let text = effect(RingAction::Drain, "storage n at a", RingVersion(7), RingVersion(8));
        assert_eq!(text, "storage n at a is moving its data away in ring version 8");
    }
}
