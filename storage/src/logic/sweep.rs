//! Sweeping: deletes the blocks that nobody refers to, round by round.
//!
//! The masters tell the round, with which this node stamps what it takes on or says it has, and the
//! pages of the round's mark when there is one. The node compares its blocks with the mark, page by
//! page, and collects those that are not marked and were last stamped two rounds ago or earlier. It
//! deletes them as far as the [`Brake`] allows. The disk looks at each stamp once more, in order with
//! puts, so a block that is stored or found present meanwhile stays. See `docs/decisions/sweeps.md`.

mod brake;

use std::collections::BTreeSet;

use proto::ids::BlockId;
use proto::time::{Duration, Instant};

use self::brake::Brake;
use super::{Effect, Form, Pending, Storage, Ticket, Works};
use crate::disk::PutError;

/// Blocks that are looked for, and deleted, at once.
const BLOCKS: usize = 4096;

/// Rounds for which a block is kept after it was stamped, whether it is marked or not.
const KEPT_ROUNDS: u64 = 2;

/// Pause before a page is read again that no node gave, or blocks are deleted again that the disk kept.
const REST: Duration = Duration::from_secs(5);

/// What a sweep is doing. `page` is the ticket under which the page waits at the edge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Nothing before this time.
    Rests(Instant),
    /// The page is read, here or elsewhere.
    Reads(Ticket),
    /// Blocks are looked for that are not marked.
    Sifts { page: Ticket, ticket: Ticket },
    /// The last of the blocks in `garbage` are deleted.
    Deletes(Ticket),
}

/// What the search in a page found.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sifted {
    /// Blocks that are not marked and have been stamped before the given round.
    pub blocks: Vec<BlockId>,
    /// All blocks of this node.
    pub held_count: u64,
    /// Where the search goes on; `None` where the page is done.
    pub after: Option<BlockId>,
}

/// The state of sweeping.
#[derive(Debug)]
pub(super) struct Sweep {
    /// The newest round that was told; 0 before the first time.
    round: u64,
    /// Pages of its mark.
    mark: Vec<BlockId>,
    /// Pages that are done.
    done: usize,
    /// Blocks that those pages do not mark.
    unmarked: BTreeSet<BlockId>,
    /// Blocks that are left to delete, once all pages are done.
    garbage: Vec<BlockId>,
    brake: Brake,
    step: Step,
    /// The last round that is done.
    swept_round: u64,
    swept_count: u64,
    /// Stamps may have been lost with damaged records: nothing is deleted for as many rounds as those
    /// blocks would have been kept.
    distrusts_stamps: bool,
    first_trusted: u64,
}

impl Default for Sweep {
    fn default() -> Sweep {
        Sweep {
            round: 0,
            mark: Vec::new(),
            done: 0,
            unmarked: BTreeSet::new(),
            garbage: Vec::new(),
            brake: Brake::default(),
            step: Step::Rests(Instant(0)),
            swept_round: 0,
            swept_count: 0,
            distrusts_stamps: false,
            first_trusted: 0,
        }
    }
}

impl Sweep {
    /// The round that blocks are stamped with.
    pub(super) fn round(&self) -> u64 {
        self.round
    }

    /// The last round that is done, and the blocks that were deleted since the start.
    pub(super) fn progress(&self) -> (u64, u64) {
        (self.swept_round, self.swept_count)
    }

    /// Whether a block with this stamp, offered by a node that has not done as many rounds as this one,
    /// may be one that was deleted here: it is taken when the other node has looked, too.
    pub(super) fn is_doubtful(&self, stamp: u64, swept_round: u64) -> bool {
        swept_round < self.swept_round && stamp + KEPT_ROUNDS <= self.swept_round
    }

    /// The masters told the round and the pages of its mark.
    pub(super) fn told(&mut self, round: u64, mark: &[BlockId]) {
        if round > self.round {
            if std::mem::take(&mut self.distrusts_stamps) {
                self.first_trusted = round + KEPT_ROUNDS;
            }
            self.abandon();
            self.round = round;
            self.mark.clear();
        }
        if round == self.round && self.mark.is_empty() && self.swept_round < round {
            self.mark.extend_from_slice(mark);
        }
    }

    /// The round is over before this node has done it.
    fn abandon(&mut self) {
        // A page that is being read or sifted is discarded when it comes.
        self.step = Step::Rests(Instant(0));
        self.unmarked.clear();
        self.garbage = Vec::new();
        self.done = 0;
    }

    /// Begins what is due. Answers whether the round has ended.
    pub(super) fn tick(
        &mut self,
        now: Instant,
        works: &mut Works,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let Step::Rests(until) = self.step else { return false };
        if until > now || self.mark.is_empty() {
            return false;
        }
        if !self.garbage.is_empty() {
            let ticket = works.begin(Pending::Sweep);
            self.step = Step::Deletes(ticket);
            let blocks = self.garbage[self.garbage.len().saturating_sub(BLOCKS)..].to_vec();
            effects.push(Effect::Delete { ticket, blocks, below: self.below() });
            return false;
        }
        let is_trusted = self.round >= self.first_trusted;
        let Some(&page) = self.mark.get(self.done).filter(|_| is_trusted) else {
            self.swept_round = self.round;
            self.mark.clear();
            self.done = 0;
            return true;
        };
        let ticket = works.begin(Pending::MarkPage { block: page });
        self.step = Step::Reads(ticket);
        effects.push(Effect::Read { ticket, block: page, form: Form::Kept });
        false
    }

    /// A page is there: it is searched from its beginning.
    fn page_came(&mut self, page: Ticket, works: &mut Works, effects: &mut Vec<Effect>) {
        if self.step == Step::Reads(page) {
            self.sift(page, None, works, effects);
        } else {
            effects.push(Effect::Discard { ticket: page });
        }
    }

    fn sift(
        &mut self,
        page: Ticket,
        after: Option<BlockId>,
        works: &mut Works,
        effects: &mut Vec<Effect>,
    ) {
        let ticket = works.begin(Pending::Sift { page });
        self.step = Step::Sifts { page, ticket };
        effects.push(Effect::Sift { ticket, page, after, below: self.below(), limit: BLOCKS });
    }

    /// What is stamped with this round or a later one is kept.
    fn below(&self) -> u64 {
        (self.round + 1).saturating_sub(KEPT_ROUNDS)
    }

    /// Blocks were found that nobody refers to.
    fn sifted(
        &mut self,
        now: Instant,
        (page, ticket): (Ticket, Ticket),
        found: Option<Sifted>,
        works: &mut Works,
        effects: &mut Vec<Effect>,
    ) {
        if self.step != (Step::Sifts { page, ticket }) {
            return effects.push(Effect::Discard { ticket: page });
        }
        let Some(Sifted { blocks, held_count, after }) = found else {
            tracing::error!(round = self.round, "a mark is none that this version reads");
            self.step = Step::Rests(now + REST);
            return effects.push(Effect::Discard { ticket: page });
        };
        self.unmarked.extend(blocks);
        if after.is_some() {
            return self.sift(page, after, works, effects);
        }
        self.done += 1;
        if self.done == self.mark.len() {
            let unmarked = std::mem::take(&mut self.unmarked);
            self.garbage = self.brake.allow(self.round, unmarked, held_count);
        }
        self.step = Step::Rests(now);
        effects.push(Effect::Discard { ticket: page });
    }

    /// They are deleted, or the disk could not do it.
    pub(super) fn deleted(&mut self, now: Instant, ticket: Ticket, result: Result<u64, PutError>) {
        self.swept_count += result.unwrap_or(0);
        if self.step != Step::Deletes(ticket) {
            return;
        }
        if result.is_ok() {
            self.garbage.truncate(self.garbage.len().saturating_sub(BLOCKS));
        }
        self.step = Step::Rests(if result.is_ok() { now } else { now + REST });
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        match self.step {
            Step::Rests(until) => (!self.mark.is_empty()).then_some(until),
            _ => None,
        }
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.done <= self.mark.len(), "more pages done than there are");
        assert!(self.swept_round <= self.round, "a round done that was not told");
    }
}

impl Storage {
    /// Damaged records were passed over at the start, and stamps may have been among them.
    pub fn distrust_stamps(&mut self) {
        self.sweep.distrusts_stamps = true;
    }

    /// A page of the mark was read here, or came from elsewhere and was verified, or neither.
    pub(super) fn page_read(
        &mut self,
        now: Instant,
        (ticket, block): (Ticket, BlockId),
        is_there: bool,
        effects: &mut Vec<Effect>,
    ) {
        if is_there {
            self.works.end(ticket);
            return self.sweep.page_came(ticket, &mut self.works, effects);
        }
        let sources = self.membership.others_with(block);
        let version = self.membership.version();
        let failed =
            self.fetches.begin(now, ticket, block, sources, (&mut self.peers, version), effects);
        self.fetched(now, failed, effects);
    }

    /// No node gave a page: it is tried again later.
    pub(super) fn page_failed(&mut self, now: Instant, ticket: Ticket) {
        self.works.end(ticket);
        if self.sweep.step == Step::Reads(ticket) {
            self.sweep.step = Step::Rests(now + REST);
        }
    }

    /// A page was searched.
    pub(super) fn sifted(
        &mut self,
        now: Instant,
        ticket: Ticket,
        found: Option<Sifted>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Pending::Sift { page }) = self.works.end(ticket) else {
            panic!("the edge searched what nobody asked for");
        };
        self.sweep.sifted(now, (page, ticket), found, &mut self.works, effects);
    }

    /// A sentence for operators, once, after this node has kept blocks that a mark would delete.
    pub fn take_alert(&mut self) -> Option<String> {
        self.sweep.brake.take_alert()
    }
}
