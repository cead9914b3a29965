//! Keeps a second process with a node's identity from taking the session of the first.
//!
//! A restart on the same copy of the data folder replaces its predecessor at once, because the
//! folder's lock proves that the predecessor has ended. Any other process must wait while the holder
//! of the session gets a `ping`. If the holder answers, the other process is refused and stops.

use proto::ids::{Incarnation, NodeId, RequestId};
use proto::limits::NAME_BYTES;
use proto::messages::session::{Hello, Ping, Pong};
use proto::record::{Envelope, Message, Record, encode};
use proto::status::{ErrorCode, KeyRole};
use proto::time::{Duration, Instant};

use super::state::{Challenge, Origin};
use super::{Dismissal, Inbound, Introduction, Link, Peer, Sender, Sessions};
use crate::logic::refusal::{Refusal, read_text};

/// How long the holder has to answer. It is shorter than the interval at which `hello` is repeated.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(1_500);

/// The age at which an unanswered challenge is repeated, because its `ping` may have been lost.
const CHALLENGE_LIFE: Duration = Duration::from_secs(10);

/// The request ID of a challenge. No tier counts that far.
const CHALLENGE: RequestId = RequestId(u64::MAX);

/// The identity that a `hello` claims.
pub(super) struct Claim<'a> {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) by: &'a Introduction,
}

/// Reads the introduction in a `hello`.
pub(super) fn introduction_of(hello: &Hello, name: &[u8]) -> Introduction {
    let mut name = read_text(name).replace(char::is_control, "?");
    name.truncate(name.floor_char_boundary(NAME_BYTES));
    Introduction {
        name,
        start: hello.start_uuid.value(),
        copy: hello.copy_uuid.value(),
        place: hello.place_uuid.value(),
        is_temporary: hello.is_temporary == 1,
    }
}

impl Sessions {
    /// Returns the session of another process with the claimed identity that may still be alive.
    pub(super) fn other_holder(&self, origin: Origin<'_>, claim: &Claim<'_>) -> Option<Inbound> {
        let holder = *self.nodes.get(&(origin.1, claim.node))?;
        let session = self.inbound.get(&holder)?.session?;
        let is_other = ![0, claim.by.start].contains(&session.start) && claim.by.start != 0;
        let is_restart =
            session.copy == claim.by.copy && claim.incarnation > session.sender.incarnation;
        (is_other && !is_restart).then_some(holder)
    }

    /// Challenges the holder of a session. Returns true if it has left the challenge unanswered.
    pub(super) fn has_given_way(
        &mut self,
        now: Instant,
        holder: Inbound,
        claimant: u128,
        peer: Inbound,
    ) -> bool {
        let Some(state) = self.inbound.get_mut(&holder) else { return true };
        let is_open = |it: &Challenge| it.claimant == claimant && now < it.since + CHALLENGE_LIFE;
        let open = state.challenge.filter(is_open);
        let since = open.map_or(now, |it| it.since);
        state.challenge = Some(Challenge { since, claimant, peer });
        if open.is_none() {
            let envelope = Envelope { request_id: CHALLENGE.0, ..Envelope::default() };
            self.send(Peer::Inbound(holder), encode(&Ping { envelope, ..Ping::default() }, &[]));
        }
        now >= since + ANSWER_TIMEOUT
    }

    /// Returns true if the record answers a challenge. Refuses the other process then.
    pub(super) fn is_challenge_reply(&mut self, sender: &Sender, record: &Record<'_>) -> bool {
        if (record.message_type(), record.request_id()) != (Pong::TYPE, CHALLENGE) {
            return false;
        }
        if let Peer::Inbound(holder) = sender.peer
            && let Some(challenge) =
                self.inbound.get_mut(&holder).and_then(|it| it.challenge.take())
        {
            let text = format!("another {} runs as node {}", sender.role, sender.node);
            tracing::warn!(node = %sender.node, "a second process with this identity is refused");
            let refusal = Refusal::new(ErrorCode::Namesake, Hello::TYPE, text);
            self.send(Peer::Inbound(challenge.peer), refusal.to_record(RequestId(0)));
        }
        true
    }

    /// Keeps a refusal that orders this node to stop. In a closed cluster, only masters and
    /// balancers can give that order.
    pub(super) fn note_dismissal(&mut self, link: Link, refusal: &Refusal) {
        let dismissal = match refusal.code {
            ErrorCode::Namesake => Dismissal::Namesake(refusal.text.clone()),
            ErrorCode::Outdated => Dismissal::Outdated(refusal.text.clone()),
            _ => return,
        };
        let key = self.links.get(&link).and_then(|it| it.key);
        let role = self.access().zip(key).map(|(list, key)| list.permit(key).role);
        // A node without an access list knows only the keys of masters.
        let judges = [KeyRole::Master, KeyRole::Balancer, KeyRole::Unknown];
        if self.introduction.start != 0 && role.is_none_or(|role| judges.contains(&role)) {
            self.dismissal = Some(dismissal);
        }
    }
}
