//! Digest checks, which stop a member whose state has diverged.
//!
//! At a digest check in the log, every member computes the digest of its state and sends it to the
//! leader. The leader appends the majority's digest to the log as a verdict. This module does only
//! the bookkeeping; see `entry` for the format of both entries.

use std::collections::BTreeMap;

use proto::time::{Duration, Instant};

use crate::logic::ids::MemberId;

/// A digest of the state after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct StateDigest {
    pub(super) index: u64,
    pub(super) digest: [u8; 32],
}

/// A member's state of the digest checks.
#[derive(Debug)]
pub(super) struct Digests {
    every: Duration,
    /// The time at which the last digest check was applied or proposed.
    since: Instant,
    /// True if a command was applied since the last digest check. An idle cluster writes no checks.
    stale: bool,
    last: Option<StateDigest>,
    /// On the leader, the other members' digests at the last check. Bounded by the number of
    /// members.
    others: BTreeMap<MemberId, [u8; 32]>,
    judged: bool,
    /// The index of the first check whose digest is needed.
    first_needed: u64,
}

impl Digests {
    pub(super) fn new(every: Duration, now: Instant) -> Digests {
        let others = BTreeMap::new();
        Digests {
            every,
            since: now,
            stale: false,
            last: None,
            others,
            judged: false,
            first_needed: 0,
        }
    }

    /// Records that a command was applied.
    pub(super) fn command_applied(&mut self) {
        self.stale = true;
    }

    /// Returns true if the leader should propose a digest check now, and if so restarts the
    /// interval.
    pub(super) fn is_check_due(&mut self, now: Instant) -> bool {
        let due = self.stale && now.since(self.since) >= self.every;
        if due {
            self.since = now;
        }
        due
    }

    /// Skips the checks before an index.
    pub(super) fn skip_before(&mut self, index: u64) {
        self.first_needed = index;
    }

    /// Returns true if the digest of a check is not needed.
    pub(super) fn is_skipped(&self, index: u64) -> bool {
        index < self.first_needed
    }

    /// Records this member's digest at a newly applied check.
    pub(super) fn marked(&mut self, mark: StateDigest, now: Instant) {
        self.last = Some(mark);
        self.since = now;
        self.stale = false;
        self.others.clear();
        self.judged = false;
    }

    /// Records another member's digest on the leader.
    pub(super) fn reported(&mut self, from: MemberId, mark: StateDigest) {
        if self.last.is_some_and(|last| last.index == mark.index) {
            self.others.insert(from, mark.digest);
        }
    }

    /// Returns the verdict when more than half of the voters agree, at most once per check. Called
    /// on the leader.
    pub(super) fn judge(&mut self, me: MemberId, voters: &[u64]) -> Option<StateDigest> {
        if self.judged {
            return None;
        }
        let mine = self.last?;
        let mut counts: BTreeMap<[u8; 32], usize> = BTreeMap::new();
        for &voter in voters {
            let digest =
                if voter == me.0 { Some(&mine.digest) } else { self.others.get(&MemberId(voter)) };
            if let Some(&digest) = digest {
                *counts.entry(digest).or_default() += 1;
            }
        }
        let (digest, _) = counts.into_iter().find(|(_, count)| *count > voters.len() / 2)?;
        self.judged = true;
        Some(StateDigest { index: mine.index, digest })
    }

    /// Returns true if the verdict contradicts this member's digest. Returns false for a check that
    /// the member skipped by installing a snapshot.
    pub(super) fn contradicts(&self, verdict: StateDigest) -> bool {
        self.last.is_some_and(|last| last.index == verdict.index && last.digest != verdict.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_decides_even_against_the_leader() {
        let mut digests = Digests::new(Duration(10), Instant(0));
        assert!(!digests.is_check_due(Instant(20)), "nothing was applied");
        digests.command_applied();
        assert!(digests.is_check_due(Instant(20)));
        let mine = StateDigest { index: 5, digest: [1; 32] };
        digests.marked(mine, Instant(20));
        assert_eq!(digests.judge(MemberId(1), &[1, 2, 3]), None);
        digests.reported(MemberId(2), StateDigest { index: 5, digest: [2; 32] });
        digests.reported(MemberId(3), StateDigest { index: 4, digest: [2; 32] });
        assert_eq!(digests.judge(MemberId(1), &[1, 2, 3]), None);
        digests.reported(MemberId(3), StateDigest { index: 5, digest: [2; 32] });
        let verdict = digests.judge(MemberId(1), &[1, 2, 3]).unwrap();
        assert_eq!(verdict, StateDigest { index: 5, digest: [2; 32] });
        assert!(digests.contradicts(verdict));
        assert!(!digests.contradicts(mine));
        assert_eq!(digests.judge(MemberId(1), &[1, 2, 3]), None);
    }
}
