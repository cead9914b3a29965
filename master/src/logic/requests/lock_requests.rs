//! Handles the requests for named locks, and proposes the expiry of claims.

use node::logic::network::{Peer, Sender};
use proto::ids::{LogIndex, RequestId};
use proto::messages::lock::{LockRenew, LockState, LockTake};
use proto::record::{Message, Record, RecordError, encode};
use proto::status::ErrorCode;
use proto::time::Instant;

use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::reply_target::{ExpectedReply, PendingLockRenewal, ReplyTarget};
use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::applying::output::Output;

/// The most claims on all locks together. Each one costs the leader a renewal every two seconds.
const CLAIMS: u64 = 10_000;

impl Master {
    pub(crate) fn on_lock_take(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        if self.cluster().locks.claim_count() < CLAIMS {
            return self.on_change(sender, record, effects);
        }
        let text = format!("{CLAIMS} clients already hold or wait for locks: try again later");
        self.refuse(sender, record, &Output::refused(ErrorCode::Busy, text), effects);
        Ok(())
    }

    /// Starts a read round, which proves that no other master led when the renewal arrived.
    pub(crate) fn on_lock_renew(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (renew, [name]) = record.open::<LockRenew, 1>()?;
        if name.len() > LockTake::NAME_BYTES {
            return Err(RecordError::Part { message_type: LockRenew::TYPE, part: "name" });
        }
        if !self.leads() {
            self.refuse_follower(sender.peer, record.request_id(), LockRenew::TYPE, effects);
            return Ok(());
        }
        let holder = renew.holder_uuid.into();
        let term = self.member.term();
        let wanted = ExpectedReply::Lock(PendingLockRenewal { name: name.to_vec(), holder, term });
        self.read(self.now, ReplyTarget::peer(sender, record, wanted), effects);
        Ok(())
    }

    /// Answers a renewal after its read round.
    pub(crate) fn reply_to_lock_renewal(
        &mut self,
        peer: Peer,
        request: RequestId,
        wanted: &PendingLockRenewal,
        effects: &mut Vec<Effect>,
    ) {
        if !self.leads() || self.member.term() != wanted.term {
            // A leader in between may have proposed the claim's expiry.
            return self.refuse_follower(peer, request, LockRenew::TYPE, effects);
        }
        let claim = self.cluster().locks.find(&wanted.name, wanted.holder);
        let claim = claim.filter(|(token, _)| self.lock_watch.renew(self.now, wanted.term, *token));
        let (token, is_held) = claim.unwrap_or((LogIndex(0), false));
        let state = LockState {
            token: token.0,
            is_held: u8::from(is_held),
            index: self.cluster().applied.0,
            ..LockState::default()
        };
        send(peer, request, encode(&state, &[]), effects);
    }

    /// Proposes to remove the claims that were not renewed in time.
    pub(crate) fn expire_locks(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let term = self.leads().then(|| self.member.term());
        let claims = self.lock_watch.tick(now, term, &self.member.state().locks);
        if let Some((name, _)) = claims.first() {
            let first = String::from_utf8_lossy(name);
            let count = claims.len();
            tracing::info!(?first, count, "claims on locks were not renewed and are released");
            self.invoke(now, Command::LocksExpired { claims }, None, ReplyTarget::Discard, effects);
        }
    }
}
