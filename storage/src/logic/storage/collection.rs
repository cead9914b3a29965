//! Reads the pages of a live set, from the disk or from other nodes.

use proto::ids::BlockId;
use proto::time::Instant;

use super::Storage;
use crate::logic::collection::{RETRY_DELAY, Step};
use crate::logic::effects::UnusedBlocks;
use crate::logic::pending_effects::Pending;
use crate::logic::{Effect, Ticket};

impl Storage {
    /// Suspends garbage collection for a few rounds. Call this if recovery skipped damaged records,
    /// which may have held stamps.
    pub fn distrust_stamps(&mut self) {
        self.collection.distrusts_stamps = true;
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
            self.works.end(ticket);
            return self.collection.on_page(ticket, &mut self.works, effects);
        }
        let sources = self.membership.others_with(block);
        let failed = self.begin_fetch(now, ticket, block, sources, effects);
        self.fetched(now, failed, effects);
    }

    /// Schedules a retry for a page that no node could provide.
    pub(in crate::logic) fn page_failed(&mut self, now: Instant, ticket: Ticket) {
        self.works.end(ticket);
        if self.collection.step == Step::Reading(ticket) {
            self.collection.step = Step::Waiting(now + RETRY_DELAY);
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
