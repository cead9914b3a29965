//! Makes each machine a zone of the ring, so that replicas avoid a shared machine.
//!
//! The leader chooses the zones before it proposes an entry. A machine's ID changes with each boot, so a
//! node keeps the zone that it got first.

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::{MachineId, NodeId};
use proto::status::ErrorCode;

use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::machines::registration::Registration;

/// Begins the name of a zone that no user has chosen.
const PREFIX: &str = "machine:";

/// Returns the zone as users see it, which is empty unless one of them has named it.
pub(super) fn shown(zone: &str) -> &str {
    let is_automatic = zone.strip_prefix(PREFIX).is_some_and(|id| id.parse::<MachineId>().is_ok());
    if is_automatic { "" } else { zone }
}

fn zone_of(machine: MachineId) -> String {
    format!("{PREFIX}{machine}")
}

#[derive(Clone, Copy)]
struct Placed<'a> {
    node: NodeId,
    machine: MachineId,
    zone: &'a str,
}

fn storage_nodes(cluster: &Cluster) -> Vec<Placed<'_>> {
    let nodes = cluster.nodes.storage().filter_map(|known| {
        let Registration { node, machine, .. } = known.registration;
        Some(Placed { node, machine, zone: &cluster.rings.standing(node)?.place.zone })
    });
    nodes.collect()
}

/// Returns the zone for a storage node that registers without one.
pub(super) fn default_zone(cluster: &Cluster, new: &Registration) -> String {
    if let Some(known) = cluster.nodes.nodes.get(&new.node)
        && shown(&known.registration.zone).is_empty()
    {
        return known.registration.zone.clone();
    }
    let mut others = storage_nodes(cluster);
    others.retain(|other| other.node != new.node);
    // Beside named zones, the nodes without a name are one zone together.
    let has_named = others.iter().any(|other| !shown(other.zone).is_empty());
    // Beside one zone of many machines, a new zone would get a replica of every block.
    let unzoned: BTreeSet<MachineId> =
        others.iter().filter(|other| other.zone.is_empty()).map(|other| other.machine).collect();
    let neighbour =
        others.iter().find(|other| other.machine == new.machine && shown(other.zone).is_empty());
    match neighbour {
        Some(neighbour) => neighbour.zone.to_owned(),
        None if new.machine.is_nil() || has_named || unzoned.len() > 1 => String::new(),
        None => zone_of(new.machine),
    }
}

/// Returns the zones for `remuda ring spread`.
pub(super) fn spread(cluster: &Cluster) -> Result<BTreeMap<NodeId, String>, Output> {
    let nodes = storage_nodes(cluster);
    if nodes.iter().any(|node| shown(node.zone) != shown(nodes[0].zone)) {
        let text = "this ring has named zones, which it would lose: give the nodes of each machine \
                    the same one, with `remuda ring add NODE --zone ZONE`";
        return Err(Output::refused(ErrorCode::NotAllowed, text));
    }
    Ok(nodes.iter().map(|node| (node.node, zone_of(node.machine))).collect())
}
