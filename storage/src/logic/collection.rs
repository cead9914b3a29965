//! Garbage collection on a storage node: deletes unreferenced blocks in numbered rounds.
//!
//! The masters announce the current round and, once it exists, the pages of its live set. The node
//! stamps every block that it stores or reports as present with the round. It compares its blocks
//! with the live set page by page, and collects the unlisted ones whose stamp is at least two
//! rounds old. It then deletes as many as the [`Brake`] allows.
//!
//! The disk checks each stamp again, in order with puts, so a block survives if it was stored or
//! queried in the meantime. See `docs/internals/decisions/storage/garbage-collection.md`.

mod brake;

use std::collections::{BTreeMap, BTreeSet};

use proto::ids::BlockId;
use proto::status::BlockKind;
use proto::time::{Duration, Instant};

use self::brake::Brake;
use super::effects::UnusedBlocks;
use super::pending_effects::{Pending, PendingEffects};
use super::writes::PutError;
use super::{Effect, Form, Ticket};

/// The maximum number of blocks per search and per delete.
const BLOCKS: usize = 4096;

/// The number of rounds for which a stamp protects a block that is not in the live set.
const KEPT_ROUNDS: u64 = 2;

/// The delay before retrying a failed page read or delete.
pub(super) const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The most pages in memory. They take up to 512 MiB, and list twice as many blocks as a node holds.
const HELD_PAGES: usize = 128;

/// The current step of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Waiting until this time.
    Waiting(Instant),
    /// Reading a live set page, locally or from another node.
    Reading(Ticket),
    /// Searching for blocks that a page does not list. The edge keeps the page under the ticket
    /// `page`.
    Searching { page: Ticket, ticket: Ticket },
    /// Deleting the last blocks of `garbage`.
    Deleting(Ticket),
}

/// The state of garbage collection.
#[derive(Debug)]
pub(super) struct Collection {
    /// The newest round that the masters announced, or 0 before the first.
    round: u64,
    /// The pages of the round's live set.
    live_set: Vec<BlockId>,
    /// The pages that found no room on the disks, each with its round.
    held_pages: BTreeMap<BlockId, (u64, Vec<u8>)>,
    /// The number of finished pages.
    done: usize,
    /// The deletable blocks that the finished pages do not list.
    unmarked: BTreeSet<BlockId>,
    /// The blocks still to delete. Filled once all pages are finished.
    garbage: Vec<BlockId>,
    pub(super) brake: Brake,
    pub(super) step: Step,
    /// The last finished round.
    collected_round: u64,
    swept_count: u64,
    /// True if stamps may have been lost with damaged records. The node then deletes nothing for as
    /// many rounds as those stamps could have protected blocks.
    pub(super) distrusts_stamps: bool,
    first_trusted: u64,
}

impl Default for Collection {
    fn default() -> Collection {
        Collection {
            round: 0,
            live_set: Vec::new(),
            held_pages: BTreeMap::new(),
            done: 0,
            unmarked: BTreeSet::new(),
            garbage: Vec::new(),
            brake: Brake::default(),
            step: Step::Waiting(Instant(0)),
            collected_round: 0,
            swept_count: 0,
            distrusts_stamps: false,
            first_trusted: 0,
        }
    }
}

impl Collection {
    /// Returns the round with which blocks are stamped.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// Returns the last finished round, and the number of blocks deleted since startup.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.collected_round, self.swept_count)
    }

    /// Returns true if an offered block may be garbage that this node has deleted and the offering
    /// node has not yet. Such a block is accepted only after that node has finished the same round.
    /// Once the next round has begun, that node cannot catch up, and repairs must not wait for it.
    pub(super) fn may_be_garbage(&self, stamp: u64, collected_round: u64) -> bool {
        self.collected_round == self.round
            && collected_round < self.collected_round
            && stamp + KEPT_ROUNDS <= self.collected_round
    }

    /// Keeps a page in memory until its round ends. Returns false if there are too many.
    pub(super) fn hold_page(&mut self, page: BlockId, round: u64, content: &[u8]) -> bool {
        let has_room = self.held_pages.len() < HELD_PAGES;
        if has_room {
            // The worker may learn of a round before this node does.
            self.held_pages.insert(page, (round.min(self.round + 1), content.to_vec()));
        }
        has_room
    }

    /// Returns a page from memory.
    pub(super) fn held_page(&self, page: BlockId) -> Option<&[u8]> {
        self.held_pages.get(&page).map(|(_, content)| &content[..])
    }

    /// Updates the round and the pages of its live set from the masters.
    pub(super) fn reported(&mut self, round: u64, live_set: &[BlockId]) {
        if round > self.round {
            if std::mem::take(&mut self.distrusts_stamps) {
                self.first_trusted = round + KEPT_ROUNDS;
            }
            self.abandon();
            self.round = round;
            self.held_pages.retain(|_, (of, _)| *of >= round);
            self.live_set.clear();
        }
        if round == self.round && self.live_set.is_empty() && self.collected_round < round {
            self.live_set.extend_from_slice(live_set);
        }
    }

    /// Abandons a round that ended before this node finished it.
    fn abandon(&mut self) {
        // A page that is being read or searched is discarded when that completes.
        self.step = Step::Waiting(Instant(0));
        self.unmarked.clear();
        self.garbage = Vec::new();
        self.done = 0;
    }

    /// Starts the work that is due. Returns true if the round has ended.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        works: &mut PendingEffects,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Step::Waiting(until) = self.step else { return false };
        if until > now || self.live_set.is_empty() {
            return false;
        }
        if !self.garbage.is_empty() {
            let ticket = works.begin(Pending::Collection);
            self.step = Step::Deleting(ticket);
            let blocks = self.garbage[self.garbage.len().saturating_sub(BLOCKS)..].to_vec();
            effects.push(Effect::Delete { ticket, blocks, below: self.below() });
            return false;
        }
        let is_trusted = self.round >= self.first_trusted;
        let page = if is_trusted { self.live_set.get(self.done) } else { None };
        let Some(&page) = page else {
            self.collected_round = self.round;
            self.live_set.clear();
            self.done = 0;
            return true;
        };
        let ticket = works.begin(Pending::LiveSetPage { block: page });
        self.step = Step::Reading(ticket);
        effects.push(match self.held_page(page).map(<[u8]>::to_vec) {
            Some(content) => {
                Effect::Keep { ticket, block: page, kind: BlockKind::Content, content }
            }
            None => Effect::Read { ticket, block: page, form: Form::Kept },
        });
        false
    }

    /// Starts searching a page that has been read.
    pub(super) fn on_page(
        &mut self,
        page: Ticket,
        works: &mut PendingEffects,
        effects: &mut Vec<Effect>,
    ) {
        if self.step == Step::Reading(page) {
            self.find_unused(page, None, works, effects);
        } else {
            effects.push(Effect::Discard { ticket: page });
        }
    }

    fn find_unused(
        &mut self,
        page: Ticket,
        after: Option<BlockId>,
        works: &mut PendingEffects,
        effects: &mut Vec<Effect>,
    ) {
        let ticket = works.begin(Pending::FindUnused { page });
        self.step = Step::Searching { page, ticket };
        effects.push(Effect::FindUnused {
            ticket,
            page,
            after,
            below: self.below(),
            limit: BLOCKS,
        });
    }

    /// Returns the lowest stamp that protects a block.
    fn below(&self) -> u64 {
        (self.round + 1).saturating_sub(KEPT_ROUNDS)
    }

    /// Handles the result of searching a page.
    pub(super) fn unused_found(
        &mut self,
        now: Instant,
        page: Ticket,
        ticket: Ticket,
        found: Option<UnusedBlocks>,
        works: &mut PendingEffects,
        effects: &mut Vec<Effect>,
    ) {
        if self.step != (Step::Searching { page, ticket }) {
            return effects.push(Effect::Discard { ticket: page });
        }
        let Some(UnusedBlocks { blocks, held_count, after }) = found else {
            tracing::error!(round = self.round, "this version cannot read the live set");
            self.step = Step::Waiting(now + RETRY_DELAY);
            return effects.push(Effect::Discard { ticket: page });
        };
        self.unmarked.extend(blocks);
        if after.is_some() {
            return self.find_unused(page, after, works, effects);
        }
        self.done += 1;
        if self.done == self.live_set.len() {
            let unmarked = std::mem::take(&mut self.unmarked);
            self.garbage = self.brake.allow(self.round, unmarked, held_count);
        }
        self.step = Step::Waiting(now);
        effects.push(Effect::Discard { ticket: page });
    }

    /// Handles the result of a delete.
    pub(super) fn deleted(&mut self, now: Instant, ticket: Ticket, result: Result<u64, PutError>) {
        self.swept_count += result.unwrap_or(0);
        if self.step != Step::Deleting(ticket) {
            return;
        }
        if result.is_ok() {
            self.garbage.truncate(self.garbage.len().saturating_sub(BLOCKS));
        }
        self.step = Step::Waiting(if result.is_ok() { now } else { now + RETRY_DELAY });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        match self.step {
            Step::Waiting(until) => (!self.live_set.is_empty()).then_some(until),
            _ => None,
        }
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.done <= self.live_set.len(), "more pages done than there are");
        assert!(self.collected_round <= self.round, "a round done that was not told");
    }
}
