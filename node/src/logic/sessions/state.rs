//! The state of one connection, inbound or outbound.

use proto::access::PublicKey;
use proto::ids::Generation;
use proto::record::Envelope;
use proto::status::Role;
use proto::time::Instant;

use super::{Inbound, Outgoing, RoutingId, Sender};

/// The routing ID of a connection, and its key in a closed cluster.
pub(super) type Origin<'a> = (&'a [u8], Option<PublicKey>);

/// The generation and sequence number of the newest record received in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct LastReceived {
    pub(super) generation: Generation,
    pub(super) sequence: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Admission {
    /// The record is new, and `missing` records before it were lost.
    Next {
        missing: u64,
    },
    Repeated,
    OldGeneration,
    NewGeneration,
}

impl LastReceived {
    pub(super) fn from(envelope: Envelope) -> LastReceived {
        let Envelope { generation, sequence, .. } = envelope;
        LastReceived { generation: Generation(generation), sequence }
    }

    /// Classifies a record and stores its sequence number if it is new. Records from a sender that
    /// does not number them (always generation 0) are always new.
    pub(super) fn admit(&mut self, envelope: Envelope) -> Admission {
        let LastReceived { generation, sequence } = LastReceived::from(envelope);
        if generation < self.generation {
            return Admission::OldGeneration;
        }
        if generation > self.generation {
            return Admission::NewGeneration;
        }
        if generation.0 == 0 {
            return Admission::Next { missing: 0 };
        }
        if sequence <= self.sequence {
            return Admission::Repeated;
        }
        let missing = sequence - self.sequence - 1;
        self.sequence = sequence;
        Admission::Next { missing }
    }
}

#[derive(Debug)]
pub(super) struct InboundState {
    pub(super) route: RoutingId,
    /// The key of the connection, in a closed cluster.
    pub(super) key: Option<PublicKey>,
    pub(super) outgoing: Outgoing,
    /// `None` before `hello`. Until then the peer may send only records without appended fields.
    pub(super) session: Option<Session>,
    /// The value of `frames_heard` at this peer's last frame.
    pub(super) heard_at: u64,
    /// The time of this peer's last frame.
    pub(super) heard_time: Instant,
    /// The open question whether this peer still answers.
    pub(super) challenge: Option<Challenge>,
}

/// A `ping` to a node whose identity another process claims.
#[derive(Clone, Copy, Debug)]
pub(super) struct Challenge {
    pub(super) since: Instant,
    /// The start ID of the other process.
    pub(super) claimant: u128,
    /// The newest connection of the other process.
    pub(super) peer: Inbound,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Session {
    pub(super) sender: Sender,
    pub(super) heard: LastReceived,
    /// The IDs of the peer's process and of its copy of the data folder; 0 if it sent none.
    pub(super) start: u128,
    pub(super) copy: u128,
}

impl InboundState {
    pub(super) fn idle_key(&self, inbound: Inbound) -> (bool, u64, Inbound) {
        let of_tier = self.session.is_some_and(|it| it.sender.role != Role::Client);
        (of_tier, self.heard_at, inbound)
    }
}

#[derive(Debug)]
pub(super) struct LinkState {
    pub(super) outgoing: Outgoing,
    pub(super) state: State,
    /// The key that the link's address names.
    pub(super) key: Option<PublicKey>,
    /// The node that replied last and its newest record. A restarted node has a higher generation;
    /// a different node has unrelated generations.
    pub(super) peer: Option<(Sender, LastReceived)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum State {
    /// Waiting for the reply to `hello`, which is resent at `again`.
    Greeting {
        again: Instant,
    },
    Connected,
    Refused,
}
