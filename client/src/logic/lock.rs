//! One claim on a named lock: when to ask the masters, and how long to rely on their answer.
//!
//! The caller sends each record of [`Claim::next_request`] and reports its end. See
//! `docs/internals/decisions/cluster/locks.md` for why two holders never overlap.

use proto::ids::NodeId;
use proto::messages::lock::{LockRelease, LockRenew, LockState, LockTake};
use proto::record::{Record, encode};
use proto::time::{Duration, Instant};

use super::jobs::NotSendable;

/// The shortest pause between two requests. A waiting claim pauses for a tenth of its wait so far.
const SHORTEST_PAUSE: Duration = Duration::from_millis(10);

/// The longest pause of a waiting claim, and so the longest delay in noticing a release.
const LONGEST_PAUSE: Duration = Duration::from_millis(250);

/// The kind of access that a lock gives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockMode {
    /// No other client holds the lock at the same time.
    Exclusive,
    /// Other shared claims may hold the lock at the same time.
    Shared,
}

/// The progress of a claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LockStatus {
    /// The masters have not yet said whether the lock is free.
    Requested,
    /// Other claims are ahead.
    Waiting,
    /// The claim holds the lock.
    Held {
        /// The fencing token. It is higher than that of every earlier, conflicting holder.
        token: u64,
    },
    /// The claim held the lock and could not renew it in time. This is final.
    Lost,
}

/// A claim on a lock.
#[derive(Clone, Debug)]
pub struct Claim {
    name: Vec<u8>,
    holder: NodeId,
    mode: LockMode,
    status: LockStatus,
    /// True if the masters have the claim, as far as this client knows.
    is_queued: bool,
    began: Instant,
    /// The time at which the open request was first sent.
    sent: Option<Instant>,
    due: Instant,
    valid_until: Instant,
}

impl Claim {
    /// Creates a claim. `holder` must be a new, random UUID.
    ///
    /// # Errors
    /// [`NotSendable`] if the name is empty or longer than 255 bytes.
    pub fn new(
        now: Instant,
        name: &[u8],
        holder: NodeId,
        mode: LockMode,
    ) -> Result<Claim, NotSendable> {
        if name.is_empty() || name.len() > LockTake::NAME_BYTES {
            return Err(NotSendable { what: "the lock's name (1 to 255 bytes)" });
        }
        Ok(Claim {
            name: name.to_vec(),
            holder,
            mode,
            status: LockStatus::Requested,
            is_queued: false,
            began: now,
            sent: None,
            due: now,
            valid_until: now,
        })
    }

    /// Returns the status at this time.
    #[must_use]
    pub fn status(&self, now: Instant) -> LockStatus {
        match self.status {
            LockStatus::Held { .. } if now >= self.valid_until => LockStatus::Lost,
            status => status,
        }
    }

    /// Returns the time at which a held lock is lost without another renewal.
    #[must_use]
    pub fn valid_until(&self) -> Instant {
        self.valid_until
    }

    /// Returns when the next request is due, or `None` while one is open or the lock is lost.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        (self.sent.is_none() && self.status != LockStatus::Lost).then_some(self.due)
    }

    /// Returns the request to send now, if any.
    pub fn next_request(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.status = self.status(now);
        self.next_deadline().filter(|due| now >= *due)?;
        self.sent = Some(now);
        let holder_uuid = self.holder.to_wire();
        Some(if self.is_queued {
            encode(&LockRenew { holder_uuid, ..LockRenew::default() }, &[&self.name])
        } else {
            let is_shared = u8::from(self.mode == LockMode::Shared);
            encode(&LockTake { holder_uuid, is_shared, ..LockTake::default() }, &[&self.name])
        })
    }

    /// Handles the end of the open request. `reply` is `None` if the request failed.
    pub fn ended(&mut self, now: Instant, reply: Option<&[u8]>) {
        self.status = self.status(now);
        let Some(sent) = self.sent.take() else { return };
        if self.status == LockStatus::Lost {
            return;
        }
        let pause = Duration(now.since(self.began).0 / 10);
        self.due = now + pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE);
        let Some(reply) = reply else { return };
        if !self.is_queued {
            (self.is_queued, self.due) = (true, now);
        } else if let Ok(state) = Record::first(reply).and_then(|it| it.read::<LockState>()) {
            self.renewed(now, sent, &state);
        }
    }

    fn renewed(&mut self, now: Instant, sent: Instant, state: &LockState) {
        let held = LockStatus::Held { token: state.token };
        let valid_until = sent + LockRenew::VALIDITY;
        if matches!(self.status, LockStatus::Held { .. }) && self.status != held {
            self.status = LockStatus::Lost;
        } else if state.token == 0 {
            // The claim expired while it waited. It joins the end of the queue.
            self.is_queued = false;
        } else if state.is_held == 0 {
            self.status = LockStatus::Waiting;
        } else if self.status == held || now.since(sent) < LockRenew::INTERVAL {
            // A slow first answer leaves little time for the work, so only a quick one counts.
            (self.status, self.valid_until) = (held, valid_until);
            self.due = now.max(sent + LockRenew::INTERVAL);
        }
    }

    /// Ends the claim, and returns the request that tells the masters.
    pub fn release(&mut self) -> Vec<u8> {
        self.status = LockStatus::Lost;
        let release = LockRelease { holder_uuid: self.holder.to_wire(), ..LockRelease::default() };
        encode(&release, &[&self.name])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn renew(claim: &mut Claim, sent: u64, answered: u64, token: u64, is_held: u8) -> LockStatus {
        claim.next_request(at(sent)).expect("a request is due");
        let state = LockState { token, is_held, ..LockState::default() };
        claim.ended(at(answered), Some(&encode(&state, &[])));
        claim.status(at(answered))
    }

    fn queued() -> Claim {
        let mut claim = Claim::new(at(0), b"a", NodeId(1), LockMode::Exclusive).unwrap();
        assert_eq!(renew(&mut claim, 0, 0, 5, 1), LockStatus::Requested, "only a renewal counts");
        claim
    }

    #[test]
    fn validity_counts_from_the_request_and_a_lapse_is_final() {
        let mut claim = queued();
        assert_eq!(renew(&mut claim, 1, 2, 5, 1), LockStatus::Held { token: 5 });
        assert_eq!((claim.valid_until(), claim.next_deadline()), (at(9), Some(at(3))));
        assert_eq!(renew(&mut claim, 3, 9, 5, 1), LockStatus::Lost);
        assert_eq!(claim.next_request(at(20)), None);
    }

    #[test]
    fn a_waiting_claim_that_expired_queues_again_and_a_held_one_is_lost() {
        let mut claim = queued();
        assert_eq!(renew(&mut claim, 1, 1, 5, 0), LockStatus::Waiting);
        assert_eq!(renew(&mut claim, 2, 9, 5, 1), LockStatus::Waiting, "the answer is too old");
        assert_eq!(renew(&mut claim, 20, 20, 0, 0), LockStatus::Waiting);
        assert!(!claim.is_queued);
        renew(&mut claim, 21, 21, 0, 0);
        assert_eq!(renew(&mut claim, 22, 22, 9, 1), LockStatus::Held { token: 9 });
        assert_eq!(renew(&mut claim, 24, 24, 0, 0), LockStatus::Lost);
    }
}
