//! Manages the links to the other masters, joins the cluster, and promotes new masters to voters.
//!
//! The log records the address with which a master joined. A master that has moved announces its
//! new address: it introduces itself on each of its links, and its `hello` contains the address. If
//! several masters move at once, they find each other through the `masters` in their
//! configurations.

use std::collections::BTreeMap;

use consensus::{MemberChange, MemberId, MemberInfo};
use fastrand::Rng;
use node::logic::masters::{Advice, Masters};
use node::logic::network::{Link, NetworkEffect, Peer};
use node::logic::refusal::Refusal;
use proto::access::without_key;
use proto::ids::ClusterId;
use proto::messages::raft::{MemberJoin, RaftMessage};
use proto::record::encode;
use proto::time::{Duration, Instant};

use crate::logic::effects::{Effect, MasterParams};
use crate::logic::replicated::cluster::FORMAT;
use crate::logic::replicated::machines::nodes::Nodes;

/// The link on which a new master asks to join.
const JOIN_LINK: Link = Link(0);

/// The first link to another master.
const FIRST_LINK: u32 = 1;

/// The base interval for join requests, and for the leader's checks whether a new master has caught
/// up.
const JOIN_INTERVAL: Duration = Duration::from_millis(500);

/// The delay before reopening a link that the other end refused.
const REOPEN: Duration = Duration::from_millis(1_000);

/// How long a master waits without a leader before it tries its configured addresses. Longer than
/// most elections.
const SEARCH_AFTER: Duration = Duration::from_millis(1_500);

/// The duration of one attempt at the configured addresses.
const SEARCH: Duration = Duration::from_millis(500);

/// The address and data format that a member announced.
#[derive(Clone, Debug)]
struct Introduction {
    address: String,
    format: u32,
}

/// A link to another master. Links are keyed by address, so a master that lost its data folder and
/// rejoined under a new member ID is reached on the same link.
#[derive(Clone, Debug)]
struct Other {
    link: Link,
    /// The time to reopen the link, if it was refused.
    reopen_at: Option<Instant>,
}

/// This master's connections to the other masters.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    others: BTreeMap<String, Other>,
    own: MemberId,
    own_address: String,
    /// The addresses of the other members.
    addresses: BTreeMap<MemberId, String>,
    introductions: BTreeMap<MemberId, Introduction>,
    /// The masters that the configuration names.
    configured: Vec<String>,
    /// True if links to the configured masters are open.
    is_searching: bool,
    /// The time at which the search starts or ends, or `None` while a leader is known.
    search_due: Option<Instant>,
    /// The addresses that the masters on inbound connections announced.
    inbound: BTreeMap<Peer, String>,
    last_link: u32,
    is_member: bool,
    join: Masters,
    join_due: Instant,
    promotion_due: Instant,
    is_promoting: bool,
}

impl Members {
    pub(crate) fn new(setting: &MasterParams, random: Rng) -> Members {
        Members {
            others: BTreeMap::new(),
            own: setting.member,
            own_address: setting.address.clone(),
            addresses: BTreeMap::new(),
            introductions: BTreeMap::new(),
            configured: setting.join.iter().filter(|it| **it != setting.address).cloned().collect(),
            is_searching: false,
            search_due: None,
            inbound: BTreeMap::new(),
            last_link: FIRST_LINK,
            is_member: setting.join.is_empty(),
            join: Masters::new(JOIN_LINK, setting.join.clone(), random),
            join_due: Instant(0),
            promotion_due: Instant(0),
            is_promoting: false,
        }
    }

    /// Handles a change of the Raft membership.
    pub(crate) fn changed(
        &mut self,
        now: Instant,
        members: &BTreeMap<MemberId, MemberInfo>,
        effects: &mut Vec<Effect>,
    ) {
        if members.contains_key(&self.own) {
            self.end_joining(effects);
        }
        self.introductions.retain(|id, _| members.contains_key(id));
        self.promotion_due = now;
        self.is_promoting = false;
    }

    /// Keeps a link to each member. Prefers the address that the member announced, then the one
    /// that it last registered, then the one with which it joined.
    pub(crate) fn locate(
        &mut self,
        members: &BTreeMap<MemberId, MemberInfo>,
        roster: &Nodes,
        effects: &mut Vec<Effect>,
    ) {
        if !self.introductions.is_empty() {
            self.end_joining(effects);
        }
        let joined = members.iter().map(|(id, info)| (*id, &info.address));
        let registered = roster.masters().map(|it| (MemberId(it.member), &it.address));
        let registered = registered.filter(|(id, _)| members.contains_key(id));
        let introduced = self.introductions.iter().map(|(id, it)| (*id, &it.address));
        self.addresses.clear();
        for (id, address) in
            joined.chain(registered).chain(introduced).filter(|(id, _)| *id != self.own)
        {
            self.addresses.insert(id, address.clone());
        }
        self.relink(effects);
    }

    /// Returns the address of a member, which may be this master.
    pub(crate) fn address_of(&self, member: MemberId) -> Option<&str> {
        if member == self.own {
            Some(&self.own_address)
        } else {
            self.addresses.get(&member).map(String::as_str)
        }
    }

    /// Returns the newest data format that a member reads. One that has not announced any counts as
    /// the previous release, because an older one cannot take part.
    pub(crate) fn format_of(&self, member: MemberId) -> u32 {
        if member == self.own {
            FORMAT
        } else {
            let announced = self.introductions.get(&member).map_or(0, |it| it.format);
            announced.max(proto::PREVIOUS_FORMAT)
        }
    }

    /// Periodically tries the configured addresses while no leader is known. Raft's ticks call this
    /// often enough.
    pub(crate) fn search(
        &mut self,
        now: Instant,
        leader: Option<MemberId>,
        effects: &mut Vec<Effect>,
    ) {
        let was_searching = self.is_searching;
        if leader.is_some() || !self.is_member {
            (self.is_searching, self.search_due) = (false, None);
        } else if now >= *self.search_due.get_or_insert(now + SEARCH_AFTER) {
            self.is_searching = !was_searching;
            self.search_due = self.is_searching.then_some(now + SEARCH);
        }
        if self.is_searching != was_searching {
            self.relink(effects);
        }
    }

    /// Opens missing links and closes those that lead to no member.
    fn relink(&mut self, effects: &mut Vec<Effect>) {
        let searched = if self.is_searching { &self.configured[..] } else { &[] };
        let wanted = self.addresses.values().chain(searched).filter(|it| **it != self.own_address);
        let wanted: Vec<String> = wanted.cloned().collect();
        let count = self.others.len();
        for (_, Other { link, .. }) in self.others.extract_if(.., |it, _| !wanted.contains(it)) {
            effects.push(Effect::Network(NetworkEffect::Close { link }));
        }
        if self.others.len() < count {
            // A closed link may have led to a member under another address. That member accepts
            // only the newest link from this master, so reopen the remaining links.
            self.others.values_mut().for_each(|other| other.reopen_at = Some(Instant(0)));
        }
        wanted.iter().for_each(|address| self.open(address, effects));
    }

    fn open(&mut self, address: &str, effects: &mut Vec<Effect>) {
        if self.others.contains_key(address) {
            return;
        }
        self.last_link += 1;
        let link = Link(self.last_link);
        let address = address.to_owned();
        effects.push(Effect::Network(NetworkEffect::Open { link, address: address.clone() }));
        self.others.insert(address, Other { link, reopen_at: None });
    }

    /// Closes the join link. Call this before opening member links, because a second link to the
    /// same node displaces the first.
    fn end_joining(&mut self, effects: &mut Vec<Effect>) {
        if !self.is_member {
            self.is_member = true;
            effects.push(Effect::Network(NetworkEffect::Close { link: JOIN_LINK }));
        }
    }

    /// Returns true if this module opened the link.
    pub(crate) fn owns(&self, link: Link) -> bool {
        link.0 <= self.last_link
    }

    /// Records an inbound connection from a master.
    pub(crate) fn arrived(&mut self, peer: Peer, address: String) {
        self.inbound.insert(peer, address);
    }

    /// Forgets a closed inbound connection.
    pub(crate) fn left(&mut self, peer: Peer) {
        self.inbound.remove(&peer);
    }

    /// Records the sender of a Raft message. Returns true if its address differs from the known
    /// one.
    ///
    /// The sender may be missing from the local log, for example if it is the leader and this
    /// master has no log yet. It must still get replies.
    pub(crate) fn heard(&mut self, message: &RaftMessage, peer: Peer) -> bool {
        let from = MemberId(message.from_member);
        let format = message.format;
        let is_meant = message.to_member == self.own.0 || self.addresses.contains_key(&from);
        if !is_meant {
            return false;
        }
        let Some(address) = self.inbound.get(&peer) else { return false };
        if let Some(known) = self.introductions.get_mut(&from).filter(|it| it.address == *address) {
            known.format = format;
            return false;
        }
        self.introductions.insert(from, Introduction { address: address.clone(), format });
        self.addresses.get(&from) != Some(address)
    }

    /// Sends a Raft message. Drops a message to an unknown master, as the network might have done.
    pub(crate) fn send(&self, to: MemberId, content: &[u8], effects: &mut Vec<Effect>) {
        effects.extend(self.link_to(to).map(|link| send(link, self.raft_message(to, content))));
    }

    /// Sends a record to every master that reads the messages of format 4.
    pub(crate) fn broadcast(&self, record: &[u8], effects: &mut Vec<Effect>) {
        let readers = self.addresses.keys().filter(|id| self.format_of(**id) >= 4);
        let links = readers.filter_map(|id| self.link_to(*id));
        effects.extend(links.map(|link| send(link, record.to_vec())));
    }

    fn link_to(&self, member: MemberId) -> Option<Link> {
        Some(self.others.get(self.addresses.get(&member)?)?.link)
    }

    fn raft_message(&self, to: MemberId, content: &[u8]) -> Vec<u8> {
        let from_member = self.own.0;
        let to_member = to.0;
        let message =
            RaftMessage { from_member, to_member, format: FORMAT, ..RaftMessage::default() };
        encode(&message, &[content])
    }

    /// Returns the masters at the other end of a link.
    pub(crate) fn behind(&self, link: Link) -> Vec<MemberId> {
        let is_it =
            |address: &String| self.others.get(address).is_some_and(|other| other.link == link);
        let there = self.addresses.iter().filter(|(_, address)| is_it(address));
        there.map(|(id, _)| *id).collect()
    }

    pub(crate) fn connected(
        &mut self,
        now: Instant,
        link: Link,
        masters: &str,
        effects: &mut Vec<Effect>,
    ) {
        effects.push(send(link, self.raft_message(MemberId(0), &[])));
        if link == JOIN_LINK {
            self.join.connected(now, masters);
            self.join_due = Instant(0);
        }
    }

    /// Learns the master addresses that the peer on the join link announced.
    pub(crate) fn named(&mut self, link: Link, masters: &str) {
        if link == JOIN_LINK {
            self.join.learn(masters);
        }
    }

    pub(crate) fn refused(&mut self, now: Instant, link: Link, effects: &mut Vec<Effect>) {
        if link == JOIN_LINK {
            self.join.fail(now, effects);
        } else if let Some(other) = self.others.values_mut().find(|other| other.link == link) {
            other.reopen_at = Some(now + REOPEN);
        }
    }

    /// Stops sending join requests after the leader has accepted one. The join link stays open
    /// until this master learns of its membership through Raft.
    pub(crate) fn joined(&mut self) {
        self.join_due = Instant(u64::MAX);
    }

    pub(crate) fn join_refused(
        &mut self,
        now: Instant,
        refusal: &Refusal,
        effects: &mut Vec<Effect>,
    ) {
        match self.join.refused(now, refusal, effects) {
            Advice::Again(at) => self.join_due = at,
            Advice::Elsewhere => {}
            Advice::Rejected => self.join.fail(now, effects),
        }
    }

    pub(crate) fn promotion_ended(&mut self) {
        self.is_promoting = false;
    }

    /// Returns the next promotion of learners to voters, if any.
    ///
    /// A master that came back without its data folder replaces its predecessor at the same
    /// address. One other learner waits if the number of voters would be even.
    pub(crate) fn promotion(
        &mut self,
        now: Instant,
        members: &BTreeMap<MemberId, MemberInfo>,
    ) -> Option<MemberChange> {
        if self.is_promoting || now < self.promotion_due {
            return None;
        }
        self.promotion_due = now + JOIN_INTERVAL;
        let mut voters = Vec::new();
        let mut fresh = Vec::new();
        let mut removed = Vec::new();
        for (id, _) in members.iter().filter(|(_, info)| !info.voter) {
            let predecessor = members
                .iter()
                .find(|(other, info)| {
                    let place = |id| self.address_of(id).map(without_key);
                    info.voter && place(**other) == place(*id)
                })
                .map(|(id, _)| *id);
            match predecessor {
                Some(predecessor) if !removed.contains(&predecessor) => {
                    voters.push(*id);
                    removed.push(predecessor);
                }
                Some(_) => {}
                None => fresh.push(*id),
            }
        }
        let is_even = (members.values().filter(|info| info.voter).count() + fresh.len()) % 2 == 0;
        fresh.truncate(fresh.len().saturating_sub(usize::from(is_even)));
        voters.append(&mut fresh);
        if voters.is_empty() {
            return None;
        }
        self.is_promoting = true;
        Some(MemberChange::Promote { voters, removed })
    }

    pub(crate) fn tick(
        &mut self,
        now: Instant,
        setting: &MasterParams,
        cluster: ClusterId,
        effects: &mut Vec<Effect>,
    ) {
        for (address, other) in &mut self.others {
            if other.reopen_at.take_if(|due| now >= *due).is_some() {
                let link = other.link;
                let address = address.clone();
                effects.push(Effect::Network(NetworkEffect::Open { link, address }));
            }
        }
        if self.is_member {
            return;
        }
        let mut network = Vec::new();
        self.join.tick(now, &mut network);
        if self.join.is_connected() && now >= self.join_due {
            self.join_due = now + JOIN_INTERVAL.times(4);
            let join = MemberJoin {
                member: setting.member.0,
                cluster_uuid: cluster.to_wire(),
                format: FORMAT,
                ..MemberJoin::default()
            };
            tracing::debug!(address = setting.address, "asking for a place among the masters");
            self.join.send(encode(&join, &[setting.address.as_bytes()]), &mut network);
        }
        effects.extend(network.into_iter().map(Effect::Network));
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let reopen = self.others.values().filter_map(|other| other.reopen_at).min();
        let join = (!self.is_member).then(|| match self.join.next_deadline() {
            Some(due) => due,
            None => self.join_due,
        });
        reopen.into_iter().chain(join).min()
    }
}

fn send(link: Link, record: Vec<u8>) -> Effect {
    Effect::Network(NetworkEffect::Send { to: Peer::Link(link), record })
}
