//! Collects what `remuda health` and `remuda doctor` know about every node.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::answers::NodeSummary;
use client::logic::rings::RingReport;
use client::{Client, NodeState, Roster, survey_roster};
use proto::ids::NodeId;
use proto::status::Role;
use serde_json::Value;

use super::connect::{OrFail, find};
use super::ring;
use crate::failure::Failure;
use crate::flags::ClusterArgs;

/// The nodes of a cluster, as this machine and the cluster itself see them.
#[derive(Debug, Default)]
pub(super) struct Survey {
    pub(super) roster: Roster,
    /// All nodes but the temporary workers that have left, sorted by address.
    pub(super) nodes: Vec<NodeState>,
    /// The leader's view of the storage nodes, if there is a leader.
    pub(super) ring: Option<RingReport>,
    /// The nodes that this machine cannot reach, although the cluster hears from them.
    pub(super) heard: BTreeSet<NodeId>,
}

impl Survey {
    /// Asks every node for its status. Also returns a client of the cluster.
    pub(super) fn take(cluster: &ClusterArgs) -> Result<(Survey, Client), Failure> {
        let addresses = find(cluster)?.addresses;
        let (roster, mut nodes) = survey_roster(&addresses).or_fail()?;
        let client = Client::connect(addresses).or_fail()?;
        let ring = ring::beside(&client);
        let is_silent = |it: &&NodeState| it.node.role == Role::Worker && it.status.is_none();
        let silent: Vec<NodeId> = nodes.iter().filter(is_silent).map(|it| it.node.node).collect();
        let judges = nodes.iter().filter(|it| it.node.role == Role::Balancer && !silent.is_empty());
        let judges: Vec<NodeSummary> =
            judges.filter(|it| it.status.is_some()).map(|it| it.node.clone()).collect();
        let mut heard = client.heard_workers(&judges, &silent).or_fail()?;
        let reports = |node| ring::state_of(ring.as_ref(), node).is_some_and(ring::is_heard);
        let sick = sick_nodes(&nodes);
        let reports = |node| reports(node) || sick.contains_key(&node) && !silent.contains(&node);
        let unreached = nodes.iter().filter(|it| it.status.is_none()).map(|it| it.node.node);
        heard.extend(unreached.filter(|node| reports(*node)));
        nodes.retain(|it| {
            let node = it.node.node;
            it.status.is_some() || heard.contains(&node) || !roster.profile(node).is_temporary
        });
        nodes.sort_by(|one, other| one.node.address.cmp(&other.node.address));
        Ok((Survey { roster, nodes, ring, heard }, client))
    }

    /// Returns the nodes of a tier.
    pub(super) fn of(&self, tier: Role) -> Vec<&NodeState> {
        self.nodes.iter().filter(|it| it.node.role == tier).collect()
    }

    /// Returns true if a node answers, or the cluster hears from it.
    pub(super) fn is_alive(&self, node: &NodeState) -> bool {
        node.status.is_some() || self.heard.contains(&node.node.node)
    }

    /// Returns the ways in which nodes harm work, as they or their judges report them.
    pub(super) fn faults(&self) -> Vec<(&NodeSummary, String)> {
        let (sick, mut faults) = (sick_nodes(&self.nodes), Vec::new());
        for node in &self.nodes {
            let own = status(node)["faults"].as_array().cloned().unwrap_or_default();
            let texts = own.iter().chain(sick.get(&node.node.node)).filter_map(Value::as_str);
            faults.extend(texts.map(|it| (&node.node, it.to_owned())));
        }
        faults.dedup();
        faults
    }
}

/// Returns the judgements of the leading master on storage nodes, and of primaries on workers.
fn sick_nodes(nodes: &[NodeState]) -> BTreeMap<NodeId, Value> {
    let judges = nodes.iter().filter(|it| matches!(it.node.role, Role::Master | Role::Balancer));
    let judges = judges.map(status).filter(|it| it["leads"] == true || it["is_primary"] == true);
    let listed = judges.filter_map(|it| it["sick_nodes"].as_object().cloned()).flatten();
    listed.filter_map(|(node, text)| Some((node.parse().ok()?, text))).collect()
}

/// Parses a node's status. Returns null if the node is unresponsive or has not published one yet.
pub(super) fn status(node: &NodeState) -> Value {
    serde_json::from_str(node.status.as_deref().unwrap_or_default()).unwrap_or_default()
}
