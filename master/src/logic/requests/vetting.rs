//! Checks a node or a person before their admission is proposed, and a storage node at each report.
//!
//! These checks need soft state, so they are not part of `apply`. They apply only to nodes that give
//! an introduction. See `docs/internals/decisions/cluster/identities.md` for the reasons.

use node::logic::network::{Introduction, Sender};
use proto::access::{OwnerId, without_key};
use proto::ids::{NodeId, RequestId};
use proto::messages::access::{AccessInvite, AccessJoin, AccessToken};
use proto::record::{Message, Record};
use proto::status::{ErrorCode, Role};
use proto::time::Instant;

use crate::logic::effects::Effect;
use crate::logic::master::Master;
use crate::logic::memory::probes::Reach;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::data::ring::{Membership, NodeRingState};
use crate::logic::replicated::machines::registration::Registration;
use crate::logic::replicated::people::access_changes::text;

/// The reason why a storage node gets no blocks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Hindrance {
    /// The node is not a member, and the first probe of its address is in flight.
    Untried,
    /// The leader does not reach the node at this address.
    Unreachable(String),
    /// The node has a new folder in the place of this member, which may still return.
    StandsIn(NodeId),
}

impl Hindrance {
    /// Returns the explanation for the node's log and status.
    pub(crate) fn into_text(self) -> String {
        match self {
            Hindrance::Untried => String::new(),
            Hindrance::Unreachable(address) => format!(
                "it gets no blocks, because the leading master cannot reach it at {address}: open \
                 that port, or set `reachable` to an address that other machines reach"
            ),
            Hindrance::StandsIn(member) => format!(
                "it gets no blocks, because it has an empty folder in the place of storage node \
                 {member}, and no other node is known to have that data: mount the disk and restart \
                 it, or, if the disk is lost, run `remuda ring add NODE --weight 100`"
            ),
        }
    }
}

impl Master {
    /// Keeps the introduction of a peer that has connected. Returns false if its folder is outdated.
    pub(crate) fn welcome(
        &mut self,
        sender: &Sender,
        introduction: Introduction,
        effects: &mut Vec<Effect>,
    ) -> bool {
        if introduction.start == 0 {
            return true;
        }
        let checked =
            self.cluster().refuse_outdated(sender.node, sender.incarnation, &introduction);
        self.introductions.insert(sender.peer, introduction);
        let refuse = |refusal| self.send_refusal(sender.peer, RequestId(0), 0, &refusal, effects);
        checked.map_err(refuse).is_ok()
    }

    /// Refuses a registration that would harm the cluster. Takes the weight from a storage node that
    /// must wait outside the ring.
    pub(crate) fn vet(
        &mut self,
        new: &mut Registration,
        by: &Introduction,
        write_count: u64,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Output> {
        self.cluster().refuse_outdated(new.node, new.incarnation, by)?;
        self.refuse_namesake(new, by, effects)?;
        if new.role != Role::Storage {
            return Ok(());
        }
        if write_count < self.storage.write_count(new.node, new.store) {
            let text = "its folder lacks data that it has acknowledged";
            return Err(Output::refused(ErrorCode::Outdated, text));
        }
        let membership = self.cluster().rings.standing(new.node).map(|it| it.membership);
        match (self.hindrance(new.node, &new.address, by, effects), membership) {
            (Some(Hindrance::Untried), _) => return Err(being_probed()),
            (Some(_), None | Some(Membership::Spare)) => new.weight = 0,
            // The registration would make the node a member.
            (Some(hindrance), Some(Membership::Unresponsive)) => {
                return Err(Output::refused(ErrorCode::Unavailable, hindrance.into_text()));
            }
            _ => {}
        }
        Ok(())
    }

    /// Refuses another copy of a node while the registered one answers at its address. That one may
    /// be connected to another master, so the sessions of this master cannot know.
    fn refuse_namesake(
        &mut self,
        new: &Registration,
        by: &Introduction,
        effects: &mut Vec<Effect>,
    ) -> Result<(), Output> {
        let cluster = self.member.state();
        let Some(known) = cluster.nodes.nodes.get(&new.node) else { return Ok(()) };
        let address = &known.registration.address;
        let is_copy = cluster.profiles.introduction(new.node).is_some_and(|it| it.copy != by.copy);
        if !is_copy || *address == new.address {
            return Ok(());
        }
        match self.probes.reach(self.now, new.node, address, effects).0 {
            Reach::Unknown => Err(being_probed()),
            Reach::Unreachable => Ok(()),
            Reach::Reached => {
                let role = new.role;
                let node = new.node;
                let address = without_key(address);
                let text = format!("another {role} runs as node {node}, at {address}");
                Err(Output::refused(ErrorCode::Namesake, text))
            }
        }
    }

    /// Returns the storage nodes that this master hears from and cannot reach, each with a sentence.
    #[must_use]
    pub fn unreachable_storage(&self) -> Vec<(NodeId, String)> {
        let is_current = |(node, address): &&(NodeId, String)| {
            let known = self.cluster().nodes.nodes.get(node).map(|it| &it.registration);
            known.is_some_and(|it| it.role == Role::Storage && it.address == *address)
        };
        let text = |address| Hindrance::Unreachable(without_key(address).to_owned()).into_text();
        self.probes.unreachable(self.now).filter(is_current).map(|it| (it.0, text(&it.1))).collect()
    }

    /// Returns the reason why a storage node that reports gets no blocks.
    pub(crate) fn hindrance_of_report(
        &mut self,
        sender: &Sender,
        effects: &mut Vec<Effect>,
    ) -> Option<Hindrance> {
        let by = self.introductions.get(&sender.peer)?.clone();
        let address = self.cluster().nodes.nodes.get(&sender.node)?.registration.address.clone();
        self.hindrance(sender.node, &address, &by, effects)
    }

    fn hindrance(
        &mut self,
        node: NodeId,
        address: &str,
        by: &Introduction,
        effects: &mut Vec<Effect>,
    ) -> Option<Hindrance> {
        self.probes.worker_count = self.cluster().nodes.worker_count();
        let (reach, since) = self.probes.reach(self.now, node, address, effects);
        let standing = self.cluster().rings.standing(node);
        match reach {
            Reach::Unreachable => Some(Hindrance::Unreachable(without_key(address).to_owned())),
            _ if standing.is_some_and(NodeRingState::is_member) => None,
            Reach::Unknown => Some(Hindrance::Untried),
            Reach::Reached if standing.is_some_and(|it| it.membership != Membership::Spare) => None,
            Reach::Reached => self.irreplaceable(address, by, since).map(Hindrance::StandsIn),
        }
    }

    /// Returns the absent member in whose place a new node has started, unless all other members
    /// have reported after `since`. Those then hold the absent member's data, and a replica of all
    /// that the new node gets.
    fn irreplaceable(&self, address: &str, by: &Introduction, since: Instant) -> Option<NodeId> {
        let cluster = self.cluster();
        let is_present = |node: NodeId| {
            self.storage.has_reported_after(node, since) && self.storage.has_lease(node)
        };
        let had_the_place = |node: &NodeId| {
            let known =
                cluster.nodes.nodes.get(node).map(|it| without_key(&it.registration.address));
            known == Some(without_key(address))
                || cluster.profiles.introduction(*node).is_some_and(|it| it.place == by.place)
        };
        let expected = cluster.rings.expected().map(|place| place.node);
        let (present, absent): (Vec<NodeId>, Vec<NodeId>) =
            expected.chain(cluster.rings.missed()).partition(|node| is_present(*node));
        let member = absent.iter().copied().find(had_the_place)?;
        (absent.len() > 1 || present.is_empty()).then_some(member)
    }
}

impl Master {
    /// Refuses a new person whose tasks would run under the user ID of another.
    pub(crate) fn refuse_taken_user_id(&self, record: &Record<'_>) -> Option<Output> {
        let [name] = match record.message_type() {
            AccessInvite::TYPE => record.open::<AccessInvite, 1>().ok()?.1,
            AccessJoin::TYPE => record.open::<AccessJoin, 1>().ok()?.1,
            AccessToken::TYPE => record.open::<AccessToken, 1>().ok()?.1,
            _ => return None,
        };
        let name = text(name);
        let people = &self.cluster().access.people;
        if name.is_empty() || people.contains_key(&name) {
            return None;
        }
        let user_id = OwnerId::of(&name).user_id();
        let other = people.keys().find(|other| OwnerId::of(other).user_id() == user_id)?;
        let text =
            format!("tasks of {name} would have the user ID of {other}: choose another name");
        Some(Output::refused(ErrorCode::Invalid, text))
    }
}

fn being_probed() -> Output {
    Output::refused(ErrorCode::Busy, "an address of this node is being probed")
}
