//! Tracks the nodes whose telemetry is followed and the link for requesting each node's snapshot.
//!
//! This module connects [`super::updates`] to the network. Each followed node has a link to its
//! regular port, and connecting reveals the node's ID. See [`crate::pubsub`] for the subscription
//! itself, which has no replies and no state.

use std::collections::BTreeMap;

use proto::catalogue::Numbered;
use proto::ids::NodeId;
use proto::messages::telemetry::{TelemetrySnapshot, TelemetrySnapshotRequest};
use proto::record::{self, Record, RecordError};
use proto::time::Instant;

use super::network::{Link, NetworkEffect, NetworkEvent, Peer};
use super::updates::{Update, UpdateEffect, Updates};

/// An effect of [`FollowedNodes`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowingEffect {
    Network(NetworkEffect),
    /// An update to deliver to the caller.
    Deliver(Update),
}

#[derive(Debug, Default)]
pub struct FollowedNodes {
    updates: Updates,
    /// Our links, each with the node that it is connected to.
    links: BTreeMap<Link, Option<NodeId>>,
    nodes: BTreeMap<NodeId, Link>,
}

impl FollowedNodes {
    /// Creates an instance that follows no nodes.
    #[must_use]
    pub fn new() -> FollowedNodes {
        FollowedNodes::default()
    }

    /// Follows the node whose regular port is at `address`. The caller must not use `link` for
    /// anything else.
    pub fn follow(&mut self, link: Link, address: String, effects: &mut Vec<FollowingEffect>) {
        self.links.insert(link, None);
        effects.push(FollowingEffect::Network(NetworkEffect::Open { link, address }));
    }

    /// Stops following the node on `link` and drops its state.
    pub fn forget(&mut self, link: Link, effects: &mut Vec<FollowingEffect>) {
        let Some(node) = self.links.remove(&link) else {
            return;
        };
        effects.push(FollowingEffect::Network(NetworkEffect::Close { link }));
        if let Some(node) = node
            && self.nodes.get(&node) == Some(&link)
        {
            self.nodes.remove(&node);
            self.updates.forget(node);
        }
    }

    /// Handles a publication.
    ///
    /// # Errors
    /// [`RecordError`] if the record is not a valid publication.
    pub fn publication(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        effects: &mut Vec<FollowingEffect>,
    ) -> Result<(), RecordError> {
        let mut wanted = Vec::new();
        let taken = self.updates.publication(now, record, &mut wanted);
        self.perform(wanted, effects);
        taken
    }

    /// Handles a network event. Returns true if it belongs to one of our links, so the caller can
    /// ignore it.
    ///
    /// # Errors
    /// [`RecordError`] if a snapshot is invalid or does not come from the node on its link.
    pub fn network(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<FollowingEffect>,
    ) -> Result<bool, RecordError> {
        let mut wanted = Vec::new();
        let mut taken = Ok(());
        match event {
            NetworkEvent::Connected { link, sender, .. } if self.links.contains_key(link) => {
                if let Some(Some(former)) = self.links.insert(*link, Some(sender.node))
                    && former != sender.node
                {
                    // Another node took over the address.
                    self.nodes.remove(&former);
                    self.updates.forget(former);
                }
                if let Some(former) = self.nodes.insert(sender.node, *link)
                    && former != *link
                {
                    self.links.insert(former, None);
                }
                self.updates.connected(now, sender.node, &mut wanted);
            }
            NetworkEvent::Refused { link, .. } if self.links.contains_key(link) => {}
            NetworkEvent::Overflowing { peer: Peer::Link(link) }
                if self.links.contains_key(link) => {}
            NetworkEvent::Record { sender, record } => {
                let Peer::Link(link) = sender.peer else {
                    return Ok(false);
                };
                if !self.links.contains_key(&link) {
                    return Ok(false);
                }
                // Any other record is a refusal of the request, which is retried anyway.
                if record.message_type() == TelemetrySnapshot::NUMBER {
                    taken = if record.node() == sender.node {
                        self.updates.snapshot(record, &mut wanted)
                    } else {
                        let message_type = TelemetrySnapshot::NUMBER;
                        Err(RecordError::Value { message_type, field: "node_uuid" })
                    };
                }
            }
            _ => return Ok(false),
        }
        self.perform(wanted, effects);
        taken.map(|()| true)
    }

    /// Requests a snapshot from every connected node.
    pub fn refresh(&mut self, now: Instant, effects: &mut Vec<FollowingEffect>) {
        let mut wanted = Vec::new();
        self.nodes.keys().for_each(|node| self.updates.connected(now, *node, &mut wanted));
        self.perform(wanted, effects);
    }

    /// Repeats the snapshot requests that are due.
    pub fn tick(&mut self, now: Instant, effects: &mut Vec<FollowingEffect>) {
        let mut wanted = Vec::new();
        self.updates.tick(now, &mut wanted);
        self.perform(wanted, effects);
    }

    /// Returns the time at which [`FollowedNodes::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.updates.next_deadline()
    }

    /// Returns the state of sequence numbers, gaps and requests.
    #[must_use]
    pub fn updates(&self) -> &Updates {
        &self.updates
    }

    /// Checks the state for consistency.
    ///
    /// # Panics
    /// If the state is inconsistent, which is a bug.
    pub fn check_invariants(&self) {
        self.updates.check_invariants();
        for (node, link) in &self.nodes {
            assert_eq!(self.links.get(link), Some(&Some(*node)), "{node} behind {link:?}");
        }
    }

    fn perform(&self, wanted: Vec<UpdateEffect>, effects: &mut Vec<FollowingEffect>) {
        for effect in wanted {
            match effect {
                UpdateEffect::Deliver(update) => effects.push(FollowingEffect::Deliver(update)),
                // A node that is not connected yet gets its request once it connects.
                UpdateEffect::Ask(node) => {
                    if let Some(&link) = self.nodes.get(&node) {
                        let record = record::encode(&TelemetrySnapshotRequest::default(), &[]);
                        let send = NetworkEffect::Send { to: Peer::Link(link), record };
                        effects.push(FollowingEffect::Network(send));
                    }
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::{ClusterId, Incarnation, LogIndex, RequestId};
    use proto::record::Records;
    use proto::status::Role;

    use super::super::network::Sender;
    use super::super::updates::Publications;
    use super::*;

    const NOW: Instant = Instant(1);
    const LINK: Link = Link(3);

    fn sender(link: Link, node: u128) -> Sender {
        let role = Role::Worker;
        let incarnation = Incarnation(1);
        Sender { peer: Peer::Link(link), node: NodeId(node), role, incarnation, permit: None }
    }

    fn connected(link: Link, node: u128) -> NetworkEvent<'static> {
        NetworkEvent::Connected {
            link,
            sender: sender(link, node),
            cluster: ClusterId(1),
            applied_index: LogIndex(0),
            revived_index: Default::default(),
            window: 0,
            masters: String::new(),
            again: false,
        }
    }

    fn status(node: u128) -> (Vec<u8>, Vec<u8>) {
        let mut publications = Publications::new(NodeId(node), Role::Worker, Incarnation(1));
        let status = publications.status(b"{}").to_vec();
        let mut snapshot = publications.snapshot(RequestId(0));
        record::stamp(&mut snapshot, NodeId(node), 1, 1);
        (status, snapshot)
    }

    /// Handles an event and returns the result and the effects.
    fn heard(
        following: &mut FollowedNodes,
        event: &NetworkEvent<'_>,
    ) -> (Result<bool, RecordError>, Vec<FollowingEffect>) {
        let mut effects = Vec::new();
        let ours = following.network(NOW, event, &mut effects);
        following.check_invariants();
        (ours, effects)
    }

    fn asks(effects: &[FollowingEffect], link: Link) -> bool {
        matches!(effects, [FollowingEffect::Network(NetworkEffect::Send { to, .. })]
            if *to == Peer::Link(link))
    }

    fn following() -> FollowedNodes {
        let mut following = FollowedNodes::new();
        following.follow(LINK, "tcp://a:1".into(), &mut Vec::new());
        following
    }

    #[test]
    fn events_on_other_links_are_ignored() {
        let mut following = following();
        assert_eq!(heard(&mut following, &connected(Link(4), 7)), (Ok(false), vec![]));
        let (_, snapshot) = status(7);
        let record = Records::of(&snapshot).next().unwrap().unwrap();
        let event = NetworkEvent::Record { sender: sender(Link(4), 7), record };
        assert_eq!(heard(&mut following, &event), (Ok(false), vec![]));
    }

    #[test]
    fn a_snapshot_is_requested_only_once_the_node_is_connected() {
        let mut following = following();
        let mut publications = Publications::new(NodeId(7), Role::Worker, Incarnation(1));
        publications.status(b"lost");
        let gap = publications.status(b"{}").to_vec();
        let record = Records::of(&gap).next().unwrap().unwrap();
        let mut effects = Vec::new();
        following.publication(NOW, &record, &mut effects).unwrap();
        assert_eq!(effects, []);
        let (ours, effects) = heard(&mut following, &connected(LINK, 7));
        assert!(ours == Ok(true) && asks(&effects, LINK), "{effects:?}");
    }

    #[test]
    fn a_snapshot_is_accepted_only_from_the_node_on_the_link() {
        let mut following = following();
        assert_eq!(heard(&mut following, &connected(LINK, 7)).0, Ok(true));
        let (_, foreign) = status(8);
        let record = Records::of(&foreign).next().unwrap().unwrap();
        let event = NetworkEvent::Record { sender: sender(LINK, 7), record };
        let (taken, effects) = heard(&mut following, &event);
        assert!(taken.is_err() && effects.is_empty());
    }

    #[test]
    fn a_new_node_at_an_address_replaces_the_old_one() {
        let mut following = following();
        assert_eq!(heard(&mut following, &connected(LINK, 7)).0, Ok(true));
        let (_, effects) = heard(&mut following, &connected(LINK, 8));
        assert!(asks(&effects, LINK), "{effects:?}");
        // Node 8 also appears at another address. The newest link wins.
        following.follow(Link(5), "tcp://b:1".into(), &mut Vec::new());
        let (_, effects) = heard(&mut following, &connected(Link(5), 8));
        assert!(asks(&effects, Link(5)), "{effects:?}");
        let mut effects = Vec::new();
        following.forget(LINK, &mut effects);
        following.check_invariants();
        assert_eq!(following.nodes.len(), 1);
        following.forget(Link(5), &mut effects);
        following.check_invariants();
        assert!(following.nodes.is_empty() && following.next_deadline().is_none());
    }
}
