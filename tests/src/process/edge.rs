//! The network side of a simulated process: the production `Sessions` with a stand-in for the
//! socket owner.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use node::logic::network::{
    Dismissal, Greeting, Identity, Link, NetworkEffect, NetworkEvent, NetworkLimits, Peer,
};
use node::logic::sessions::{Route, Sessions, SocketChange, Source as From};
use proto::access::{Permit, PublicKey, with_key, without_key};
use proto::ids::{ClusterId, Generation, LogIndex, NodeId};
use proto::limits;
use proto::status::Role;
use proto::time::Instant;

use super::events::{Event, Queue, Request};
use super::id::{START_SHIFT, node_id};
use super::spec::{Start, masters};
use crate::access::key_of;
use crate::network::Source;
use crate::report::{Counter, Report};

/// The connections of one process.
pub(crate) struct Edge {
    sessions: Sessions,
    /// The peers whose socket is full, by socket.
    blocked: BTreeMap<Vec<u8>, Peer>,
    repeated_hellos: u64,
    /// The maximum number of bytes queued for one peer.
    queued_bytes: usize,
    /// The size of the longest record sent so far, in bytes.
    longest: usize,
    /// The peers that were sent something since the last check of the queues.
    grown: RefCell<BTreeSet<Peer>>,
    /// The key of the master at each address, if this process checks keys.
    master_keys: BTreeMap<String, PublicKey>,
}

impl Edge {
    pub(crate) fn new(identity: Identity, limits: NetworkLimits) -> Edge {
        Edge {
            sessions: Sessions::new(identity, limits),
            blocked: BTreeMap::new(),
            repeated_hellos: 0,
            queued_bytes: limits.queued_bytes,
            longest: 0,
            grown: RefCell::default(),
            master_keys: BTreeMap::new(),
        }
    }

    /// Creates the connections of a node of any tier.
    pub(crate) fn of_node(node: NodeId, role: Role, start: &Start<'_>) -> Edge {
        let mut edge = Edge::new(start.identity(node, role), start.limits);
        edge.sessions.introduce(start.introduction.clone());
        edge
    }

    /// Takes the order to stop, if a peer gave one.
    pub(crate) fn dismissal(&mut self) -> Option<Dismissal> {
        self.sessions.take_dismissal()
    }

    /// Makes the sessions check keys, in a cluster with this many masters.
    pub(crate) fn close_to_strangers(&mut self, master_count: usize) {
        let keys = (0..master_count).map(|place| key_of(node_id(b'm', place, 0)));
        self.master_keys = masters(master_count).into_iter().zip(keys.clone()).collect();
        self.sessions.close_to_strangers(keys.collect(), Default::default());
    }

    pub(crate) fn set_access(&mut self, index: LogIndex, permits: &[Permit]) {
        self.sessions.set_access(index, permits);
    }

    /// Performs a network effect of the logic.
    pub(crate) fn perform(
        &mut self,
        now: Instant,
        mut effect: NetworkEffect,
        requests: &mut Vec<Request>,
    ) {
        if let NetworkEffect::Open { address, .. } = &mut effect
            && let Some(key) = self.master_keys.get(address)
        {
            *address = with_key(address, *key);
        }
        if let NetworkEffect::Send { to, record } = &effect {
            self.grown.get_mut().insert(*to);
            // An empty queue accepts a record of any length.
            self.longest = self.longest.max(record.len());
        }
        match self.sessions.perform(now, effect) {
            None => {}
            Some(SocketChange::Open { link, generation, address }) => {
                let routing_id = self.sessions.routing_id();
                requests.push(Request::Open {
                    link: link.0,
                    generation: generation.0,
                    routing_id: routing_id.as_bytes().to_vec(),
                    address: without_key(&address).to_owned(),
                });
            }
            Some(SocketChange::Close { link, last_frames }) => {
                requests.push(Request::Close { link: link.0, last_frames });
            }
        }
    }

    /// Passes an arrived frame or a due tick to the sessions, and their events to `deliver`.
    pub(crate) fn hear(
        &mut self,
        now: Instant,
        event: &Event<'_>,
        mut deliver: impl FnMut(NetworkEvent<'_>),
    ) {
        match event {
            Event::Tick if self.next_deadline().is_some_and(|deadline| deadline <= now) => {
                self.sessions.tick(now, &mut deliver);
            }
            Event::Arrived { source, frame } => self.receive(now, source, frame, deliver),
            Event::Tick | Event::Worked(_) | Event::Finish => {}
        }
    }

    fn receive(
        &mut self,
        now: Instant,
        source: &Source,
        frame: &[u8],
        mut deliver: impl FnMut(NetworkEvent<'_>),
    ) {
        let from = match source {
            Source::Link { link, generation } => From::Link(Link(*link), Generation(*generation)),
            Source::Inbound { routing_id } => match self.sessions.access() {
                None => From::Bound(routing_id),
                // Without a list, no handshake succeeds.
                Some(list) if list.index() == LogIndex(0) => return,
                Some(_) => {
                    let node = routing_id.last_chunk().map_or(0, |it| u128::from_be_bytes(*it));
                    From::Keyed(routing_id, key_of(NodeId(node % (1 << START_SHIFT))))
                }
            },
        };
        let repeated_hellos = &mut self.repeated_hellos;
        self.sessions.receive(now, from, frame, &mut |event| {
            if let NetworkEvent::Connected { again: true, .. } = event {
                *repeated_hellos += 1;
            }
            deliver(event);
        });
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.sessions.next_deadline()
    }

    pub(crate) fn is_less_urgent(&self, routing_id: &[u8], frame: &[u8]) -> bool {
        self.sessions.is_less_urgent(routing_id, frame)
    }

    pub(crate) fn take_frame(&mut self) -> Option<(Route, Vec<u8>)> {
        self.sessions.take_frame()
    }

    /// Requeues a frame that a full socket refused.
    pub(crate) fn put_back(&mut self, route: &Route, frame: Vec<u8>) {
        self.blocked.insert(socket_of(route), route.peer());
        self.sessions.put_back(route, frame);
    }

    /// Resumes sending on a socket that accepts frames again.
    pub(crate) fn unblock(&mut self, socket: &Source) {
        let key = match socket {
            Source::Link { link, .. } => link.to_le_bytes().to_vec(),
            Source::Inbound { routing_id } => routing_id.clone(),
        };
        if let Some(peer) = self.blocked.remove(&key) {
            self.sessions.unblock(peer);
        }
    }

    pub(crate) fn unreachable(&mut self, route: &Route) {
        self.sessions.unreachable(route);
    }

    /// Sets the greeting with which `hello` messages are answered.
    pub(crate) fn set_greeting(&mut self, greeting: Greeting) {
        self.sessions.set_greeting(greeting);
    }

    /// Sets the cluster that the process belongs to.
    pub(crate) fn set_cluster(&mut self, cluster: ClusterId) {
        self.sessions.set_cluster(cluster);
    }

    pub(crate) fn check_invariants(&self) {
        self.sessions.check_invariants();
    }

    /// Calls `each` for every queue that has grown.
    pub(crate) fn queues(&self, each: &mut dyn FnMut(Queue)) {
        let bound = self.queued_bytes + self.longest.max(limits::PACKED_FRAME_BYTES);
        for peer in std::mem::take(&mut *self.grown.borrow_mut()) {
            let length = self.sessions.queued_bytes(peer);
            each(Queue { name: "bytes for one peer", length, bound });
        }
    }

    /// Adds the sessions' counters since the process started to the report.
    pub(crate) fn report(&self, report: &mut Report) {
        let counters = self.sessions.counters();
        report.add(Counter::StaleRecords, counters.old_generation);
        report.add(Counter::Gaps, counters.missing);
        report.add(Counter::Overflows, counters.overflowed);
        report.add(Counter::SecondHellos, self.repeated_hellos);
        assert_eq!(counters.malformed.total(), 0, "the simulated network damages nothing");
    }
}

fn socket_of(route: &Route) -> Vec<u8> {
    match route {
        Route::Link(link, _) => link.0.to_le_bytes().to_vec(),
        Route::Bound(_, routing_id) => routing_id.as_bytes().to_vec(),
    }
}
