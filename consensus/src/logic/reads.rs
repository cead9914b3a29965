//! Linearizable reads, which see every command acknowledged before them.
//!
//! Reads are batched in rounds. A round asks the leader for an index that a majority confirms, and
//! all reads that arrived before the round began share that index. At most one round is in flight,
//! and a new one starts only if a waiting read is urgent.
//!
//! A round without a reply is retried, because Raft silently drops such requests when there is no
//! leader and before a leader's first commit.

use std::collections::BTreeMap;

use proto::time::{Duration, Instant};

use crate::logic::ids::{MemberId, Ticket};

/// The time after which a round is retried: an estimate of several round trips within one site.
const RETRY: Duration = Duration::from_millis(200);

#[derive(Clone, Copy, Debug)]
struct Read {
    ticket: Ticket,
    until: Instant,
}

#[derive(Debug)]
struct Round {
    context: Vec<u8>,
    asked: Instant,
    reads: Vec<Read>,
}

/// All reads at this member.
#[derive(Debug)]
pub(super) struct Reads {
    /// The member id and incarnation. With the round number they make each round's context unique.
    identity: [u8; 16],
    round_count: u64,
    waiting: Vec<Read>,
    /// True if the waiting reads need a round as soon as one can start.
    is_urgent: bool,
    round: Option<Round>,
    /// Confirmed reads, by the index up to which the state must be applied.
    confirmed: BTreeMap<u64, Vec<Read>>,
    count: usize,
    count_max: usize,
}

impl Reads {
    pub(super) fn new(member: MemberId, incarnation: u64, count_max: usize) -> Reads {
        let mut identity = [0; 16];
        identity[..8].copy_from_slice(&member.0.to_le_bytes());
        identity[8..].copy_from_slice(&incarnation.to_le_bytes());
        let waiting = Vec::new();
        let confirmed = BTreeMap::new();
        Reads {
            identity,
            round_count: 0,
            waiting,
            is_urgent: false,
            round: None,
            confirmed,
            count: 0,
            count_max,
        }
    }

    /// Queues a read. Returns false if too many reads are pending.
    pub(super) fn insert(&mut self, ticket: Ticket, until: Instant) -> bool {
        let space = self.count < self.count_max;
        if space {
            self.waiting.push(Read { ticket, until });
            self.count += 1;
        }
        space
    }

    /// Marks the waiting reads as urgent, so that the next round starts as soon as possible.
    pub(super) fn mark_urgent(&mut self) {
        self.is_urgent = !self.waiting.is_empty();
    }

    /// Starts a round if one is due, and returns the context for Raft's `read_index`.
    pub(super) fn begin(&mut self, now: Instant) -> Option<Vec<u8>> {
        if self.round.is_some() || self.waiting.is_empty() || !self.is_urgent {
            return None;
        }
        self.is_urgent = false;
        self.round_count += 1;
        let mut context = self.identity.to_vec();
        context.extend(self.round_count.to_le_bytes());
        let reads = std::mem::take(&mut self.waiting);
        self.round = Some(Round { context: context.clone(), asked: now, reads });
        Some(context)
    }

    /// Abandons the current round and moves its reads to the next one.
    pub(super) fn ask_again(&mut self) {
        if let Some(mut round) = self.round.take() {
            round.reads.append(&mut self.waiting);
            self.waiting = round.reads;
            self.mark_urgent();
        }
    }

    /// Abandons a round that takes too long. Removes and returns the reads that have timed out.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Ticket> {
        if self.round.as_ref().is_some_and(|round| now.since(round.asked) >= RETRY) {
            self.ask_again();
        }
        let mut ended = Vec::new();
        let mut keep = |read: &Read| {
            let stays = now < read.until;
            if !stays {
                ended.push(read.ticket);
            }
            stays
        };
        self.waiting.retain(&mut keep);
        if let Some(round) = &mut self.round {
            round.reads.retain(&mut keep);
        }
        self.confirmed.retain(|_, reads| {
            reads.retain(&mut keep);
            !reads.is_empty()
        });
        self.count -= ended.len();
        ended
    }

    /// Records the confirmed index of the round with this context.
    pub(super) fn confirm(&mut self, context: &[u8], index: u64) {
        if let Some(round) = self.round.take_if(|round| round.context == context) {
            self.confirmed.entry(index).or_default().extend(round.reads);
        }
    }

    /// Removes and returns the reads whose confirmed index is at most `applied`.
    pub(super) fn release(&mut self, applied: u64) -> Vec<Ticket> {
        let mut ready = Vec::new();
        while let Some(first) = self.confirmed.first_entry().filter(|one| *one.key() <= applied) {
            ready.extend(first.remove().into_iter().map(|read| read.ticket));
        }
        self.count -= ready.len();
        ready
    }

    pub(super) fn check_invariants(&self) {
        let asked = self.round.as_ref().map_or(0, |round| round.reads.len());
        let confirmed: usize = self.confirmed.values().map(Vec::len).sum();
        assert_eq!(self.count, self.waiting.len() + asked + confirmed);
        assert!(self.count <= self.count_max);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_share_rounds_and_wait_for_the_state() {
        let far = Instant(1_000_000_000);
        let mut reads = Reads::new(MemberId(1), 1, 3);
        assert!(reads.insert(Ticket(1), far));
        assert_eq!(reads.begin(Instant(0)), None, "nobody is in a hurry");
        reads.mark_urgent();
        let first = reads.begin(Instant(0)).unwrap();
        assert!(reads.insert(Ticket(2), far));
        reads.mark_urgent();
        // A read that came later must not use an index that was confirmed earlier.
        assert_eq!(reads.begin(Instant(0)), None);
        reads.confirm(&first, 10);
        assert_eq!(reads.release(9), vec![]);
        assert_eq!(reads.release(10), vec![Ticket(1)]);
        let second = reads.begin(Instant(0)).unwrap();
        assert!(reads.insert(Ticket(3), Instant(5)));
        assert_eq!(reads.expire(Instant(RETRY.as_micros())), vec![Ticket(3)]);
        let third = reads.begin(Instant(RETRY.as_micros())).unwrap();
        reads.confirm(&second, 11);
        assert_eq!(reads.release(99), vec![], "a round that was given up confirms nothing");
        reads.confirm(&third, 12);
        assert_eq!(reads.release(12), vec![Ticket(2)]);
        reads.check_invariants();
    }
}
