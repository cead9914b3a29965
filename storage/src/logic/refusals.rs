//! Sends replies and refusals, and checks whether the node may accept blocks.

use node::logic::network::NetworkEffect;
use node::logic::refusal::Refusal;
use proto::ids::RingVersion;
use proto::record::RecordError;
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::Effect;
use super::requester::Requester;
use super::storage::Storage;

/// The maximum retry delay in a refusal. Each delay is random, so that clients do not all retry at
/// once.
const BUSY_DELAY_MS: u64 = 50;

impl Storage {
    /// Returns true if this node may accept or confirm blocks under ring `version`. Otherwise,
    /// refuses the request.
    pub(super) fn takes_blocks(
        &mut self,
        now: Instant,
        requester: Requester,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) -> bool {
        self.membership.saw(now, version);
        let own = self.membership.version();
        let text = if own.0 == 0 {
            "this node does not know the ring yet".to_owned()
        } else if version < own {
            self.stale_ring(requester, version, effects);
            return false;
        } else if version > own {
            format!("this node knows version {own} of the ring and asks for {version}")
        } else if !self.membership.has_lease(now) {
            "this node has lost contact with the masters, or is not a member of the ring".to_owned()
        } else {
            return true;
        };
        let mut refusal = Refusal::new(ErrorCode::Unavailable, requester.message_type, text);
        refusal.retry_after = Duration::from_millis(1 + self.rng.u64(0..BUSY_DELAY_MS));
        self.refuse(requester, refusal, effects);
        false
    }

    pub(super) fn stale_ring(
        &self,
        requester: Requester,
        version: RingVersion,
        effects: &mut Vec<Effect>,
    ) {
        let own = self.membership.version();
        let text = format!("the ring has version {own}, the request goes by {version}");
        let refusal = Refusal::new(ErrorCode::StaleRing, requester.message_type, text);
        self.refuse(requester, refusal, effects);
    }

    pub(super) fn busy(&mut self, requester: Requester, what: &str, effects: &mut Vec<Effect>) {
        let text = format!("{what} are in flight");
        let mut refusal = Refusal::new(ErrorCode::Busy, requester.message_type, text);
        refusal.retry_after = Duration::from_millis(1 + self.rng.u64(0..BUSY_DELAY_MS));
        self.refuse(requester, refusal, effects);
    }

    pub(super) fn malformed(
        &self,
        requester: Requester,
        error: &RecordError,
        effects: &mut Vec<Effect>,
    ) {
        let refusal = Refusal::new(ErrorCode::Malformed, requester.message_type, error.to_string());
        self.refuse(requester, refusal, effects);
    }

    pub(super) fn refuse(
        &self,
        requester: Requester,
        mut refusal: Refusal,
        effects: &mut Vec<Effect>,
    ) {
        refusal.refused_type = requester.message_type;
        self.send(requester, refusal.to_record(requester.request_id), effects);
    }

    pub(super) fn send(&self, requester: Requester, record: Vec<u8>, effects: &mut Vec<Effect>) {
        if requester.wants_answer() {
            effects.push(Effect::Network(NetworkEffect::Send { to: requester.peer, record }));
        }
    }
}
