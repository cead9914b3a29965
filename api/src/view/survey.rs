//! Collects what `remuda health` and `remuda doctor` know about every node.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::answers::NodeSummary;
use client::logic::rings::RingReport;
use client::{NodeState, Roster, survey_recent, survey_roster};
use proto::ids::NodeId;
use proto::messages::loss::LossState;
use proto::status::Role;
use serde_json::Value;

use super::ring;
use crate::blocking::Cluster;
use crate::error::Result;

/// The nodes of a cluster, as this machine and the cluster itself see them.
#[derive(Debug)]
pub(super) struct Survey {
    pub(super) roster: Roster,
    /// All nodes but the temporary workers that have left, sorted by address.
    pub(super) nodes: Vec<NodeState>,
    /// The leader's view of the storage nodes, if there is a leader.
    pub(super) ring: Option<RingReport>,
    /// The findings of the last check of the stored data, if there is a leader.
    pub(super) losses: Option<(LossState, String)>,
    /// The nodes that this machine cannot reach, although the cluster hears from them.
    pub(super) heard: BTreeSet<NodeId>,
    statuses: BTreeMap<NodeId, Value>,
    /// The judgements of the leading master on storage nodes, and of primaries on workers.
    sick: BTreeMap<NodeId, Value>,
}

impl Survey {
    /// Collects the status of every node. The balancers speak for the workers of a large cluster.
    pub(super) fn take(cluster: &Cluster) -> Result<Survey> {
        Survey::complete(cluster, survey_recent(cluster.addresses())?)
    }

    /// Asks every node itself.
    pub(super) fn take_directly(cluster: &Cluster) -> Result<Survey> {
        Survey::complete(cluster, survey_roster(cluster.addresses())?)
    }

    fn complete(cluster: &Cluster, (roster, nodes): (Roster, Vec<NodeState>)) -> Result<Survey> {
        let mut survey = Survey::new(roster, nodes, ring::report_if_quick(cluster.client()));
        if survey.ring.is_some() {
            survey.losses = cluster.client().loss_state().ok();
        }
        let (answering, unreached): (Vec<_>, Vec<_>) =
            survey.nodes.iter().partition(|it| it.status.is_some());
        let (workers, others): (Vec<_>, Vec<_>) =
            unreached.into_iter().partition(|it| it.node.role == Role::Worker);
        let workers: Vec<NodeId> = workers.iter().map(|it| it.node.node).collect();
        let balancers =
            answering.iter().filter(|it| it.node.role == Role::Balancer && !workers.is_empty());
        let balancers: Vec<NodeSummary> = balancers.map(|it| it.node.clone()).collect();
        let mut heard = cluster.client().heard_workers(&balancers, &workers)?;
        heard.extend(others.iter().map(|it| it.node.node).filter(|node| {
            let on_ring = survey.ring.as_ref().and_then(|it| it.node(*node));
            on_ring.is_some_and(ring::is_heard) || survey.sick.contains_key(node)
        }));
        let is_listed = |node| heard.contains(&node) || !survey.roster.profile(node).is_temporary;
        survey.nodes.retain(|it| it.status.is_some() || is_listed(it.node.node));
        Ok(Survey { heard, ..survey })
    }

    pub(super) fn new(
        roster: Roster,
        mut nodes: Vec<NodeState>,
        ring: Option<RingReport>,
    ) -> Survey {
        nodes.sort_by(|one, other| one.node.address.cmp(&other.node.address));
        let parse =
            |it: &NodeState| Some((it.node.node, serde_json::from_str(it.status.as_ref()?).ok()?));
        let statuses: BTreeMap<NodeId, Value> = nodes.iter().filter_map(parse).collect();
        let judges =
            nodes.iter().filter(|it| matches!(it.node.role, Role::Master | Role::Balancer));
        let judges = judges.filter_map(|it| statuses.get(&it.node.node));
        let judges = judges.filter(|it| it["leads"] == true || it["is_primary"] == true);
        let listed = judges.filter_map(|it| it["sick_nodes"].as_object()).flatten();
        let sick =
            listed.filter_map(|(node, text)| Some((node.parse().ok()?, text.clone()))).collect();
        Survey { roster, nodes, ring, losses: None, heard: BTreeSet::new(), statuses, sick }
    }

    /// Returns a node's status, or null if it is unresponsive or has not published one yet.
    pub(super) fn status(&self, node: &NodeState) -> &Value {
        self.statuses.get(&node.node.node).unwrap_or(&Value::Null)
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
        let mut faults = Vec::new();
        for node in &self.nodes {
            let own = self.status(node)["faults"].as_array().into_iter().flatten();
            let texts = own.chain(self.sick.get(&node.node.node)).filter_map(Value::as_str);
            faults.extend(texts.map(|it| (&node.node, it.to_owned())));
        }
        faults.dedup();
        faults
    }
}
