//! Decides whether a cluster survives the loss of any one machine.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::answers::NodeSummary;
use client::logic::rings::RingAnswer;
use client::{Checked, Roster};
use node::checks::Finding;
use proto::ids::NodeId;
use proto::ring::Partition;
use proto::status::Role;

/// Returns a warning for each machine whose loss stops work. Nodes without a report count as lost
/// already. Nodes that share a running kernel are on one machine.
pub(super) fn check(
    roster: &Roster,
    checked: &[(&NodeSummary, Checked)],
    ring: Option<&RingAnswer>,
) -> impl Iterator<Item = Finding> {
    let mut machines: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for (node, result) in checked {
        machines.entry(&result.report.machine).or_default().insert(node.node);
    }
    let alive: Vec<&NodeSummary> = checked.iter().map(|(node, _)| *node).collect();
    let master_count = roster.nodes.iter().filter(|it| it.role == Role::Master).count();
    let owners: BTreeSet<Vec<NodeId>> = ring.into_iter().flat_map(owner_sets).collect();
    let mut findings = Vec::new();
    for lost in machines.values() {
        let (losses, remedies): (Vec<_>, Vec<_>) =
            losses(&alive, lost, master_count, &owners).into_iter().unzip();
        if !losses.is_empty() {
            let names = roster.listed(lost.iter().copied());
            let losses = losses.join(", ");
            let text = format!("if the machine of {names} fails, the cluster loses {losses}");
            findings.push(Finding::warning("survival", text, remedies.join("; ")));
        }
    }
    let is_safe = findings.is_empty() && ring.is_some() && !machines.is_empty();
    let text = format!("work goes on if any one of {} machines fails", machines.len());
    findings.into_iter().chain(is_safe.then(|| Finding::ok("survival", text)))
}

/// Returns the owners of each partition.
fn owner_sets(ring: &RingAnswer) -> impl Iterator<Item = Vec<NodeId>> {
    let partitions = (0..).take(ring.ring.partition_count() as usize).map(Partition);
    partitions.map(|it| ring.ring.nodes(it, ring.replica_count))
}

/// Returns what is lost with these nodes, each with its remedy.
fn losses(
    alive: &[&NodeSummary],
    lost: &BTreeSet<NodeId>,
    master_count: usize,
    owners: &BTreeSet<Vec<NodeId>>,
) -> Vec<(&'static str, &'static str)> {
    let is_hit = |tier| alive.iter().any(|it| it.role == tier && lost.contains(&it.node));
    let left = |tier| alive.iter().filter(move |it| it.role == tier && !lost.contains(&it.node));
    let is_gone = |node| lost.contains(node) || !alive.iter().any(|it| it.node == *node);
    let all = [
        (
            is_hit(Role::Master) && left(Role::Master).count() <= master_count / 2,
            ("the majority of its masters", "run three masters on three machines"),
        ),
        (
            is_hit(Role::Balancer) && left(Role::Balancer).next().is_none(),
            ("all its balancers", "run a balancer on another machine"),
        ),
        (
            is_hit(Role::Worker) && left(Role::Worker).next().is_none(),
            ("all its workers", "run a worker on another machine"),
        ),
        (
            is_hit(Role::Storage) && owners.iter().any(|nodes| nodes.iter().all(is_gone)),
            (
                "all replicas of some files",
                "run storage nodes on two machines, and then `remuda ring spread`",
            ),
        ),
    ];
    all.into_iter().filter_map(|(is_lost, loss)| is_lost.then_some(loss)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::tests::summary;

    #[test]
    fn a_machine_may_hold_one_node_of_each_tier() {
        use Role::{Balancer, Master, Storage, Worker};
        let tiers = [Master, Master, Master, Balancer, Balancer, Worker, Worker, Storage, Storage];
        let nodes: Vec<_> =
            (0..).zip(tiers).map(|(at, role)| NodeSummary { role, ..summary(at) }).collect();
        let owners = BTreeSet::from([vec![NodeId(7), NodeId(8)]]);
        let lose = |dead: &[u128], lost: &[u128]| -> Vec<&str> {
            let alive: Vec<_> = nodes.iter().filter(|it| !dead.contains(&it.node.0)).collect();
            let lost = lost.iter().map(|it| NodeId(*it)).collect();
            losses(&alive, &lost, 3, &owners).into_iter().map(|it| it.0).collect()
        };
        assert!(lose(&[], &[0, 3, 5, 7]).is_empty());
        assert_eq!(lose(&[], &[0, 1]), ["the majority of its masters"]);
        assert_eq!(lose(&[], &[3, 4, 5, 6]), ["all its balancers", "all its workers"]);
        assert_eq!(lose(&[8], &[7]), ["all replicas of some files"]);
    }
}
