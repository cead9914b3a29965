//! The steps of `remuda up` that go through the masters: invitations, drains, waits and removals.

use std::collections::BTreeMap;
use std::path::Path;

use client::Code;
use client::logic::answers::NodeSummary;
use client::logic::jobs::RingOrder;
use node::clock::Clock;
use node::keys::Credentials;
use node::stop::Stop;
use proto::access::key_of;
use proto::ids::NodeId;
use proto::status::{KeyRole, RingAction, RingState, Role};
use proto::time::Duration;
use remuda::ErrorKind;
use remuda::admin::drain::{self, Until};
use remuda::admin::ring::RingChange;
use remuda::admin::{keys, masters, nodes};
use remuda::blocking::Cluster;
use remuda::flags::ClusterArgs;
use remuda::view::{HealthState, KeyState};
use terminal::connect::{OrFail, cluster};
use terminal::failure::Failure;
use terminal::output;

use super::host_node::{HostNode, TIERS};
use super::record::Host;
use super::requests::{Entrance, Reply, Request};
use super::ssh::Ssh;
use crate::child;

/// The reason of a drain for a restart. A later run resumes such workers.
const DRAIN_REASON: &str = "remuda up";

/// The time in which started nodes must answer. It includes reading a large log.
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// The time in which the masters notice that a node is gone. They refuse to forget it before.
const NOTICING: Duration = Duration::from_secs(30);

const INVITATION: Duration = Duration::from_secs(600);

const PAUSE: Duration = Duration::from_millis(100);

/// The interval between questions to a host for the errors of its nodes.
const ASKING: Duration = Duration::from_secs(3);

/// An admin's connection to the cluster of `remuda up`.
pub(super) struct Admin {
    cluster: Cluster,
    stop: Stop,
}

impl Admin {
    pub(super) fn connect(key: &Path, stop: &Stop) -> Result<Admin, Failure> {
        let cluster = cluster(&ClusterArgs { cluster: Some(key.display().to_string()) })?;
        Ok(Admin { cluster, stop: stop.clone() })
    }

    /// Returns an invitation for each node of a host that has no key.
    pub(super) fn invite(
        &self,
        host: &Host,
        state: &Reply,
    ) -> Result<BTreeMap<HostNode, Entrance>, Failure> {
        let client = self.cluster.client();
        let invite = |node: HostNode| {
            let masters = masters::voters(client)?;
            let key = keys::invite(client, KeyRole::of(node.tier()), "", 1, INVITATION)?;
            Ok((node, Entrance::Invitation(Credentials { key, masters, file: None }.invitation())))
        };
        host.nodes().filter(|node| !state.keys.contains_key(node)).map(invite).collect()
    }

    /// Returns the roster's nodes, with the masters that do not vote yet.
    pub(super) fn nodes(&self) -> Result<Vec<NodeSummary>, Failure> {
        let mut nodes = self.cluster.client().nodes().or_fail()?;
        nodes.retain(|it| it.role != Role::Master);
        nodes.extend(masters::members(self.cluster.client())?.into_iter().map(|it| it.summary));
        Ok(nodes)
    }

    /// Returns the roster's nodes, or none if the masters do not answer soon.
    pub(super) fn nodes_if_running(&self) -> Vec<NodeSummary> {
        let mut client = self.cluster.client().with_replicas(0);
        client.set_timeout(ASKING);
        client.nodes().unwrap_or_default()
    }

    /// Returns true if a node of this tier answers at the address of a host.
    pub(super) fn answers(&self, host: &Host, tier: Role) -> Result<bool, Failure> {
        let mut nodes = self.nodes()?;
        nodes.retain(|it| it.role == tier && is_at(it, host));
        Ok(self.cluster.client().answering(&nodes).or_fail()?.contains(&true))
    }

    /// Waits until all nodes of a host have joined and answer.
    pub(super) fn await_host(&self, ssh: &Ssh, host: &Host, state: &Reply) -> Result<(), Failure> {
        self.await_nodes(ssh, host, state, &Vec::from_iter(host.nodes()))
    }

    fn await_nodes(
        &self,
        ssh: &Ssh,
        host: &Host,
        state: &Reply,
        wanted: &[HostNode],
    ) -> Result<(), Failure> {
        let mut missing = Vec::new();
        let mut errors = Vec::new();
        let mut clock = Clock::start();
        let is_there = self.awaits(START_TIMEOUT, || {
            let mut own = self.nodes().unwrap_or_default();
            own.retain(|it| is_of(it, state));
            let answers = self.cluster.client().answering(&own).unwrap_or_default();
            let answering = own.iter().zip(answers).filter(|it| it.1);
            let answering = Vec::from_iter(answering.filter_map(|it| which_of(it.0, state)));
            missing = wanted.iter().filter(|node| !answering.contains(node)).copied().collect();
            if !missing.is_empty() && clock.now().0 > ASKING.0 {
                (errors, clock) = (errors_among(ssh, host, wanted), Clock::start());
            }
            missing.is_empty() || !errors.is_empty()
        })?;
        if !errors.is_empty() {
            return Err(Failure::failed(errors.join("\n")));
        }
        if is_there {
            return Ok(());
        }
        let Some(node) = missing.first() else { return Ok(()) };
        let Host { name, folder, place, .. } = host;
        Err(Failure::failed(format!(
            "{name}: its {node} does not answer at {}",
            place.address(*node)
        ))
        .hint(format!(
            "open ports {} to {} between the hosts and from here, or read {folder}/{node}.log there",
            place.port,
            usize::from(place.port) + TIERS.len() + host.disks.len() - 1
        )))
    }

    /// Waits for a healthy cluster, and returns false if the time passes first.
    pub(super) fn await_health(&self, timeout: Duration) -> Result<bool, Failure> {
        self.awaits(timeout, || self.cluster.health().is_ok_and(|it| it.state == HealthState::Ok))
    }

    /// Waits until this many masters vote. The health covers a new one only once the roster has it.
    pub(super) fn await_voters(&self, count: usize) -> Result<bool, Failure> {
        self.awaits(START_TIMEOUT, || {
            let members = masters::members(self.cluster.client()).unwrap_or_default();
            let nodes = self.cluster.client().nodes().unwrap_or_default();
            let voters = members.iter().filter(|it| it.is_voter);
            voters.filter(|voter| nodes.iter().any(|it| it.node == voter.summary.node)).count()
                >= count
        })
    }

    fn awaits(&self, timeout: Duration, mut is_met: impl FnMut() -> bool) -> Result<bool, Failure> {
        let clock = Clock::start();
        loop {
            if self.stop.is_requested() {
                return Err(Failure::interrupted(&self.stop));
            } else if is_met() {
                return Ok(true);
            } else if clock.now().0 > timeout.0 {
                return Ok(false);
            }
            std::thread::sleep(PAUSE.to_std());
        }
    }

    /// Waits until the worker of a host has finished its tasks.
    pub(super) fn drain(&self, host: &Host, state: &Reply) -> Result<(), Failure> {
        let roster = self.cluster.client().roster().or_fail()?;
        let worker = roster.nodes.iter().find(|it| it.role == Role::Worker && is_of(it, state));
        let Some(worker) = worker else { return Ok(()) };
        if self.cluster.client().answering(std::slice::from_ref(worker)).or_fail()? != [true] {
            return Ok(());
        }
        output::note(Code::Progress, &format!("{}: its running tasks finish first", host.name));
        let reason = roster.profile(worker.node).drain.as_deref().unwrap_or(DRAIN_REASON);
        let client = self.cluster.client();
        let workers = std::slice::from_ref(worker);
        drain::set(client, &roster, workers, Some(reason))?;
        let doubt = drain::wait(client, &roster, workers, Until::Idle, &self.stop)?;
        doubt.map_or(Ok(()), |text| Err(Failure::failed(text)))
    }

    /// Lets the workers take tasks again that this run or a killed one has drained.
    pub(super) fn resume(&self) -> Result<(), Failure> {
        let client = self.cluster.client();
        let roster = client.roster().or_fail()?;
        let is_ours =
            |it: &&NodeSummary| roster.profile(it.node).drain.as_deref() == Some(DRAIN_REASON);
        let workers: Vec<NodeSummary> = roster.nodes.iter().filter(is_ours).cloned().collect();
        Ok(drain::set(client, &roster, &workers, None)?)
    }

    /// Returns the storage nodes at a host's addresses whose keys the state has.
    pub(super) fn storage_of(
        &self,
        host: &Host,
        state: &Reply,
    ) -> Result<BTreeMap<HostNode, NodeId>, Failure> {
        let found = |node: &NodeSummary| {
            let which = which_of(node, state).filter(|it| it.tier() == Role::Storage)?;
            (node.plain_address() == host.place.address(which)).then_some((which, node.node))
        };
        Ok(self.nodes()?.iter().filter_map(found).collect())
    }

    /// Returns true if a storage node at a host's addresses may hold files, and the state lacks its key.
    pub(super) fn lacks_storage(&self, host: &Host, state: &Reply) -> Result<bool, Failure> {
        for node in self.nodes()? {
            let is_missing =
                node.role == Role::Storage && is_at(&node, host) && !is_of(&node, state);
            if is_missing && self.ring_state(node.node)? != Some(RingState::Drained) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns those that give their files away, as after an interrupted removal.
    pub(super) fn drained_storage(
        &self,
        host: &Host,
        state: &Reply,
    ) -> Result<Vec<NodeId>, Failure> {
        let mut drained = Vec::new();
        for node in self.storage_of(host, state)?.into_values() {
            if let Some(RingState::Draining | RingState::Drained) = self.ring_state(node)? {
                drained.push(node);
            }
        }
        Ok(drained)
    }

    /// Drains the worker and the storage nodes of a running host.
    pub(super) fn hand_over(
        &self,
        ssh: &Ssh,
        host: &Host,
        state: &Reply,
        storage: &BTreeMap<HostNode, NodeId>,
    ) -> Result<(), Failure> {
        self.await_nodes(ssh, host, state, &Vec::from_iter(storage.keys().copied()))?;
        self.drain(host, state)?;
        output::note(Code::Progress, &format!("{}: its files move to the other hosts", host.name));
        storage.values().try_for_each(|node| self.drain_storage(host, *node))
    }

    fn drain_storage(&self, host: &Host, node: NodeId) -> Result<(), Failure> {
        if self.ring_state(node)? != Some(RingState::Drained) {
            self.repeat(|| self.await_change(&self.request(RingAction::Drain, node)?))?;
        }
        // The wait also ends if the node dies, and the masters take it off the ring.
        let is_drained = || self.ring_state(node).is_ok_and(|it| it == Some(RingState::Drained));
        match self.awaits(START_TIMEOUT, is_drained)? {
            true => Ok(()),
            false => Err(Failure::failed(format!("{}: not all its files have moved", host.name))),
        }
    }

    fn ring_state(&self, node: NodeId) -> Result<Option<RingState>, Failure> {
        Ok(self.cluster.client().ring_status().or_fail()?.node(node).map(|it| it.state))
    }

    /// Removes the nodes at a host's addresses that its state lacks, and revokes their keys.
    pub(super) fn retire(&self, host: &Host, state: &Reply) -> Result<(), Failure> {
        let mut gone = self.nodes()?;
        gone.retain(|it| is_at(it, host) && !is_of(it, state));
        if state.keys.is_empty()
            && self.cluster.client().answering(&gone).or_fail()?.contains(&true)
        {
            return Err(Failure::failed(format!(
                "{}: its nodes answer, but ssh cannot stop them",
                host.name
            ))
            .hint("repair the login, so that its files can move first"));
        }
        let listed = gone.iter().filter(|it| it.role != Role::Master);
        let listed = listed.filter_map(|it| Some(key_of(&it.address)?.to_string()));
        // A master loses its key with its vote.
        let recorded = host.keys.iter().filter(|(node, _)| **node != HostNode::MASTER);
        let mut keys = Vec::from_iter(listed.chain(recorded.map(|(_, key)| key.clone())));
        keys.retain(|key| state.keys.values().all(|own| own != key));
        self.give_up_storage(host, &gone)?;
        for node in &gone {
            match node.role {
                // A new master at the same address replaces the old one by itself.
                Role::Master if state.keys.contains_key(&HostNode::MASTER) => continue,
                Role::Master => {
                    masters::remove(self.cluster.client(), node.plain_address())?;
                    continue;
                }
                _ => {}
            }
            self.repeat(|| self.forget(node.node))?;
        }
        let mut known = if keys.is_empty() { Vec::new() } else { self.cluster.access_keys()? };
        known.retain(|it| it.state == KeyState::Valid && keys.contains(&it.key));
        let mut valid = known.iter().filter_map(|it| it.key.parse().ok());
        Ok(valid.try_for_each(|key| keys::revoke(self.cluster.client(), key))?)
    }

    /// Takes the storage nodes among `gone` off the ring, and waits until their files are copied.
    fn give_up_storage(&self, host: &Host, gone: &[NodeSummary]) -> Result<(), Failure> {
        let mut changes = Vec::new();
        for node in gone.iter().filter(|it| it.role == Role::Storage) {
            let state = self.ring_state(node.node)?;
            if state == Some(RingState::Drained) {
                continue;
            }
            self.refuse_second_loss(gone)?;
            let mut remove =
                || self.request(RingAction::Remove, node.node).map(|it| changes.push(it));
            // The masters refuse to remove a node twice. Forgetting it gives it up too.
            match state {
                Some(RingState::Member | RingState::Draining) => self.repeat(remove)?,
                _ => drop(remove()),
            }
        }
        if !changes.is_empty() {
            let text = format!("{}: its files are copied from other replicas", host.name);
            output::note(Code::Progress, &text);
        }
        // No change ends while a further lost node is on the ring.
        Ok(changes.iter().try_for_each(|change| self.await_change(change))?)
    }

    /// Fails if a storage node of another host is missing too. The two may have all replicas of a file.
    fn refuse_second_loss(&self, lost: &[NodeSummary]) -> Result<(), Failure> {
        let mut others = self.nodes()?;
        others
            .retain(|it| it.role == Role::Storage && lost.iter().all(|lost| lost.node != it.node));
        if !self.cluster.client().answering(&others).or_fail()?.contains(&false) {
            return Ok(());
        }
        Err(Failure::failed("several storage nodes are missing, so files would be lost with them").hint(
            "start those hosts or mount their disks; to give a node up anyway: remuda ring remove NODE",
        ))
    }

    fn request(&self, action: RingAction, node: NodeId) -> remuda::Result<RingChange> {
        let order = RingOrder { is_forced: true, ..RingOrder::new(action, Some(node)) };
        RingChange::request(self.cluster.client(), order)
    }

    fn await_change(&self, change: &RingChange) -> remuda::Result<()> {
        let client = self.cluster.client();
        change
            .wait(client, &self.stop, &mut |_| (), &mut |text| output::note(Code::Waiting, text))
            .map(drop)
    }

    /// Forgets a node that does not answer, unless the roster has dropped it.
    fn forget(&self, node: NodeId) -> remuda::Result<()> {
        let client = self.cluster.client();
        let texts = [node.to_string()];
        let roster = client.roster()?;
        match nodes::gone(&roster, &self.cluster.health()?, &texts, false) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            gone => gone?.iter().try_for_each(|it| {
                client.forget_node(it.node, it.incarnation).map(drop).map_err(Into::into)
            }),
        }
    }

    /// Repeats a change that is refused until the masters have noticed a node's absence.
    fn repeat(&self, mut change: impl FnMut() -> remuda::Result<()>) -> Result<(), Failure> {
        let mut result = Ok(());
        self.awaits(NOTICING, || {
            result = change();
            result.as_ref().err().is_none_or(|it| it.kind() == ErrorKind::Invalid)
        })?;
        Ok(result?)
    }
}

/// Returns the errors of a host's nodes that cannot start.
pub(super) fn errors_of(ssh: &Ssh, host: &Host) -> Vec<String> {
    errors_among(ssh, host, &Vec::from_iter(host.nodes()))
}

fn errors_among(ssh: &Ssh, host: &Host, nodes: &[HostNode]) -> Vec<String> {
    let mut errors = ssh.ask(host, &Request::Show).unwrap_or_default().errors;
    errors.retain(|node, _| nodes.contains(node));
    errors
        .iter()
        .map(|(node, it)| {
            format!("{}: its {node} cannot start: {}", host.name, child::last_lines(it))
        })
        .collect()
}

pub(super) fn is_at(node: &NodeSummary, host: &Host) -> bool {
    let mut possible = HostNode::all(host.disks.len()).filter(|it| it.tier() == node.role);
    possible.any(|it| node.plain_address() == host.place.address(it))
}

/// Returns true if the node has one of the keys of a host.
fn is_of(node: &NodeSummary, state: &Reply) -> bool {
    which_of(node, state).is_some()
}

fn which_of(node: &NodeSummary, state: &Reply) -> Option<HostNode> {
    let key = key_of(&node.address)?.to_string();
    let found = state.keys.iter().find(|(which, own)| which.tier() == node.role && **own == key);
    found.map(|(which, _)| *which)
}
