//! Moves register shards to the newest ring version.
//!
//! A move seals a majority of the old replicas, copies the values with the highest tags to a
//! majority of the new replicas, and asks the masters to activate the new version. It proceeds page
//! by page, so the size of a shard does not matter.
//!
//! Every new replica attempts the move, with staggered starts, so the first usually does all the
//! work. Concurrent moves are harmless, and so is a crash at any step.
//!
//! See `replica.rs` for the replicas' side, and `mod.rs` for how requests reach them.

use std::collections::{BTreeMap, BTreeSet};

use fastrand::Rng;
use node::logic::backoff::Backoff;
use node::logic::refusal::Refusal;
use proto::ids::{NodeId, RequestId, RingVersion};
use proto::messages::node::RegisterMove;
use proto::register::{Part, majority};
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::copies::Page;
use super::shards::Shards;
use crate::logic::register_changes::Register;

/// The maximum number of concurrent moves on one node. Each holds a few pages in memory.
pub(super) const MOVES_AT_ONCE: usize = 16;

/// The delay between the starts of successive replicas. It is longer than a trouble-free move of
/// all shards (an estimate).
const STAGGER: Duration = Duration::from_millis(2_000);

/// The time after which a request to a replica or the leader is repeated.
const AGAIN: Duration = Duration::from_millis(1_000);

/// The time without progress after which a move yields its slot to another.
const TIMEOUT: Duration = Duration::from_millis(4_000);

/// The minimum delay before repeating a refused request.
const SOON: Duration = Duration::from_millis(20);

/// The backoff for retrying the move of a shard.
const RETRY: Backoff =
    Backoff { first: Duration::from_millis(200), longest: Duration::from_millis(5_000) };

/// A request to a replica, which may be this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ReplicaRequest {
    pub(super) node: NodeId,
    pub(super) request_id: RequestId,
    pub(super) part: Part,
    pub(super) what: ReplicaCommand,
}

/// The content of a request to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ReplicaCommand {
    /// Seals the shard and returns a page.
    Seal { version: RingVersion, first_address: u64 },
    /// Stores copies of registers.
    Copy { version: RingVersion, registers: Vec<Register> },
}

/// A shard that is waiting to be moved.
#[derive(Clone, Copy, Debug)]
struct Due {
    at: Instant,
    failures: u32,
}

/// A move in progress.
#[derive(Debug)]
struct Move {
    from: RingVersion,
    to: RingVersion,
    failures: u32,
    /// The first address of the current page.
    first_address: u64,
    step: Step,
    /// The time at which unanswered requests are repeated.
    again: Instant,
    give_up: Instant,
}

#[derive(Debug)]
enum Step {
    /// Collecting pages from the old replicas that have sealed the shard.
    Seal { pages: BTreeMap<NodeId, Page> },
    /// Copying the page's newest values. `done` lists the replicas that have stored them, and
    /// `next` is the first address of the next page.
    Copy { registers: Vec<Register>, done: BTreeSet<NodeId>, next: Option<u64> },
}

/// A shard that is copied and awaits activation.
#[derive(Clone, Copy, Debug)]
struct Finished {
    from: RingVersion,
    to: RingVersion,
    is_reported: bool,
}

/// The shard moves of this node.
#[derive(Debug)]
pub(super) struct Mover {
    waiting: BTreeMap<Part, Due>,
    moves: BTreeMap<Part, Move>,
    finished: BTreeMap<Part, Finished>,
    /// True while an activation request to the leader is pending.
    is_activating: bool,
    tell_again: Instant,
    asked: BTreeMap<RequestId, (Part, NodeId)>,
    next_request: u64,
    asks: Vec<ReplicaRequest>,
    rng: Rng,
}

impl Mover {
    pub(super) fn new(rng: Rng) -> Mover {
        Mover {
            waiting: BTreeMap::new(),
            moves: BTreeMap::new(),
            finished: BTreeMap::new(),
            is_activating: false,
            tell_again: Instant(0),
            asked: BTreeMap::new(),
            next_request: 0,
            asks: Vec::new(),
            rng,
        }
    }

    /// Returns the number of shards that this node has yet to finish moving.
    pub(super) fn count(&self) -> usize {
        self.waiting.len() + self.moves.len() + self.finished.len()
    }

    /// Schedules and cancels moves after a ring update.
    pub(super) fn learn(&mut self, now: Instant, parts: &Shards) {
        let newest = parts.newest();
        self.finished.retain(|&part, finished| parts.active(part) == Some(finished.from));
        for part in parts.all() {
            let Some(active) = parts.active(part) else { return };
            let rank = if active < newest { parts.rank(newest, part) } else { None };
            let moving = self.moves.get(&part).map(|it| it.from == active && it.to == newest);
            if moving == Some(false) || rank.is_none() {
                self.drop_move(part);
            }
            let Some(rank) = rank else {
                self.waiting.remove(&part);
                continue;
            };
            if moving == Some(true) || self.finished.contains_key(&part) {
                continue;
            }
            // A replica that had already started continues with the new version at once.
            let stagger =
                if moving.is_some() { Duration::ZERO } else { STAGGER.times(rank as u64) };
            let due = Due { at: now + stagger, failures: 0 };
            self.waiting.entry(part).or_insert(due);
        }
    }

    /// Begins the moves anew that may wait for a replica that is given up now.
    pub(super) fn restart(&mut self, now: Instant, parts: &Shards) {
        self.moves.clear();
        self.asked.clear();
        self.waiting.clear();
        self.learn(now, parts);
    }

    /// Starts the moves that are due, and repeats unanswered requests.
    pub(super) fn tick(&mut self, now: Instant, parts: &Shards) {
        let late = self.moves.iter().filter(|(_, it)| it.give_up <= now);
        let late: Vec<Part> = late.map(|(&part, _)| part).collect();
        late.into_iter().for_each(|part| self.postpone(now, part));
        let unresponsive = self.moves.iter().filter(|(_, it)| it.again <= now);
        let unresponsive: Vec<Part> = unresponsive.map(|(&part, _)| part).collect();
        unresponsive.into_iter().for_each(|part| self.ask(now, part, parts));
        while self.moves.len() < MOVES_AT_ONCE {
            // Take the most overdue shard first, so that stuck shards cannot starve the others.
            let due = self.waiting.iter().min_by_key(|(_, due)| due.at);
            let due = due.filter(|(_, due)| due.at <= now);
            let Some((part, due)) = due.map(|(&part, &due)| (part, due)) else { break };
            self.waiting.remove(&part);
            self.begin(now, part, due.failures, parts);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let moves = self.moves.values().map(|it| it.again.min(it.give_up));
        let has_space = self.moves.len() < MOVES_AT_ONCE;
        let waiting = if has_space { self.waiting.values().map(|due| due.at).min() } else { None };
        let tell = (!self.finished.is_empty()).then_some(self.tell_again);
        moves.chain(waiting).chain(tell).min()
    }

    /// Takes the requests to send.
    pub(super) fn take_asks(&mut self) -> Vec<ReplicaRequest> {
        std::mem::take(&mut self.asks)
    }

    /// Returns the moves that the leader should activate now, if any. Moves accumulate while a
    /// request is pending, so hundreds of shards need only a few requests.
    pub(super) fn take_finished(&mut self, now: Instant) -> Vec<RegisterMove> {
        let is_new = self.finished.values().any(|finished| !finished.is_reported);
        if self.finished.is_empty() || !(self.tell_again <= now || (is_new && !self.is_activating))
        {
            return Vec::new();
        }
        self.is_activating = true;
        self.tell_again = now + AGAIN;
        let mut reported = Vec::with_capacity(self.finished.len());
        for (part, finished) in &mut self.finished {
            finished.is_reported = true;
            let from_version = finished.from.0;
            let to_version = finished.to.0;
            reported.push(RegisterMove { part: part.0, from_version, to_version });
        }
        reported
    }

    /// Notes the leader's reply. The result shows in the next ring.
    pub(super) fn reported(&mut self) {
        self.is_activating = false;
    }

    fn begin(&mut self, now: Instant, part: Part, failures: u32, parts: &Shards) {
        let to = parts.newest();
        let Some(from) = parts.active(part).filter(|&from| from < to) else { return };
        let step = Step::Seal { pages: BTreeMap::new() };
        let give_up = now + TIMEOUT;
        let it = Move { from, to, failures, first_address: 0, step, again: now, give_up };
        self.moves.insert(part, it);
        if parts.knows(from) && parts.survivors(from, part).next().is_none() {
            // No value is left to copy.
            self.finish(part);
        } else {
            self.ask(now, part, parts);
        }
    }

    /// Sends the current step's request to all replicas that have not replied.
    pub(super) fn was_sent_to(&self, request_id: RequestId, node: NodeId) -> bool {
        self.asked.get(&request_id).is_some_and(|&(_, asked)| asked == node)
    }

    fn ask(&mut self, now: Instant, part: Part, parts: &Shards) {
        let Some(it) = self.moves.get_mut(&part) else { return };
        it.again = now + AGAIN;
        let (version, what) = match &it.step {
            Step::Seal { .. } => (
                it.from,
                ReplicaCommand::Seal { version: it.from, first_address: it.first_address },
            ),
            Step::Copy { registers, .. } => {
                (it.to, ReplicaCommand::Copy { version: it.to, registers: registers.clone() })
            }
        };
        for &node in parts.replicas(version, part) {
            let has_answered = match &it.step {
                Step::Seal { pages } => pages.contains_key(&node),
                Step::Copy { done, .. } => done.contains(&node),
            };
            if !has_answered {
                self.next_request += 1;
                let request_id = RequestId(self.next_request);
                self.asked.insert(request_id, (part, node));
                self.asks.push(ReplicaRequest { node, request_id, part, what: what.clone() });
            }
        }
    }

    /// Handles a page from a replica that has sealed the shard.
    pub(super) fn sealed(
        &mut self,
        now: Instant,
        request_id: RequestId,
        page: Page,
        parts: &Shards,
    ) {
        let Some((part, node)) = self.asked.remove(&request_id) else { return };
        let Some(it) = self.moves.get_mut(&part) else { return };
        let Step::Seal { pages } = &mut it.step else { return };
        if page.registers.first().is_some_and(|first| first.address < it.first_address)
            || (page.has_more && page.registers.is_empty())
        {
            tracing::warn!(%node, part = part.0, "a page of registers makes no sense");
            return;
        }
        pages.insert(node, page);
        // The sealed replicas must share a node with every majority. Of two, one is enough.
        let count = parts.replicas(it.from, part).len();
        // If too many are given up, the survivors must do. The masters report the possible loss.
        let awaits_more = parts.survivors(it.from, part).any(|node| !pages.contains_key(&node));
        if pages.len() + majority(count) <= count && awaits_more {
            return;
        }
        let (registers, next) = merge(std::mem::take(pages));
        it.step = Step::Copy { registers, done: BTreeSet::new(), next };
        self.advance(now, part, parts);
    }

    /// Handles a replica's confirmation that the copies are durable.
    pub(super) fn copied(&mut self, now: Instant, request_id: RequestId, parts: &Shards) {
        let Some((part, node)) = self.asked.remove(&request_id) else { return };
        let Some(it) = self.moves.get_mut(&part) else { return };
        let Step::Copy { registers, done, .. } = &mut it.step else { return };
        done.insert(node);
        if done.len() >= majority(parts.replicas(it.to, part).len()) {
            registers.clear();
            self.advance(now, part, parts);
        }
    }

    /// Advances a move to its next step. Skips the copy step for an empty page.
    fn advance(&mut self, now: Instant, part: Part, parts: &Shards) {
        self.asked.retain(|_, (of, _)| *of != part);
        let Some(it) = self.moves.get_mut(&part) else { return };
        it.give_up = now + TIMEOUT;
        if let Step::Copy { registers, next, .. } = &it.step
            && registers.is_empty()
        {
            match *next {
                Some(next) => {
                    it.first_address = next;
                    it.step = Step::Seal { pages: BTreeMap::new() };
                }
                None => return self.finish(part),
            }
        }
        self.ask(now, part, parts);
    }

    fn finish(&mut self, part: Part) {
        self.asked.retain(|_, (of, _)| *of != part);
        if let Some(it) = self.moves.remove(&part) {
            let finished = Finished { from: it.from, to: it.to, is_reported: false };
            self.finished.insert(part, finished);
        }
    }

    /// Handles a replica's refusal. Returns true if the ring should be fetched.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        request_id: RequestId,
        refusal: &Refusal,
    ) -> bool {
        let Some((part, node)) = self.asked.remove(&request_id) else { return false };
        if refusal.code == ErrorCode::StaleRing {
            self.postpone(now, part);
            return true;
        }
        if !refusal.code.is_retryable() {
            tracing::warn!(%node, code = %refusal.code, text = refusal.text, "no move of registers");
        }
        // A refusal without a retry delay will not clear up soon.
        if refusal.retry_after > Duration::ZERO
            && let Some(it) = self.moves.get_mut(&part)
        {
            it.again = it.again.min(now + refusal.retry_after.max(SOON));
        }
        false
    }

    fn postpone(&mut self, now: Instant, part: Part) {
        if let Some(it) = self.drop_move(part) {
            let failures = it.failures.saturating_add(1);
            let at = now + RETRY.wait(failures, &mut self.rng).max(SOON);
            self.waiting.insert(part, Due { at, failures });
        }
    }

    fn drop_move(&mut self, part: Part) -> Option<Move> {
        let it = self.moves.remove(&part)?;
        self.asked.retain(|_, (of, _)| *of != part);
        Some(it)
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.moves.len() <= MOVES_AT_ONCE, "more moves than the bound");
        for part in self.moves.keys() {
            assert!(!self.waiting.contains_key(part), "{part:?} waits and is moved");
        }
        for (part, _) in self.asked.values() {
            assert!(self.moves.contains_key(part), "a question without its move");
        }
    }
}

/// Merges pages by highest tag, up to the last address that all of them cover. Also returns the
/// first address of the next page.
fn merge(pages: BTreeMap<NodeId, Page>) -> (Vec<Register>, Option<u64>) {
    let ends = pages.values().filter(|page| page.has_more);
    let ends = ends.filter_map(|page| page.registers.last());
    let end = ends.map(|register| register.address).min().unwrap_or(u64::MAX);
    let mut highest: BTreeMap<u64, Register> = BTreeMap::new();
    let all = pages.into_values().flat_map(|page| page.registers);
    for register in all.filter(|register| register.address <= end) {
        let there = highest.get(&register.address);
        if there.is_none_or(|there| there.tag < register.tag) {
            highest.insert(register.address, register);
        }
    }
    (highest.into_values().collect(), end.checked_add(1))
}
