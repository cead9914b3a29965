//! `remuda ring add`, `drain`, `remove`, `rebalance`, `scrub` and `sweep`: request a ring operation
//! and optionally wait for it.

use client::logic::jobs::RingOrder;
use client::logic::rings::RingReport;
use client::{Client, Code};
use node::display::format_bytes;
use node::stop::Stop;
use proto::ids::RingVersion;
use proto::status::RingAction;
use remuda::admin::compaction;
use remuda::admin::nodes::{described, of_storage};
use remuda::admin::ring::RingChange;
use terminal::connect::{OrFail, connect};
use terminal::failure::{Context, Failure};
use terminal::output;
use terminal::output::progress::Progress;

use super::ring::{lacking, note_missing, status};
use crate::flags::{Ring, Waiting};

/// Runs `remuda ring`.
pub(crate) fn run(flags: &Ring) -> Result<(), Failure> {
    let order = |action| RingOrder::new(action, None);
    match flags {
        Ring::Status(listing) => status(listing),
        Ring::Lacking(listing) => lacking(listing),
        Ring::Add(it) => {
            let weight = it.weight;
            let zone = it.zone.clone();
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
        Ring::Spread(it) => change_all(order(RingAction::Spread), &it.waiting),
        Ring::Scrub(it) => change_all(order(RingAction::Scrub), &it.waiting),
        Ring::Sweep(it) if it.compact => {
            let cluster_args = it.round.waiting.cluster_args.clone();
            let waiting = Waiting { wait: true, cluster_args };
            change_all(order(RingAction::Sweep), &waiting)?;
            Ok(compaction::compact(&connect(&waiting.cluster_args)?)?)
        }
        Ring::Sweep(it) => change_all(order(RingAction::Sweep), &it.round.waiting),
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

/// Requests a ring operation, prints its effect, and waits for it if `--wait` is set.
fn change(client: &Client, order: RingOrder, node: &str, waiting: &Waiting) -> Result<(), Failure> {
    let change = RingChange::request(client, order)?;
    let action = change.action;
    let before = &change.before;
    let version = change.version;
    output::print(&format!("{}\n", effect(action, node, before.version, version)))?;
    if !waiting.wait {
        return Ok(());
    }
    let after = wait_for(client, &change)?;
    note_missing(client)?;
    let moved = format_bytes(moved(&after).saturating_sub(moved(before)));
    output::print(&match action {
        RingAction::Add | RingAction::Drain | RingAction::Remove | RingAction::Spread => {
            format!(
                "all blocks and registers are in place for ring version {version}; \
                {moved} moved\n"
            )
        }
        RingAction::Rebalance => format!("all blocks were looked at; {moved} were moved\n"),
        RingAction::Scrub => {
            let of = |it: &RingReport| (damaged(it), repaired(it));
            let ((damaged, repaired), (damaged_before, repaired_before)) = (of(&after), of(before));
            format!(
                "the digests of all blocks were checked: {} were damaged, {} were repaired\n",
                damaged.saturating_sub(damaged_before),
                repaired.saturating_sub(repaired_before)
            )
        }
        RingAction::Sweep => {
            let count = deleted(&after).saturating_sub(deleted(before));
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
        RingAction::Spread => {
            "each machine is a zone, so the replicas of a block go to different machines".to_owned()
        }
        RingAction::Scrub => "every storage node checks the digests of its blocks".to_owned(),
        RingAction::Sweep => "finding and deleting unused data".to_owned(),
        // The ring has lost it already, as unresponsive.
        RingAction::Remove if version <= before => {
            format!("{node} is given up: nothing waits for its data any longer")
        }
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

/// Waits with a progress bar, and returns the final ring status.
fn wait_for(client: &Client, change: &RingChange) -> Result<RingReport, Failure> {
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let mut bar = Progress::blocks();
    let mut show = |report: &RingReport| {
        let blocks = report.progress(change.action);
        let moved = moved(report).saturating_sub(moved(&change.before));
        bar.show_blocks(blocks.done, blocks.total, &format_bytes(moved));
    };
    let ended =
        change.wait(client, &stop, &mut show, &mut |text| output::note(Code::Waiting, text));
    drop(bar);
    if ended.is_err() && stop.is_requested() {
        output::note(
            Code::Continues,
            "it continues in the background; to see the progress: remuda ring status",
        );
        return Err(Failure::interrupted(&stop));
    }
    Ok(ended?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_without_effect_is_reported_as_such() {
        let text = effect(RingAction::Drain, "storage n at a", RingVersion(7), RingVersion(7));
        assert_eq!(text, "storage n at a: nothing to change in ring version 7");
        let text = effect(RingAction::Drain, "storage n at a", RingVersion(7), RingVersion(8));
        assert_eq!(text, "storage n at a is moving its data away in ring version 8");
    }
}
