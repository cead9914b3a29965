//! Finds out whether the ring puts all replicas of some blocks on one machine, although it has others.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::rings::RingReport;
use proto::ids::{MachineId, NodeId};

/// Returns the line for `health` if it does.
pub(crate) fn exposure(
    report: &RingReport,
    machines: &BTreeMap<NodeId, MachineId>,
) -> Option<&'static str> {
    let members = report.nodes.iter().filter(|node| node.weight > 0);
    let mut zones: BTreeMap<MachineId, Vec<u32>> = BTreeMap::new();
    for member in members {
        let machine = machines.get(&member.node).filter(|machine| !machine.is_nil())?;
        zones.entry(*machine).or_default().push(member.zone);
    }
    is_exposed(&Vec::from_iter(zones.into_values()), report.replica_count as usize).then_some(
        "some blocks have all their replicas on one machine; move them apart: remuda ring spread",
    )
}

/// `machines` has the zones of the nodes of each machine.
fn is_exposed(machines: &[Vec<u32>], replica_count: usize) -> bool {
    // The owners of a block are in as many zones as possible.
    let used_zones = BTreeSet::from_iter(machines.iter().flatten()).len().min(replica_count);
    let can_own_all = |zones: &Vec<u32>| {
        zones.len() >= replica_count && BTreeSet::from_iter(zones).len() >= used_zones
    };
    replica_count > 1 && machines.len() > 1 && machines.iter().any(can_own_all)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ring_is_exposed_if_one_of_several_machines_can_own_all_replicas() {
        assert!(is_exposed(&[vec![0, 0], vec![0]], 2));
        assert!(is_exposed(&[vec![0, 1], vec![2]], 2));
        assert!(!is_exposed(&[vec![0, 0], vec![1, 1]], 2));
        assert!(!is_exposed(&[vec![0, 0], vec![0]], 3));
        assert!(!is_exposed(&[vec![0], vec![0]], 2));
        assert!(!is_exposed(&[vec![0, 0, 0]], 2));
    }
}
