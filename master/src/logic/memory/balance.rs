//! Plans which workers to move so that all groups have about the same number of slots.
//!
//! Planning is pure: the leader makes a plan and a log entry carries it out. Every move reduces the
//! sum of the squares of the groups' slot counts, so balancing terminates. An empty plan is not
//! logged.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::NodeId;

use crate::logic::replicated::machines::nodes::{Node, Nodes};
use crate::logic::replicated::work::grants::Grants;

/// The maximum number of workers that one entry moves.
const MOVES: usize = 64;

/// Groups are uneven if the slots of the smallest and the largest differ by more than `1 / PART` of
/// the largest. A smaller difference is not worth the reconnections that a move causes (an
/// estimate).
const PART: u64 = 8;

/// Returns true if the groups differ enough to make a plan.
pub(crate) fn is_uneven(nodes: &Nodes) -> bool {
    let slots = || nodes.groups.values().map(|group| group.slot_count);
    let heaviest = slots().max().unwrap_or(0);
    let lightest = slots().min().unwrap_or(0);
    differ(heaviest, lightest)
}

fn differ(heaviest: u64, lightest: u64) -> bool {
    (heaviest - lightest) * PART > heaviest
}

/// The state of a group during planning.
#[derive(Debug, Default)]
struct GroupPlan {
    slots: u64,
    /// The slot count and UUID of each worker that may be moved.
    workers: Vec<(u64, NodeId)>,
}

/// Returns the workers to move, each with its new group.
///
/// Moves only workers that `counts` accepts, and only to groups in `receivers`. Granted tasks do
/// not move with a worker. A busy group therefore gives workers only to a group that has no slots,
/// has work for them, or can still be granted work.
pub(crate) fn moves(
    nodes: &Nodes,
    grants: &Grants,
    counts: impl Fn(&Node) -> bool,
    receivers: &BTreeSet<u64>,
) -> Vec<(NodeId, u64)> {
    let mut sides: BTreeMap<u64, GroupPlan> =
        nodes.groups.keys().map(|&number| (number, GroupPlan::default())).collect();
    for node in nodes.workers().filter(|node| node.slot_count() > 0 && counts(node)) {
        if let Some(side) = sides.get_mut(&node.group) {
            side.slots += node.slot_count();
            side.workers.push((node.slot_count(), node.registration.node));
        }
    }
    let mut moves: BTreeMap<NodeId, u64> = BTreeMap::new();
    while moves.len() < MOVES {
        let slots = |(&number, side): (&u64, &GroupPlan)| (side.slots, number);
        let received = sides.iter().filter(|(number, _)| receivers.contains(number));
        let Some((lightest, to)) = received.map(slots).min() else { break };
        let Some((heaviest, from)) = sides.iter().map(slots).max() else { break };
        let has_work = |group| grants.outstanding(group) >= sides[&group].slots;
        let is_useful = lightest == 0 || !has_work(from) || has_work(to) || grants.has_ungranted();
        if !differ(heaviest, lightest) || !is_useful {
            break;
        }
        let gap = heaviest - lightest;
        let Some(side) = sides.get_mut(&from) else { break };
        // Choose the worker whose move leaves the smallest difference.
        let fits = side.workers.iter().enumerate().filter(|(_, (slots, _))| *slots < gap);
        let best = fits.min_by_key(|(_, (slots, node))| (gap.abs_diff(2 * slots), *node));
        let Some((at, &(slots, worker))) = best else { break };
        side.workers.swap_remove(at);
        side.slots -= slots;
        if let Some(side) = sides.get_mut(&to) {
            side.slots += slots;
            side.workers.push((slots, worker));
        }
        moves.insert(worker, to);
    }
    // Skip workers that ended up in their original group.
    moves.retain(|worker, to| nodes.nodes.get(worker).is_some_and(|node| node.group != *to));
    moves.into_iter().collect()
}

#[cfg(test)]
mod tests;
