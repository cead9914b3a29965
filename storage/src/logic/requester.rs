//! The sender of a request, who gets the reply.

use node::logic::network::Peer;
use proto::ids::{NodeId, RequestId};
use proto::record::Envelope;

/// The sender of a request, and the details needed to reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Requester {
    pub(super) peer: Peer,
    pub(super) node: NodeId,
    pub(super) request_id: RequestId,
    pub(super) in_given_form: bool,
    pub(super) message_type: u8,
    /// True if the sender is a storage node, whose blocks keep their stamps.
    pub(super) is_storage: bool,
}

impl Requester {
    /// Returns true if the sender expects a reply. Request ID 0 means no reply, except in the given
    /// form, which has no request ID.
    pub(super) fn wants_answer(&self) -> bool {
        self.in_given_form || self.request_id.0 != 0
    }
}

pub(super) fn envelope(requester: Requester) -> Envelope {
    Envelope { request_id: requester.request_id.0, ..Envelope::default() }
}
