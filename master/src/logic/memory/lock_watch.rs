//! The leader's record of when each claim on a lock was renewed, and which claims expire.
//!
//! This is soft state. A new leader gives every claim the full time, counted from its own start.

use std::collections::BTreeMap;

use consensus::Term;
use proto::ids::LogIndex;
use proto::messages::lock::LockRenew;
use proto::time::{Duration, Instant};

use crate::logic::replicated::coordination::locks::Locks;

/// How often the leader looks for expired claims while any claim exists.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The most claims that one entry removes, which keeps the entry small.
const ENTRY_CLAIMS: usize = 1_000;

/// The renewals that the leader answered in its term.
#[derive(Debug, Default)]
pub(crate) struct LockWatch {
    /// The term that this master leads.
    term: Option<Term>,
    /// The time of the last renewal by token; `None` once the claim's expiry is proposed.
    renewed: BTreeMap<LogIndex, Option<Instant>>,
    next_check: Option<Instant>,
}

impl LockWatch {
    fn follow(&mut self, term: Option<Term>) {
        if self.term != term {
            *self = LockWatch { term, ..LockWatch::default() };
        }
    }

    /// Records a renewal. Returns false if the claim's expiry is already proposed.
    pub(crate) fn renew(&mut self, now: Instant, term: Term, token: LogIndex) -> bool {
        self.follow(Some(term));
        let renewed = self.renewed.entry(token).or_insert(Some(now));
        *renewed = renewed.map(|_| now);
        renewed.is_some()
    }

    /// Returns the claims whose expiry to propose now. A claim repeats until the log removes it.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        term: Option<Term>,
        locks: &Locks,
    ) -> Vec<(Vec<u8>, LogIndex)> {
        self.follow(if locks.claim_count() > 0 { term } else { None });
        let mut expired = Vec::new();
        if self.term.is_none() || self.next_check.is_some_and(|due| now < due) {
            return expired;
        }
        self.next_check = Some(now + CHECK_INTERVAL);
        let before = std::mem::take(&mut self.renewed);
        for (name, token) in locks.tokens() {
            let renewed = before.get(&token).copied().unwrap_or(Some(now));
            let renewed = renewed.filter(|renewed| now.since(*renewed) < LockRenew::EXPIRY);
            if renewed.is_none() && expired.len() < ENTRY_CLAIMS {
                expired.push((name.to_vec(), token));
            }
            self.renewed.insert(token, renewed);
        }
        expired
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        self.next_check
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::NodeId;

    use super::*;
    use crate::logic::replicated::coordination::locks::Claim;

    #[test]
    fn a_claim_expires_ten_seconds_after_its_renewal_or_the_start_of_the_term() {
        let at = |seconds| Instant(0) + Duration::from_secs(seconds);
        let token = LogIndex(7);
        let mut watch = LockWatch::default();
        let mut locks = Locks::default();
        locks.take(b"a".to_vec(), Claim { holder: NodeId(1), is_shared: false, token });
        let first = Term(1);
        let second = Term(2);
        assert!(watch.tick(at(0), Some(first), &locks).is_empty());
        assert!(watch.renew(at(5), first, token));
        assert!(watch.tick(at(14), Some(first), &locks).is_empty());
        assert_eq!(watch.tick(at(15), Some(first), &locks), [(b"a".to_vec(), token)]);
        assert!(!watch.renew(at(15), first, token), "the expiry may still commit");
        assert!(watch.tick(at(16), Some(second), &locks).is_empty());
        assert!(watch.tick(at(25), Some(second), &locks).is_empty());
        assert_eq!(watch.tick(at(26), Some(second), &locks).len(), 1);
        assert!(watch.tick(at(27), None, &locks).is_empty() && watch.next_deadline().is_none());
    }
}
