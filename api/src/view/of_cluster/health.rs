//! Rates each tier, based on the status of every node.
//!
//! It works as long as one master responds, even without a leader. Only this module decides the
//! state of a tier: *ok* is fully working, *degraded* works with something missing, and *down* does
//! not work.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::answers::NodeSummary;
use client::{Client, NodeState};
use node::display::format_bytes;
use proto::ids::NodeId;
use proto::messages::access::{AccessEntry, AccessQuery};
use proto::status::{KeyRole, RingState, Role};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::storage::free_on_disks;
use super::survey::Survey;
use crate::blocking::Cluster;
use crate::error::Result;
use crate::view::words::{HealthState, Tier};
use crate::view::{of_cluster::losses, of_cluster::ring, of_cluster::shared_machines};

/// A storage node with less free space counts as nearly full. This is a rough estimate: a cluster
/// writes that much in under a second.
const LITTLE_SPACE: u64 = 1 << 30;

/// The most unreachable storage nodes that a tier's text names.
const NAMED: usize = 5;

/// The health of all tiers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Health {
    /// The worst state of all tiers.
    pub state: HealthState,
    /// The masters, balancers, workers and storage nodes.
    pub tiers: Vec<TierHealth>,
    /// Matters that need attention and do not change `state`, such as a disk that is filling up.
    pub warnings: Vec<String>,
    /// The seconds since the last whole backup began, if one is known.
    pub backup_age_s: Option<u64>,
    /// The same for the last one with files.
    pub files_backup_age_s: Option<u64>,
}

/// The health of one tier.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct TierHealth {
    /// The kind of its nodes.
    pub tier: Tier,
    /// `degraded`: the tier works, but tolerates fewer faults than it should.
    pub state: HealthState,
    /// The number of nodes that responded, or that the cluster hears from.
    pub answering: usize,
    /// The total number of nodes.
    pub nodes: usize,
    /// The details in words.
    pub text: String,
    /// The addresses of unresponsive nodes.
    #[serde(rename = "silent")]
    pub unresponsive: Vec<String>,
    /// The names of these nodes.
    #[serde(rename = "silent_names")]
    pub unresponsive_names: Vec<String>,
    /// The ways in which nodes harm work.
    pub faults: Vec<Fault>,
    /// The nodes that `answering` counts.
    #[serde(skip)]
    pub alive: Vec<Uuid>,
    /// One sentence for each unresponsive node and each fault.
    #[serde(skip)]
    pub notes: Vec<String>,
}

/// A way in which a node harms work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Fault {
    /// The node's UUID.
    pub node: Uuid,
    /// Its name, or its UUID if it has none.
    pub name: String,
    /// Its registered address.
    pub address: String,
    /// The fault and its remedy.
    pub text: String,
}

/// # Health
impl Cluster {
    /// Rates each tier, as `remuda health` does.
    pub fn health(&self) -> Result<Health> {
        let survey = Survey::take(self)?;
        let mut health = health(&survey);
        if has_only_personal_workers(self.client(), &survey) {
            let text = "all workers are personal, so nothing merges results or deletes unused files: add \
                        one with `remuda invite worker`";
            health.warnings.push(text.to_owned());
        }
        Ok(health)
    }
}

impl TierHealth {
    fn say(&mut self, text: &str) {
        self.text += &format!("{}{text}", if self.text.is_empty() { "" } else { "; " });
    }

    fn degrade(&mut self, text: &str) {
        self.state = self.state.max(HealthState::Degraded);
        self.say(text);
    }
}

pub(crate) fn health(survey: &Survey) -> Health {
    let mut tiers = vec![masters(survey), balancers(survey), workers(survey), storage(survey)];
    if is_walled_in(survey) {
        let unknown = [Tier::Balancer, Tier::Worker];
        for tier in tiers.iter_mut().filter(|it| unknown.contains(&it.tier) && it.nodes > 0) {
            let text = format!("unknown: cannot reach {} from here", tier.unresponsive[0]);
            (tier.state, tier.text, tier.notes) = (HealthState::Degraded, text, Vec::new());
        }
    }
    let roster = &survey.roster;
    let faults = survey.faults();
    for tier in &mut tiers {
        let own: Vec<_> =
            faults.iter().filter(|(node, _)| Tier::of(node.role) == tier.tier).collect();
        if !own.is_empty() {
            tier.degrade(&format!("sick: {}", roster.listed(own.iter().map(|it| it.0.node))));
        }
        for (node, text) in own {
            tier.notes.push(format!("{} {}: {text}", tier.tier, roster.place(node)));
            let name = roster.name(node.node);
            let address = node.plain_address().to_owned();
            tier.faults.push(Fault {
                node: node.node.to_uuid(),
                name,
                address,
                text: text.clone(),
            });
        }
    }
    let state = tiers.iter().map(|tier| tier.state).max().unwrap_or(HealthState::Down);
    let of_nodes = survey.nodes.iter().filter_map(|it| {
        let address = it.node.plain_address();
        let text = match survey.heard.contains(&it.node.node) {
            true => format!("it runs, but cannot reach {address} from here; see `reachable`"),
            false => survey.status(it).node.disk_warning.clone()?,
        };
        Some(format!("{} {}: {text}", it.node.role, roster.place(&it.node)))
    });
    let mut masters = survey.nodes.iter().filter_map(|it| survey.status(it).master.as_ref());
    let is_paused = masters.any(|it| it.deletion_paused);
    let paused = is_paused.then(|| "deletion is paused: remuda cluster resume-deletion".to_owned());
    let reset = survey.losses.as_ref().and_then(losses::warning);
    let backup_age_s = survey.backup_age_s(false);
    let files_backup_age_s = survey.backup_age_s(true);
    for tier in &mut tiers {
        let (what, age_s) = match tier.tier {
            Tier::Master => ("last backup", backup_age_s),
            Tier::Storage => ("last backup with files", files_backup_age_s),
            _ => continue,
        };
        if let Some(age_s) = age_s {
            let age = node::display::span(proto::time::Duration::from_secs(age_s));
            tier.say(&format!("{what} {age} ago"));
        }
    }
    let warnings = paused.into_iter().chain(reset).chain(of_nodes).collect();
    Health { state, tiers, warnings, backup_age_s, files_backup_age_s }
}

fn has_only_personal_workers(client: &Client, survey: &Survey) -> bool {
    let nodes = &survey.nodes;
    let workers = nodes.iter().filter(|it| it.node.role == Role::Worker && it.status.is_some());
    let workers: BTreeSet<NodeId> = workers.map(|it| it.node.node).collect();
    let is_shared = |it: AccessEntry| {
        it.role == KeyRole::Worker.to_wire() && workers.contains(&it.entry_uuid.into())
    };
    let is_leading = nodes.iter().any(|it| survey.status(it).leader().is_some());
    let keys = || client.ask(&AccessQuery::default(), &[]);
    client.credentials().is_some()
        && is_leading
        && !workers.is_empty()
        && keys().is_ok_and(|keys| !keys.open::<2>().flatten().any(|(it, _)| is_shared(it)))
}

/// Rates a tier only by which of its nodes are alive.
fn tier(role: Role, survey: &Survey) -> (TierHealth, Vec<&NodeState>) {
    let nodes = survey.of(role);
    let roster = &survey.roster;
    let unresponsive: Vec<_> =
        nodes.iter().filter(|it| !survey.is_alive(it)).map(|it| &it.node).collect();
    let answering = nodes.len() - unresponsive.len();
    let state = match answering {
        0 => HealthState::Down,
        _ if unresponsive.is_empty() => HealthState::Ok,
        _ => HealthState::Degraded,
    };
    let alive = nodes.iter().filter(|it| survey.is_alive(it));
    let living_names: BTreeSet<String> = alive.map(|it| roster.name(it.node.node)).collect();
    let tier = TierHealth {
        tier: Tier::of(role),
        state,
        answering,
        nodes: nodes.len(),
        text: if nodes.is_empty() { "there is none" } else { "" }.to_owned(),
        alive: nodes
            .iter()
            .filter(|it| survey.is_alive(it))
            .map(|it| it.node.node.to_uuid())
            .collect(),
        unresponsive: unresponsive.iter().map(|it| it.plain_address().to_owned()).collect(),
        unresponsive_names: unresponsive.iter().map(|it| roster.name(it.node)).collect(),
        faults: Vec::new(),
        notes: unresponsive.iter().map(|it| silence(survey, it, &living_names)).collect(),
    };
    (tier, nodes)
}

/// Says that a node does not answer, and what to do if its machine was set up again.
fn silence(survey: &Survey, node: &NodeSummary, living_names: &BTreeSet<String>) -> String {
    let roster = &survey.roster;
    let role = node.role;
    let on_ring = survey.ring.as_ref().and_then(|it| it.node(node.node)).map(|it| it.state);
    let id = node.node;
    let has_namesake = living_names.contains(&roster.name(node.node));
    let advice = match role {
        Role::Storage if matches!(on_ring, Some(RingState::Drained | RingState::Spare)) => {
            format!("; start it, or: remuda nodes forget {id}")
        }
        Role::Storage if on_ring == Some(RingState::Removed) => {
            format!(
                "; start it, or if its disk is lost: remuda ring remove {id}, then remuda nodes forget {id}"
            )
        }
        Role::Storage if !has_namesake => {
            format!("; start it, or if its disk is lost: remuda ring remove {id}")
        }
        _ if role == Role::Master || !has_namesake => String::new(),
        Role::Storage => format!(
            ", but a namesake does; if it replaces this one: remuda ring remove {}",
            node.node
        ),
        _ => format!(
            ", but a namesake does; if it replaces this one: remuda nodes forget {}",
            node.node
        ),
    };
    format!("{role} {} does not answer{advice}", roster.place(node))
}

/// Returns true if the masters hear from storage nodes of which this machine reaches none. It then
/// sits behind a firewall, and silence says nothing about balancers and workers.
fn is_walled_in(survey: &Survey) -> bool {
    let others = || survey.nodes.iter().filter(|it| it.node.role != Role::Master);
    !survey.heard.is_empty() && others().all(|it| it.status.is_none())
}

fn masters(survey: &Survey) -> TierHealth {
    let (mut masters, nodes) = tier(Role::Master, survey);
    let leading = nodes.iter().filter_map(|it| Some((it, survey.status(it).leader()?.term)));
    // A leader that was cut off may briefly claim to lead, but its term is lower.
    let leader = leading.max_by_key(|(_, term)| *term);
    let has_majority = masters.answering > masters.nodes / 2;
    match leader {
        Some((leader, term)) if has_majority => {
            let address = survey.roster.place(&leader.node);
            masters.text = format!("{address} leads in term {term}");
        }
        _ => {
            masters.state = HealthState::Down;
            let missing = if has_majority { "" } else { ": no majority answers" };
            masters.text = format!("no leader{missing}");
        }
    }
    // A listed master that has lost its log counts again only when it has caught up.
    let learners =
        nodes.iter().filter(|it| survey.status(it).votes() == Some(false)).map(|it| it.node.node);
    let learners = survey.roster.listed(learners);
    if !learners.is_empty() {
        masters.degrade(&format!("not voting yet: {learners}"));
    }
    if nodes.iter().any(|it| survey.status(it).leader().is_some_and(|it| it.checkpoints_full)) {
        masters.degrade("no room for further checkpoints: `remuda forget` jobs that have ended");
    }
    masters
}

fn balancers(survey: &Survey) -> TierHealth {
    let (mut balancers, nodes) = tier(Role::Balancer, survey);
    let mut groups: BTreeMap<u64, Vec<&NodeState>> = BTreeMap::new();
    // A balancer without a seat is in no group. If it is unresponsive, `tier` has already counted
    // that.
    for node in nodes.iter().filter(|it| it.node.group != 0) {
        groups.entry(node.node.group).or_default().push(node);
    }
    let mut texts = Vec::new();
    for (group, members) in groups {
        let primaries =
            members.iter().filter_map(|it| Some((it, survey.status(it).primary()?.epoch)));
        let Some((primary, epoch)) = primaries.max_by_key(|(_, epoch)| *epoch) else {
            balancers.state = HealthState::Down;
            texts.push(format!("group {group} has no active balancer"));
            continue;
        };
        let address = survey.roster.place(&primary.node);
        let others = members.iter().filter(|it| it.status.is_some()).count() - 1;
        let auxiliary = match others {
            0 => "no auxiliary",
            _ => "with an auxiliary",
        };
        texts.push(format!("{address} is primary of group {group} in epoch {epoch}, {auxiliary}"));
    }
    if texts.is_empty() && !nodes.is_empty() {
        balancers.state = HealthState::Down;
        texts.push("no balancer belongs to a group".to_owned());
    }
    if !texts.is_empty() {
        balancers.text = texts.join("; ");
    }
    balancers
}

fn workers(survey: &Survey) -> TierHealth {
    let (mut workers, nodes) = tier(Role::Worker, survey);
    let statuses = || nodes.iter().filter_map(|it| survey.status(it).worker.as_ref());
    let slots: u64 = statuses().map(|it| it.slots).sum();
    let free: u64 = statuses().map(|it| it.free_slots).sum();
    if nodes.iter().any(|it| it.status.is_some()) {
        workers.text = format!("{} of {slots} slots are busy", slots.saturating_sub(free));
    }
    let alive = nodes.iter().filter(|it| survey.is_alive(it)).map(|it| it.node.node);
    let drained: Vec<NodeId> =
        alive.filter(|it| survey.roster.profile(*it).drain.is_some()).collect();
    match drained.len() {
        0 => {}
        count if count == workers.answering => {
            workers.degrade("all are drained: remuda nodes resume")
        }
        _ => workers.say(&format!("drained: {}", survey.roster.listed(drained))),
    }
    if !survey.idled.is_empty() {
        let idled = survey.roster.listed(survey.idled.clone());
        workers.degrade(&format!(
            "no tasks go to {idled}, which cannot keep people apart: {}",
            proto::access::MIXING_REMEDIES
        ));
    }
    workers
}

fn storage(survey: &Survey) -> TierHealth {
    let (mut storage, nodes) = tier(Role::Storage, survey);
    let states = || nodes.iter().filter_map(|it| Some((it, it.storage?)));
    if let Some(least) = states().map(|(_, it)| it.free_bytes).min() {
        let free = free_on_disks(states().map(|(node, it)| (survey.status(node), it.free_bytes)));
        storage.text = format!("{} free", format_bytes(free));
        let full =
            states().filter(|(_, it)| it.free_bytes < LITTLE_SPACE).map(|(it, _)| it.node.node);
        if least < LITTLE_SPACE {
            let names = survey.roster.listed(full);
            let least = format_bytes(least);
            let advice = "add a node, or use `remuda rm`, `remuda forget` and `remuda ring sweep`";
            storage.degrade(&format!("nearly full: {names}, one has {least}: {advice}"));
        }
    }
    let damaged = nodes.iter().map(|it| (it.node.node, unrepaired(survey, it)));
    let (on, counts): (Vec<NodeId>, Vec<u64>) = damaged.filter(|(_, count)| *count > 0).unzip();
    if !on.is_empty() {
        let count = counts.iter().sum::<u64>();
        let on = survey.roster.listed(on);
        storage.degrade(&format!(
            "{count} blocks were found damaged on {on}, and await repair: `remuda check`"
        ));
    }
    survey.losses.iter().flat_map(losses::faults).for_each(|text| storage.degrade(&text));
    // Every client needs every storage node.
    for node in nodes.iter().filter(|it| survey.heard.contains(&it.node.node)).take(NAMED) {
        storage.degrade(&format!("cannot reach {} from here", node.node.plain_address()));
    }
    let Some(report) = &survey.ring else {
        return storage;
    };
    for state in [RingState::Draining, RingState::Drained, RingState::Spare, RingState::Removed] {
        let count = report.nodes.iter().filter(|it| it.state == state).count();
        if count > 0 {
            storage.say(&format!("{count} {state}"));
        }
    }
    if report.oldest < report.version {
        storage.say(&format!("blocks move to ring version {}", report.version));
    }
    ring::missed(report).iter().for_each(|missed| storage.degrade(missed));
    let machines = survey.roster.nodes.iter().map(|node| (node.node, node.machine)).collect();
    if let Some(exposure) = shared_machines::exposure(report, &machines) {
        storage.degrade(exposure);
    }
    let lacking = report.lacking_count();
    if lacking > 0 {
        storage.degrade(&format!("{lacking} blocks have fewer replicas than they should"));
    }
    storage
}

/// Returns the damaged blocks that a node has yet to repair.
fn unrepaired(survey: &Survey, node: &NodeState) -> u64 {
    survey.status(node).storage.as_ref().map_or(0, |it| it.unrepaired.unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use client::StorageState;
    use proto::messages::file::StorageCounters;

    use super::*;
    use crate::view::tests::{member, report, summary};

    fn node(role: Role, number: u128, status: Option<&str>) -> NodeState {
        let summary = NodeSummary { role, group: 1, ..summary(number) };
        let storage = StorageState {
            total_bytes: 10 << 30,
            free_bytes: 4 << 30,
            counters: StorageCounters::default(),
        };
        let storage = (role == Role::Storage && status.is_some()).then_some(storage);
        NodeState { node: summary, status: status.map(str::to_owned), storage }
    }

    fn health(nodes: &[NodeState], ring: Option<&client::logic::rings::RingReport>) -> Health {
        super::health(&Survey::new(client::Roster::default(), nodes.to_vec(), ring.cloned()))
    }

    fn whole() -> Vec<NodeState> {
        vec![
            node(Role::Master, 1, Some(r#"{"leads":true,"term":2}"#)),
            node(Role::Master, 2, Some(r#"{"leads":false,"term":2}"#)),
            node(Role::Master, 3, Some(r#"{"leads":false,"term":2}"#)),
            node(Role::Balancer, 4, Some(r#"{"is_primary":true,"epoch":5}"#)),
            node(Role::Balancer, 5, Some(r#"{"is_primary":false,"epoch":5}"#)),
            node(Role::Worker, 6, Some(r#"{"slots":4,"free_slots":1,"version":"0.4.0"}"#)),
            node(Role::Storage, 7, Some("{}")),
        ]
    }

    fn states(nodes: &[NodeState]) -> Vec<HealthState> {
        health(nodes, None).tiers.iter().map(|tier| tier.state).collect()
    }

    #[test]
    fn a_complete_cluster_is_ok() {
        let health = health(&whole(), None);
        assert_eq!(health.state, HealthState::Ok);
        assert_eq!(
            health.tiers.iter().map(|it| &it.text).collect::<Vec<_>>(),
            [
                "tcp://a:1 leads in term 2",
                "tcp://a:4 is primary of group 1 in epoch 5, with an auxiliary",
                "3 of 4 slots are busy",
                "4.0 GiB free"
            ]
        );
    }

    #[test]
    fn a_tier_is_degraded_by_missing_nodes_and_down_if_it_cannot_work() {
        use HealthState::{Degraded, Down, Ok};
        let mut nodes = whole();
        nodes[1].status = None;
        nodes[4].status = None;
        nodes[6].storage.as_mut().unwrap().free_bytes = 1 << 20;
        assert_eq!(states(&nodes), [Degraded, Degraded, Ok, Degraded]);
        // A leader without a responding majority is not enough.
        nodes[2].status = None;
        nodes[3].status = None;
        nodes[5].status = None;
        (nodes[6].status, nodes[6].storage) = (None, None);
        assert_eq!(states(&nodes), [Down, Down, Down, Down]);
        assert_eq!(health(&nodes, None).tiers[0].unresponsive, ["tcp://a:2", "tcp://a:3"]);
        assert_eq!(states(&[]), [Down; 4]);
    }

    #[test]
    fn a_worker_without_a_balancer_is_sick_only_if_one_runs() {
        let mut nodes = whole();
        nodes[5].status = Some(r#"{"cut_off":true}"#.into());
        assert_eq!(states(&nodes)[2], HealthState::Degraded);
        (nodes[4].status, nodes[4].node.group, nodes[5].node.group) = (None, 2, 2);
        assert_ne!(states(&nodes)[1], HealthState::Ok);
        assert_eq!(states(&nodes)[2], HealthState::Ok);
        nodes[5].node.group = 0;
        assert_eq!(states(&nodes)[2], HealthState::Degraded);
        nodes[3].status = None;
        assert_eq!(states(&nodes)[1..3], [HealthState::Down, HealthState::Ok]);
    }

    #[test]
    fn a_balancer_without_a_seat_is_in_no_group() {
        let mut nodes = whole();
        (nodes[4].status, nodes[4].node.group) = (None, 0);
        assert_eq!(states(&nodes)[1], HealthState::Degraded);
        let text = &health(&nodes, None).tiers[1].text;
        assert_eq!(text, "tcp://a:4 is primary of group 1 in epoch 5, no auxiliary");
        nodes[3].node.group = 0;
        let health = health(&nodes, None);
        assert_eq!(
            (health.tiers[1].state, &*health.tiers[1].text),
            (HealthState::Down, "no balancer belongs to a group")
        );
    }

    #[test]
    fn of_two_claimed_leaders_the_newer_one_is_shown() {
        let mut nodes = whole();
        nodes[1].status = Some(r#"{"leads":true,"term":3}"#.into());
        assert_eq!(health(&nodes, None).tiers[0].text, "tcp://a:2 leads in term 3");
        nodes[4].status = Some(r#"{"is_primary":true,"epoch":6}"#.into());
        assert!(
            health(&nodes, None).tiers[1].text.starts_with("tcp://a:5 is primary"),
            "{nodes:?}"
        );
    }

    #[test]
    fn under_replication_degrades_storage_but_moving_blocks_does_not() {
        use proto::ids::RingVersion;
        use proto::messages::node::StorageProgress;

        let mut ring = report(vec![
            member(7, RingState::Member, StorageProgress::default()),
            member(8, RingState::Draining, StorageProgress::default()),
            member(9, RingState::Removed, StorageProgress::default()),
        ]);
        ring.oldest = RingVersion(6);
        let tier = health(&whole(), Some(&ring)).tiers.remove(3);
        let wanted = "4.0 GiB free; 1 draining; 1 removed; blocks move to ring version 7";
        assert_eq!((tier.state, &*tier.text), (HealthState::Ok, wanted));
        ring.nodes[0].progress.lacking_count = 5;
        let tier = health(&whole(), Some(&ring)).tiers.remove(3);
        assert_eq!(tier.state, HealthState::Degraded);
        assert!(tier.text.ends_with("; 5 blocks have fewer replicas than they should"));
    }
}
