//! Checks every record of a closed cluster against its sender's key, and keeps the access list up
//! to date.
//!
//! The transport proves which key sent a frame. A node gets the list over its link to a master: it
//! asks when it connects and every few seconds, and the master sends each change unasked.

use std::collections::BTreeSet;

use proto::access::{Permit, PublicKey, Reader, key_of, may_send};
use proto::catalogue::{self, Audience};
use proto::ids::{LogIndex, NodeId};
use proto::messages::access::{AccessPull, AccessVouch, PermitItem};
use proto::messages::node::NodeRegistered;
use proto::record::{Layout, Record, RecordError, encode};
use proto::status::{ErrorCode, KeyRole, Role};
use proto::time::{Duration, Instant};
use proto::wire::{bytes_of, items_of};

use super::state::State;
use super::trust::Guard;
use super::{Deliver, Inbound, Link, Sender, Sessions};
use crate::logic::access::{AccessList, Updated};
use crate::logic::pace::paced;

/// The interval between requests for changes. They only make up for lost records.
const PULL_INTERVAL: Duration = Duration::from_secs(5);

/// The most such requests of all workers together.
const PULLS_PER_S: u64 = 200;

/// The most unknown keys that a worker asks a master about at once, and the time for an answer.
const LOOKUPS: usize = 256;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// The most refusals that are logged in `LOG_PERIOD`, so that a stranger cannot flood the log.
const LOG_LINES: usize = 20;

const LOG_PERIOD: Duration = Duration::from_secs(10);

/// Returns the reason why a key may not say this `hello`, if there is one.
pub(super) fn hello_fault(
    permit: &Permit,
    tier: Role,
    node: NodeId,
    address: &str,
) -> Option<String> {
    let Permit { key, role, .. } = *permit;
    if tier != Role::Client && (tier, node) != (role.tier(), permit.node) {
        return Some(format!("this key ({role}) is not that of {tier} {node}"));
    }
    key_of(address).filter(|named| *named != key).map(|_| "the address names another key".into())
}

/// Returns the reason why a key may not get the answer to a request, if that is for admins.
pub(super) fn audience_fault(permit: &Permit, request: &Layout) -> Option<String> {
    let is_refused =
        request.audience == Audience::Admins && Reader::of(Some(*permit)) != Reader::All;
    is_refused.then(|| {
        format!(
            "only an admin may see this, because it tells of everybody's files ({})",
            request.name
        )
    })
}

impl Sessions {
    /// Makes this node part of a closed cluster. `list` is its stored copy of the access list.
    pub fn close_to_strangers(&mut self, masters: BTreeSet<PublicKey>, list: AccessList) {
        self.guard = Some(Guard { masters, list, ..Guard::default() });
    }

    /// Returns this node's copy of the access list, or `None` in an open cluster.
    #[must_use]
    pub fn access(&self) -> Option<&AccessList> {
        self.guard.as_ref().map(|guard| &guard.list)
    }

    /// Takes the addresses that a master has named since the last call.
    pub fn take_masters(&mut self) -> Option<String> {
        self.guard.as_mut()?.named.take()
    }

    /// Trusts the keys in these addresses, which a master has named. They have commas between them.
    pub fn trust_masters(&mut self, addresses: &str) {
        if let Some(guard) = &mut self.guard {
            guard.masters.extend(addresses.split(',').filter_map(key_of));
        }
    }

    /// Sets the access list from a master's replicated state.
    pub fn set_access(&mut self, index: LogIndex, permits: &[Permit]) {
        self.update_access(|list| list.replace(index, permits));
    }

    /// Like [`Sessions::set_access`], with only the permits that differ from this node's copy.
    pub fn change_access(&mut self, index: LogIndex, changed: &[Permit]) {
        self.update_access(|list| list.change(index, changed));
    }

    fn update_access(&mut self, update: impl FnOnce(&mut AccessList) -> Updated) {
        let Some(guard) = &mut self.guard else { return };
        let before = guard.list.index();
        if update(&mut guard.list) == Updated::Yes {
            self.access_changed(before);
        }
    }

    /// Logs a refusal, unless the same one or too many others were logged lately.
    pub fn log_refusal(&mut self, now: Instant, peer: &dyn std::fmt::Display, reason: &str) {
        self.counters.not_allowed += 1;
        let Some(Guard { logged: (until, reasons), .. }) = &mut self.guard else { return };
        if now >= *until {
            (*until, *reasons) = (now + LOG_PERIOD, BTreeSet::new());
        }
        if reasons.len() < LOG_LINES && reasons.insert(reason.to_owned()) {
            tracing::warn!(%peer, total = self.counters.not_allowed, "access refused: {reason}");
        }
    }

    /// Returns the reason why a record is refused, or `None` if its sender may send it.
    pub(super) fn record_fault(permit: &Permit, tier: Role, message_type: u8) -> Option<String> {
        let key = permit.key;
        let name = catalogue::name(message_type);
        match permit.role {
            role if may_send(role, tier, message_type) => None,
            KeyRole::Unknown => Some(format!("key {key:?} is unknown: ask for an invitation")),
            KeyRole::Revoked => Some(format!("key {key:?} was revoked: ask an admin")),
            KeyRole::Person if may_send(KeyRole::Admin, tier, message_type) => {
                Some(format!("only an admin may do this ({name})"))
            }
            role => Some(format!("a key with the role {role} may not send {name} as a {tier}")),
        }
    }

    /// Checks the node that answered a link's `hello`. Returns its permit in a closed cluster, and
    /// the masters to believe.
    pub(super) fn check_server(
        &mut self,
        link: Link,
        tier: Role,
        node: NodeId,
        masters: String,
    ) -> Result<(Option<Permit>, String), String> {
        let Some(guard) = &mut self.guard else { return Ok((None, masters)) };
        let key = self.links.get(&link).and_then(|it| it.key).ok_or("the address has no key")?;
        let permit = guard.server(key, tier, node)?;
        if tier != Role::Master {
            return Ok((Some(permit), String::new()));
        }
        guard.named = Some(masters.clone());
        self.trust_masters(&masters);
        Ok((Some(permit), masters))
    }

    /// Asks the masters on this node's links for changes. Clients keep no list.
    pub(super) fn pull(&mut self, now: Instant) {
        if self.identity.role == Role::Client {
            return;
        }
        let Some(guard) = self.guard.as_mut() else {
            return;
        };
        guard.pull_due = Some(now + paced(PULL_INTERVAL, guard.worker_count, PULLS_PER_S));
        let pull = AccessPull { after_index: guard.list.index().0, ..AccessPull::default() };
        self.ask_masters(&pull);
    }

    /// Sends a request to the masters on this node's links. Returns false if there is none.
    fn ask_masters(&mut self, pull: &AccessPull) -> bool {
        let connected = self.links.values().filter(|it| it.state == State::Connected);
        let senders = connected.filter_map(|it| Some(it.peer?.0));
        let masters: Vec<Sender> = senders.filter(|it| it.role == Role::Master).collect();
        masters.iter().for_each(|master| self.send(master.peer, encode(pull, &[])));
        !masters.is_empty()
    }

    /// Makes a worker ask a master about an unknown key. Its list lacks the keys of other workers,
    /// which connect to it only for blocks.
    pub fn look_up(&mut self, now: Instant, key: PublicKey) {
        if self.identity.role != Role::Worker {
            return;
        }
        let Some(guard) = self.guard.as_mut() else {
            return;
        };
        guard.looked_up.retain(|_, until| now < *until);
        if guard.looked_up.len() < LOOKUPS
            && guard.list.permit(key).role == KeyRole::Unknown
            && self.ask_masters(&AccessPull { public_key: key.0, ..AccessPull::default() })
        {
            self.guard
                .iter_mut()
                .for_each(|it| _ = it.looked_up.entry(key).or_insert(now + LOOKUP_TIMEOUT));
        }
    }

    /// Returns true while a master may still vouch for the key.
    #[must_use]
    pub fn is_looking_up(&self, now: Instant, key: PublicKey) -> bool {
        self.guard.as_ref().and_then(|it| it.looked_up.get(&key)).is_some_and(|until| now < *until)
    }

    pub(super) fn on_vouch(&mut self, record: &Record<'_>) -> Result<(), RecordError> {
        let (vouch, [items]) = record.open::<AccessVouch, 1>()?;
        let permit = items_of::<PermitItem>(items).and_then(<[_]>::first).map(Permit::from);
        if let (Some(guard), Some(permit)) = (&mut self.guard, permit) {
            guard.looked_up.remove(&permit.key);
            guard.list.add_worker(LogIndex(vouch.index), permit);
        }
        Ok(())
    }

    /// Notes the size of the cluster from a `node_registered`, to pace the requests for changes.
    pub(super) fn note_size(&mut self, record: &Record<'_>) {
        if let (Some(guard), Role::Worker) = (&mut self.guard, self.identity.role)
            && let Ok(registered) = record.read::<NodeRegistered>()
        {
            guard.worker_count = registered.worker_count;
        }
    }

    /// Answers an `access_pull`.
    pub(super) fn on_pull(
        &mut self,
        from: &Sender,
        record: &Record<'_>,
    ) -> Result<(), RecordError> {
        let pull = record.read::<AccessPull>()?;
        let after = LogIndex(pull.after_index);
        let key = PublicKey(pull.public_key);
        let is_served = self.identity.role == Role::Master && from.role != Role::Client;
        if !is_served {
            return Ok(());
        }
        let Some(list) = self.access() else { return Ok(()) };
        if key != PublicKey::default() {
            let permit = Some(list.permit(key)).filter(|it| it.role.tier() == Role::Worker);
            let item = permit.unwrap_or(Permit::new(key, KeyRole::Unknown)).to_wire();
            let vouch = AccessVouch { index: list.index().0, ..AccessVouch::default() };
            self.send(from.peer, encode(&vouch, &[bytes_of(&[item])]));
        } else if list.index() > after {
            self.send(from.peer, list.changes_for(from.role, after).0);
        }
        Ok(())
    }

    /// Applies an `access_update` from a master.
    pub(super) fn on_update(
        &mut self,
        now: Instant,
        record: &Record<'_>,
    ) -> Result<(), RecordError> {
        let Some(guard) = &mut self.guard else { return Ok(()) };
        let before = guard.list.index();
        match guard.list.update(record)? {
            Updated::Yes => self.access_changed(before),
            Updated::Behind => self.pull(now),
            Updated::Known => {}
        }
        Ok(())
    }

    /// Schedules a check of the open connections. A master also sends the changes to its nodes.
    fn access_changed(&mut self, before: LogIndex) {
        let Some(guard) = &mut self.guard else { return };
        guard.is_unchecked |= guard.list.has_withdrawn_after(before);
        if self.identity.role != Role::Master {
            return;
        }
        let list = &guard.list;
        let tiers = [Role::Master, Role::Balancer, Role::Storage, Role::Worker];
        let mut updates = tiers.map(|tier| (tier, list.changes_for(tier, before))).to_vec();
        // Otherwise each of 10,000 workers would hear of every other one.
        updates.retain(|(tier, (_, count))| *count > 0 || *tier != Role::Worker);
        let update_of = |sender: Sender| {
            let (_, (record, _)) = updates.iter().find(|(tier, _)| *tier == sender.role)?;
            list.permit(sender.permit?.key).role.is_valid().then(|| (sender.peer, record.clone()))
        };
        let sent = self.inbound.values().filter_map(|it| update_of(it.session?.sender));
        for (peer, record) in sent.collect::<Vec<_>>() {
            self.send(peer, record);
        }
    }

    /// Repeats the request for changes, and ends the sessions of keys that are no longer valid.
    pub(super) fn tick_guard(&mut self, now: Instant, deliver: &mut Deliver<'_>) {
        if self.guard.as_ref().and_then(|it| it.pull_due).is_some_and(|due| now >= due) {
            self.pull(now);
        }
        let Some(guard) = self.guard.as_mut().filter(|it| it.is_unchecked) else { return };
        guard.is_unchecked = false;
        let is_invalid = |key: PublicKey| !guard.list.permit(key).role.is_valid();
        let inbound = self.inbound.iter().filter(|(_, it)| it.key.is_some_and(is_invalid));
        let inbound: Vec<Inbound> = inbound.map(|(inbound, _)| *inbound).collect();
        let is_revoked = |key: PublicKey| guard.list.permit(key).role == KeyRole::Revoked;
        let links = self.links.iter().filter(|(_, it)| it.key.is_some_and(is_revoked));
        let links = links.filter(|(_, it)| it.state != State::Refused);
        for link in links.map(|(link, _)| *link).collect::<Vec<Link>>() {
            self.refused(link, ErrorCode::NotAllowed, "its key was revoked".into(), deliver);
        }
        inbound.into_iter().for_each(|inbound| self.forget_inbound(inbound, deliver));
    }
}
