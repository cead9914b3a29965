//! Collects what `remuda health` and `remuda doctor` know about every node.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::answers::NodeSummary;
use client::logic::rings::RingReport;
use client::{NodeState, Roster, survey_recent, survey_roster};
use proto::ids::NodeId;
use proto::messages::loss::LossState;
use proto::status::Role;

use super::last_backup::LastBackup;
use super::ring;
use super::status::Published;
use crate::blocking::Cluster;
use crate::error::Result;

/// The nodes of a cluster, as this machine and the cluster itself see them.
#[derive(Debug)]
pub(crate) struct Survey {
    pub(crate) roster: Roster,
    /// All nodes but the temporary workers that have left, sorted by address.
    pub(crate) nodes: Vec<NodeState>,
    /// The leader's view of the storage nodes, if there is a leader.
    pub(crate) ring: Option<RingReport>,
    /// The findings of the last check of the stored data, if there is a leader.
    pub(crate) losses: Option<(LossState, String)>,
    pub(crate) backups: Vec<LastBackup>,
    /// The nodes that this machine cannot reach, although the cluster hears from them.
    pub(crate) heard: BTreeSet<NodeId>,
    /// The workers that take only upkeep, because they cannot keep people apart.
    pub(crate) idled: Vec<NodeId>,
    statuses: BTreeMap<NodeId, Published>,
    /// The judgements of the leading master on storage nodes, and of primaries on workers.
    sick: BTreeMap<NodeId, String>,
}

impl Survey {
    /// Collects the status of every node. The balancers speak for the workers of a large cluster.
    pub(crate) fn take(cluster: &Cluster) -> Result<Survey> {
        Survey::complete(cluster, survey_recent(cluster.addresses())?)
    }

    /// Asks every node itself.
    pub(crate) fn take_directly(cluster: &Cluster) -> Result<Survey> {
        Survey::complete(cluster, survey_roster(cluster.addresses())?)
    }

    fn complete(cluster: &Cluster, (roster, nodes): (Roster, Vec<NodeState>)) -> Result<Survey> {
        let mut survey = Survey::new(roster, nodes, ring::report_if_quick(cluster.client()));
        if survey.ring.is_some() {
            survey.losses = cluster.client().loss_state().ok();
            survey.backups = LastBackup::read(cluster.client()).unwrap_or_default();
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
        if cluster.client().credentials().is_some() {
            let is_asked = |it: &&NodeState| it.status.is_some() || it.node.role == Role::Worker;
            let asked =
                Vec::from_iter(survey.nodes.iter().filter(is_asked).map(|it| it.node.clone()));
            let mixing = cluster.client().mixing_workers_among(&asked)?;
            if mixing.are_idle {
                survey.idled = Vec::from_iter(mixing.workers);
            }
        }
        let is_listed = |node| heard.contains(&node) || !survey.roster.profile(node).is_temporary;
        survey.nodes.retain(|it| it.status.is_some() || is_listed(it.node.node));
        Ok(Survey { heard, ..survey })
    }

    pub(crate) fn new(
        roster: Roster,
        mut nodes: Vec<NodeState>,
        ring: Option<RingReport>,
    ) -> Survey {
        nodes.sort_by(|one, other| one.node.address.cmp(&other.node.address));
        let read =
            |it: &NodeState| (it.node.node, Published::read(it.node.role, it.status.as_deref()));
        let statuses: BTreeMap<NodeId, Published> = nodes.iter().map(read).collect();
        let of_leaders = statuses.values().filter_map(|it| Some(&it.leader()?.sick_nodes));
        let of_primaries = statuses.values().filter_map(|it| Some(&it.primary()?.sick_workers));
        let listed = of_leaders.chain(of_primaries).flatten();
        let sick =
            listed.filter_map(|(node, text)| Some((node.parse().ok()?, text.clone()))).collect();
        Survey {
            roster,
            nodes,
            ring,
            losses: None,
            backups: Vec::new(),
            heard: BTreeSet::new(),
            idled: Vec::new(),
            statuses,
            sick,
        }
    }

    /// Returns the seconds since the last whole backup, or since the last one with files.
    pub(crate) fn backup_age_s(&self, needs_files: bool) -> Option<u64> {
        let fitting = self.backups.iter().filter(|backup| backup.has_files || !needs_files);
        let taken_s = fitting.map(|backup| backup.taken_s).max()?;
        Some((node::clock::time_of_day().as_millis() / 1_000).saturating_sub(taken_s))
    }

    /// Returns the status of one of its nodes.
    pub(crate) fn status(&self, node: &NodeState) -> &Published {
        &self.statuses[&node.node.node]
    }

    /// Returns the nodes of a tier.
    pub(crate) fn of(&self, tier: Role) -> Vec<&NodeState> {
        self.nodes.iter().filter(|it| it.node.role == tier).collect()
    }

    /// Returns true if a node answers, or the cluster hears from it.
    pub(crate) fn is_alive(&self, node: &NodeState) -> bool {
        node.status.is_some() || self.heard.contains(&node.node.node)
    }

    /// Returns the ways in which nodes harm work, as they or their judges report them.
    pub(crate) fn faults(&self) -> Vec<(&NodeSummary, String)> {
        let mut faults = Vec::new();
        // In a group without a primary, the fault is not that of the workers.
        let primaries = self.nodes.iter().filter(|it| self.status(it).primary().is_some());
        // Any primary would do for a worker without a group, which has the number 0.
        let served: BTreeSet<u64> = primaries.flat_map(|it| [0, it.node.group]).collect();
        for node in &self.nodes {
            let texts = self.status(node).node.faults.iter().chain(self.sick.get(&node.node.node));
            faults.extend(texts.map(|it| (&node.node, it.clone())));
            let is_cut_off = self.status(node).worker.as_ref().is_some_and(|it| it.cut_off);
            if is_cut_off && served.contains(&node.node.group) {
                let text = "it reaches none of its balancers, so it gets no tasks: look for a firewall between them";
                faults.push((&node.node, text.to_owned()));
            }
        }
        faults.dedup();
        faults
    }
}
