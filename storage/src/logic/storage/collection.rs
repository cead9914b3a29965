//! Reads the pages of a live set, from the disk, from memory or from other nodes.

use node::logic::refusal::Refusal;
use proto::digest::verify;
use proto::ids::BlockId;
use proto::limits::BLOCK_BYTES;
use proto::live_set;
use proto::messages::file::{BlockContent, BlockPut, BlockStored};
use proto::record::{Message, encode};
use proto::status::{BlockKind, ErrorCode};
use proto::time::Instant;

use super::Storage;
use crate::logic::collection::{RETRY_DELAY, Step};
use crate::logic::effects::UnusedBlocks;
use crate::logic::pending_effects::Pending;
use crate::logic::requester::{Requester, envelope};
use crate::logic::{Effect, Ticket};

impl Storage {
    /// Suspends garbage collection for a few rounds. Call this if recovery skipped damaged records,
    /// which may have held stamps.
    pub fn distrust_stamps(&mut self) {
        self.collection.distrusts_stamps = true;
    }

    /// Handles the put of a page that found no room on the disks.
    pub(in crate::logic) fn hold_page(
        &mut self,
        requester: Requester,
        put: &BlockPut,
        content: &[u8],
        effects: &mut Vec<Effect>,
    ) {
        // This is rare, so the loop may spend a millisecond on the digest.
        let page = put.block_uuid.into();
        let is_page = content.len() <= BLOCK_BYTES
            && content.starts_with(&live_set::MAGIC)
            && verify(BlockKind::Content, page, content).is_ok();
        if !is_page || !self.collection.hold_page(page, put.stamp, content) {
            let refusal = Refusal::new(ErrorCode::TooLarge, BlockPut::TYPE, "the page is not kept");
            return self.refuse(requester, refusal, effects);
        }
        let envelope = envelope(requester);
        let block_uuid = put.block_uuid;
        let stored = BlockStored { envelope, block_uuid, ..BlockStored::default() };
        self.send(requester, encode(&stored, &[]), effects);
    }

    /// Returns the reply to another storage node that asks for a page in memory.
    pub(in crate::logic) fn held_page(
        &self,
        requester: Requester,
        page: BlockId,
    ) -> Option<Vec<u8>> {
        if !requester.is_storage {
            return None;
        }
        let content = self.collection.held_page(page)?;
        let reply = BlockContent {
            envelope: envelope(requester),
            block_uuid: page.to_wire(),
            kind: BlockKind::Content.to_wire(),
            block_length: content.len() as u64,
            ..BlockContent::default()
        };
        Some(encode(&reply, &[content]))
    }

    /// Handles the result of reading or verifying a live set page. On failure, fetches the page
    /// from other nodes.
    pub(in crate::logic) fn page_read(
        &mut self,
        now: Instant,
        ticket: Ticket,
        block: BlockId,
        is_there: bool,
        effects: &mut Vec<Effect>,
    ) {
        if is_there {
            self.membership.unreadable_round = 0;
            self.works.end(ticket);
            return self.collection.on_page(ticket, &mut self.works, effects);
        }
        let sources = self.membership.others_with(block);
        let failed = self.begin_fetch(now, ticket, block, sources, effects);
        self.fetched(now, failed, effects);
    }

    /// Schedules a retry for a page that no node could provide. The leader then begins a new round.
    pub(in crate::logic) fn page_failed(&mut self, now: Instant, ticket: Ticket) {
        self.works.end(ticket);
        if self.collection.step == Step::Reading(ticket) {
            self.collection.step = Step::Waiting(now + RETRY_DELAY);
            self.membership.unreadable_round = self.collection.round();
        }
    }

    /// Handles the result of searching a page.
    pub(in crate::logic) fn unused_found(
        &mut self,
        now: Instant,
        ticket: Ticket,
        found: Option<UnusedBlocks>,
        effects: &mut Vec<Effect>,
    ) {
        let Some(Pending::FindUnused { page }) = self.works.end(ticket) else {
            panic!("the edge searched what nobody asked for");
        };
        self.collection.unused_found(now, page, ticket, found, &mut self.works, effects);
    }

    /// Takes the alert for operators that is raised when the node withholds a mass deletion.
    pub fn take_alert(&mut self) -> Option<String> {
        self.collection.brake.take_alert()
    }
}
