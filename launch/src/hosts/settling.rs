//! The steps of `remuda up` that go through the masters: invitations, drains, waits and removals.

use std::collections::BTreeMap;
use std::path::Path;

use client::internal::Code;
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

use super::record::Host;
use super::requests::{Entrance, Reply, Request, TIERS};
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

    /// Returns an invitation for each tier of a host that has no key.
    pub(super) fn invite(
        &self,
        host: &Host,
        state: &Reply,
    ) -> Result<BTreeMap<Role, Entrance>, Failure> {
        let client = self.cluster.client();
        let invite = |tier: &Role| {
            let masters = masters::voters(client)?;
            let key = keys::invite(client, KeyRole::of(*tier), "", 1, INVITATION)?;
            Ok((*tier, Entrance::Invitation(Credentials { key, masters, file: None }.invitation())))
        };
        host.tiers.iter().filter(|tier| !state.keys.contains_key(tier)).map(invite).collect()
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
        let mut missing = Vec::new();
        let mut errors = Vec::new();
        let mut clock = Clock::start();
        let is_there = self.awaits(START_TIMEOUT, || {
            let mut own = self.nodes().unwrap_or_default();
            own.retain(|it| is_of(it, state));
            let answers = self.cluster.client().answering(&own).unwrap_or_default();
            let answering: Vec<Role> =
                own.iter().zip(answers).filter(|it| it.1).map(|it| it.0.role).collect();
            missing = host.tiers.iter().filter(|tier| !answering.contains(tier)).copied().collect();
            if !missing.is_empty() && clock.now().0 > ASKING.0 {
                (errors, clock) = (errors_of(ssh, host), Clock::start());
            }
            missing.is_empty() || !errors.is_empty()
        })?;
        if !errors.is_empty() {
            return Err(Failure::failed(errors.join("\n")));
        }
        let Some(tier) = missing.first().filter(|_| !is_there) else { return Ok(()) };
        let Host { name, folder, place, .. } = host;
        Err(Failure::failed(format!(
            "{name}: its {tier} does not answer at {}",
            place.address(*tier)
        ))
        .hint(format!(
            "open ports {} to {} between the hosts and from here, or read {folder}/{tier}.log there",
            place.port,
            place.port + TIERS.len() as u16 - 1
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

    /// Returns the storage node at a host's address, if the state has its key.
    pub(super) fn storage_of(&self, host: &Host, state: &Reply) -> Result<Option<NodeId>, Failure> {
        let is_it =
            |it: &NodeSummary| it.role == Role::Storage && is_at(it, host) && is_of(it, state);
        Ok(self.nodes()?.into_iter().find(is_it).map(|it| it.node))
    }

    /// Returns that node if it gives its files away, as after an interrupted removal.
    pub(super) fn drained_storage(
        &self,
        host: &Host,
        state: &Reply,
    ) -> Result<Option<NodeId>, Failure> {
        let Some(node) = self.storage_of(host, state)? else { return Ok(None) };
        Ok(matches!(self.ring_state(node)?, Some(RingState::Draining | RingState::Drained))
            .then_some(node))
    }

    /// Drains the worker and the storage node of a running host.
    pub(super) fn hand_over(
        &self,
        ssh: &Ssh,
        host: &Host,
        state: &Reply,
        node: NodeId,
    ) -> Result<(), Failure> {
        self.await_host(ssh, &Host { tiers: [Role::Storage].into(), ..host.clone() }, state)?;
        self.drain(host, state)?;
        output::note(Code::Progress, &format!("{}: its files move to the other hosts", host.name));
        if self.ring_state(node)? != Some(RingState::Drained) {
            self.repeat(|| self.change_ring(RingAction::Drain, node))?;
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
        let listed = gone.iter().filter_map(|it| Some((it.role, key_of(&it.address)?.to_string())));
        let mut keys: Vec<_> = listed.chain(host.keys.clone()).collect();
        // A master loses its key with its vote.
        keys.retain(|(tier, key)| *tier != Role::Master && state.keys.get(tier) != Some(key));
        for node in gone {
            match node.role {
                // A new master at the same address replaces the old one by itself.
                Role::Master if state.keys.contains_key(&Role::Master) => continue,
                Role::Master => {
                    masters::remove(self.cluster.client(), node.plain_address())?;
                    continue;
                }
                Role::Storage if self.ring_state(node.node)? != Some(RingState::Drained) => {
                    self.refuse_second_loss(&node)?;
                    output::note(
                        Code::Progress,
                        &format!("{}: its files are copied from other replicas", host.name),
                    );
                    let remove = || self.change_ring(RingAction::Remove, node.node);
                    // The masters refuse to remove a node twice. Forgetting it gives it up too.
                    match self.ring_state(node.node)? {
                        Some(RingState::Member | RingState::Draining) => self.repeat(remove)?,
                        _ => drop(remove()),
                    }
                }
                _ => {}
            }
            self.repeat(|| self.forget(node.node))?;
        }
        let mut known = if keys.is_empty() { Vec::new() } else { self.cluster.access_keys()? };
        known
            .retain(|it| it.state == KeyState::Valid && keys.iter().any(|(_, key)| *key == it.key));
        let mut valid = known.iter().filter_map(|it| it.key.parse().ok());
        Ok(valid.try_for_each(|key| keys::revoke(self.cluster.client(), key))?)
    }

    /// Fails if another storage node is missing too. The two may have all replicas of a file.
    fn refuse_second_loss(&self, lost: &NodeSummary) -> Result<(), Failure> {
        let mut others = self.nodes()?;
        others.retain(|it| it.role == Role::Storage && it.node != lost.node);
        if !self.cluster.client().answering(&others).or_fail()?.contains(&false) {
            return Ok(());
        }
        Err(Failure::failed("several storage nodes are missing, so files would be lost with them").hint(
            "start those hosts or mount their disks; to give a node up anyway: remuda ring remove NODE",
        ))
    }

    fn change_ring(&self, action: RingAction, node: NodeId) -> remuda::Result<()> {
        let order = RingOrder { is_forced: true, ..RingOrder::new(action, Some(node)) };
        let client = self.cluster.client();
        let change = RingChange::request(client, order)?;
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
    fn repeat(&self, change: impl Fn() -> remuda::Result<()>) -> Result<(), Failure> {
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
    let mut errors = ssh.ask(host, &Request::Show).unwrap_or_default().errors;
    errors.retain(|tier, _| host.tiers.contains(tier));
    errors
        .iter()
        .map(|(tier, it)| {
            format!("{}: its {tier} cannot start: {}", host.name, child::last_lines(it))
        })
        .collect()
}

pub(super) fn is_at(node: &NodeSummary, host: &Host) -> bool {
    node.plain_address() == host.place.address(node.role)
}

/// Returns true if the node has one of the keys of a host.
fn is_of(node: &NodeSummary, state: &Reply) -> bool {
    let key = key_of(&node.address).map(|it| it.to_string());
    state.keys.get(&node.role).is_some_and(|own| Some(own) == key.as_ref())
}
