//! The storage node's state machine: passes each event to the part that handles it.

mod assembly;
mod collection;
mod offers;
mod repair;

use std::collections::BTreeMap;

use fastrand::Rng;
use node::logic::network::{Link, NetworkEvent, Peer, Sender};
use node::logic::peers::Peers;
use node::logic::refusal::Refusal;
use proto::ids::{BlockId, NodeId, RequestId, RingVersion};
use proto::messages::file::{
    BlockContent, BlockGet, BlockOffer, BlockOffered, BlockPut, BlockQuery, BlockStored,
    FileRequest, LackingQuery, StorageQuery,
};
use proto::messages::node::{
    NodeRegistered, RegisterActivated, RingReply, StorageProgress, StorageTold,
};
use proto::messages::register::{RegisterCopied, RegisterCopy, RegisterSeal, RegisterSealed};
use proto::messages::session::ErrorReply;
use proto::record::{Message, Record};
use proto::status::{ErrorCode, Role};
use proto::time::Instant;

use super::admission::{Admission, StorageLimits};
use super::assembly::Assembly;
use super::backlog::Backlog;
use super::collection::Collection;
use super::effects::{BlockInfo, DiskUsage, Effect, Event};
use super::fetches::{Fetches, Via};
use super::hot_blocks::HotBlocks;
use super::membership::{FolderState, Membership, Registration};
use super::offers::Expectations;
use super::pending_effects::{Pending, PendingEffects};
use super::reconcile::{Reconcile, ReconcileContext};
use super::registers::Registers;
use super::repair::BlockRepairs;
use super::requester::Requester;
use super::scrub::Scrub;
use super::ticket::Ticket;
use crate::disk::ReadError;
use proto::messages::file::BlockReceipt;

/// The state machine of a storage node.
#[derive(Debug)]
pub struct Storage {
    pub(super) membership: Membership,
    pub(super) puts: Admission,
    pub(super) reads: Admission,
    pub(super) files: Admission,
    pub(super) backlog: Backlog,
    pub(super) hot: HotBlocks,
    pub(super) works: PendingEffects,
    pub(super) assemblies: BTreeMap<u64, Assembly>,
    pub(super) next_assembly: u64,
    pub(super) fetches: Fetches,
    pub(super) reconcile: Reconcile,
    pub(super) expectations: Expectations,
    pub(super) scrub: Scrub,
    pub(super) collection: Collection,
    pub(super) repairs: BlockRepairs,
    pub(super) registers: Registers,
    pub(super) peers: Peers,
    /// The latest measurement of the disk, or `None` before the first.
    pub(super) space: Option<DiskUsage>,
    pub(super) get_count: u64,
    pub(super) get_bytes: u64,
    pub(super) rng: Rng,
}

impl Storage {
    /// Creates a node, which starts by registering with the masters.
    #[must_use]
    pub fn new(registration: Registration, limits: StorageLimits, mut rng: Rng) -> Storage {
        let mut reads = limits.reads;
        (reads.peer_bytes, reads.bytes) = (usize::MAX, usize::MAX);
        let node = registration.node;
        let store = registration.store;
        Storage {
            membership: Membership::new(registration, rng.fork()),
            puts: Admission::new(limits.puts),
            reads: Admission::new(reads),
            files: Admission::new(limits.files),
            works: PendingEffects::default(),
            assemblies: BTreeMap::new(),
            next_assembly: 0,
            fetches: Fetches::default(),
            reconcile: Reconcile::new(limits.upkeep),
            expectations: Expectations::default(),
            scrub: Scrub::new(limits.upkeep.scrub_period, &mut rng),
            collection: Collection::default(),
            repairs: BlockRepairs::default(),
            registers: Registers::new(node, store, rng.fork()),
            peers: Peers::default(),
            space: None,
            backlog: Backlog::default(),
            hot: HotBlocks::default(),
            get_count: 0,
            get_bytes: 0,
            rng,
        }
    }

    /// Handles one event and appends the resulting effects. Never blocks and never fails; a refusal
    /// is sent as a reply.
    pub fn handle(&mut self, now: Instant, event: Event<'_>, effects: &mut Vec<Effect>) {
        match event {
            Event::Network(event) => self.network(now, event, effects),
            Event::PutDone(done) => self.put_done(now, done, effects),
            Event::ReadDone { ticket, result } => self.read_done(now, ticket, result, effects),
            Event::Touched { ticket, present } => self.touched(now, ticket, &present, effects),
            Event::Counted { ticket, held } => self.counted(ticket, &held, effects),
            Event::Deleted { ticket, result } => match self.works.end(ticket) {
                Some(Pending::Collection) => self.collection.deleted(now, ticket, result),
                _ => {
                    self.with_reconcile(now, effects, |it, context| {
                        it.deleted(context, ticket, result);
                    });
                }
            },
            Event::Listed { ticket, held, total } => {
                self.works.end(ticket);
                self.with_reconcile(now, effects, |it, context| {
                    it.listed(context, ticket, &held, total);
                });
            }
            Event::ListedOnDisk { ticket, listing } => {
                self.works.end(ticket);
                self.scrub.listed(now, ticket, listing);
            }
            Event::Verified { ticket, result } => {
                self.works.end(ticket);
                let total = self.space.map_or(0, |space| space.counters.block_count);
                if let Some((held, error)) = self.scrub.verified(now, ticket, result, total) {
                    self.schedule_repair(now, held.block, Some(held), error);
                }
            }
            Event::UnusedFound { ticket, found } => self.unused_found(now, ticket, found, effects),
            Event::Measured { ticket, space } => self.measured(now, ticket, space, effects),
            Event::RegistersDone(done) => {
                self.with_registers(now, effects, |it, acts| it.done(now, done, acts));
            }
            Event::Tick => {}
        }
        self.tick(now, effects);
    }

    /// Does the work that is due. Runs after every event.
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        let version = self.membership.version();
        let failed = self.fetches.tick(now, &mut Via { peers: &mut self.peers, version }, effects);
        self.fetched(now, failed, effects);
        self.membership.tick(now, effects);
        let rounds = self.membership.rounds();
        let has_unresponsive =
            self.with_reconcile(now, effects, |it, context| it.tick(context, rounds.pass));
        if has_unresponsive == Some(true) {
            self.membership.refresh_ring_soon(now);
        }
        let has_ended = !self.is_scrub_waiting()
            && self.scrub.tick(now, rounds.scrub, &mut self.works, effects);
        self.collection.reported(rounds.collection, self.membership.live_set());
        let has_collected = self.collection.tick(now, &mut self.works, effects);
        if self.reconcile.take_report_request() || has_ended || has_collected {
            self.membership.report_soon(now);
        }
        self.repair(now, effects);
        self.with_registers(now, effects, |it, acts| it.tick(now, acts));
        if self.membership.is_report_due(now) {
            let progress = self.progress();
            self.membership.report(now, progress, effects);
            // Measure for the next report, because the disk threads may be slow.
            let ticket = self.works.begin(Pending::MeasureForReport);
            effects.push(Effect::Measure { ticket });
        }
    }

    /// Returns true while a scrub waits for its repairs. It would otherwise report too few of them.
    fn is_scrub_waiting(&self) -> bool {
        self.scrub.is_ending() && self.repairs.is_trying()
    }

    /// Calls `act` with the replica check and its context. Returns `None` if no ring is known yet.
    pub(super) fn with_reconcile<T>(
        &mut self,
        now: Instant,
        effects: &mut Vec<Effect>,
        act: impl FnOnce(&mut Reconcile, &mut ReconcileContext<'_>) -> T,
    ) -> Option<T> {
        let rings = self.membership.rings()?;
        let own = self.membership.node();
        let (collected_round, _) = self.collection.progress();
        let mut context = ReconcileContext {
            now,
            own,
            rings,
            collected_round,
            works: &mut self.works,
            peers: &mut self.peers,
            effects,
        };
        Some(act(&mut self.reconcile, &mut context))
    }

    /// Returns when to call [`Storage::handle`] with [`Event::Tick`] if no other event arrives.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let deadlines = [
            self.fetches.next_deadline(),
            self.membership.next_deadline(),
            self.reconcile.next_deadline(),
            if self.is_scrub_waiting() { None } else { self.scrub.next_deadline() },
            self.collection.next_deadline(),
            self.registers.next_deadline(),
            if self.membership.rings().is_some() { self.repairs.next_deadline() } else { None },
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        self.puts.check_invariants();
        self.reads.check_invariants();
        self.files.check_invariants();
        self.reconcile.check_invariants();
        self.expectations.check_invariants();
        self.repairs.check_invariants();
        self.collection.check_invariants();
        self.registers.check_invariants();
        assert_eq!(self.works.put_count(), self.puts.count(), "puts that are admitted and pending");
        assert_eq!(self.works.read_count(), self.reads.count(), "reads");
        assert_eq!(self.assemblies.len(), self.files.count(), "files");
    }

    /// Returns the number of reads served since startup, and their total bytes.
    #[must_use]
    pub fn answered(&self) -> (u64, u64) {
        (self.get_count, self.get_bytes)
    }

    /// Returns this node's ring version, or 0 if it knows no ring yet.
    #[must_use]
    pub fn ring_version(&self) -> RingVersion {
        self.membership.version()
    }

    /// Returns the progress of background work, as reported to the leader.
    #[must_use]
    pub fn progress(&self) -> StorageProgress {
        let pass = self.reconcile.progress();
        let scrub = self.scrub.progress();
        let (collected_round, swept_count) = self.collection.progress();
        let space = self.space.unwrap_or_default();
        StorageProgress {
            ring_version: self.membership.version().0,
            passed_version: pass.passed_version,
            pass_round: pass.pass_round,
            scrub_round: scrub.round,
            block_count: space.counters.block_count,
            block_bytes: space.counters.block_bytes,
            pass_done: pass.pass_done,
            pass_total: pass.pass_total,
            lacking_count: pass.lacking_count,
            foreign_count: pass.foreign_count,
            moved_count: pass.moved_count,
            moved_bytes: pass.moved_bytes,
            scrub_done: scrub.done,
            scrub_total: scrub.total,
            // The measurement is up to a second old.
            damaged_count: self.repairs.found_count.max(space.counters.damaged_count),
            mended_count: self.repairs.repaired_count,
            total_bytes: space.total_bytes,
            free_bytes: space.free_bytes,
            swept_round: collected_round,
            swept_count,
        }
    }

    pub(super) fn measured_for_report(&mut self, now: Instant, space: DiskUsage) {
        if self.space.replace(space).is_none() {
            self.repairs.found_count = self.repairs.found_count.max(space.counters.damaged_count);
            self.membership.report_soon(now);
        }
    }

    /// Returns the number of damaged blocks that this node is trying to repair.
    #[must_use]
    pub fn unrepaired_count(&self) -> usize {
        self.repairs.damaged.len()
    }

    /// Sets the state of the data folder, which the next requests to the masters carry.
    pub fn set_folder(&mut self, folder: FolderState) {
        self.membership.folder = folder;
    }

    /// Returns the leader's reason why this node gets no blocks, if it has one.
    #[must_use]
    pub fn hindrance(&self) -> Option<String> {
        Some(self.membership.hindrance.clone()).filter(|text| !text.is_empty())
    }

    /// Returns the known addresses of the masters.
    #[must_use]
    pub fn masters(&self) -> &[String] {
        self.membership.masters()
    }

    /// Describes what this node is doing and why it may be refusing requests.
    #[must_use]
    pub fn explain(&self) -> String {
        let registers = self.registers.explain().map(|text| format!("; {text}"));
        let registers = registers.unwrap_or_default();
        format!(
            "{}; {} blocks wait for their owners; {} puts, {} reads and {} whole files are going on\
             {registers}",
            self.membership.explain(),
            self.reconcile.open_count(),
            self.puts.count(),
            self.reads.count(),
            self.files.count()
        )
    }

    pub(super) fn network(
        &mut self,
        now: Instant,
        event: NetworkEvent<'_>,
        effects: &mut Vec<Effect>,
    ) {
        match event {
            NetworkEvent::Record { sender, record } => self.record(now, sender, &record, effects),
            NetworkEvent::Connected { link, cluster, masters, again, .. } => {
                self.membership.connected(now, link, cluster, &masters, effects);
                if again {
                    self.link_lost(now, link, effects);
                }
            }
            NetworkEvent::Masters { link, masters } => self.membership.named(link, &masters),
            NetworkEvent::Refused { link, code, text } => {
                tracing::warn!(?link, %code, text, "a node refuses this one");
                self.membership.lost(now, link, effects);
                self.link_lost(now, link, effects);
            }
            NetworkEvent::Joined { .. }
            | NetworkEvent::Gone { .. }
            | NetworkEvent::Overflowing { .. } => {}
        }
    }

    fn link_lost(&mut self, now: Instant, link: Link, effects: &mut Vec<Effect>) {
        if Peers::owns(link) {
            let version = self.membership.version();
            let failed =
                self.fetches.lost(now, link, &mut Via { peers: &mut self.peers, version }, effects);
            self.fetched(now, failed, effects);
            self.with_reconcile(now, effects, |it, context| it.link_lost(context, link));
        }
    }

    pub(super) fn record(
        &mut self,
        now: Instant,
        sender: Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        if let Peer::Link(link) = sender.peer {
            self.peers.received(link);
        }
        let requester = Requester {
            peer: sender.peer,
            node: sender.node,
            request_id: record.request_id(),
            in_given_form: record.is_given_form(),
            message_type: record.message_type(),
            is_storage: sender.role == Role::Storage,
        };
        match (record.message_type(), sender.peer) {
            (BlockPut::TYPE, _) => self.block_put(now, requester, record, effects),
            (BlockGet::TYPE, _) => self.block_get(now, requester, sender.permit, record, effects),
            (BlockReceipt::TYPE, peer) => self.backlog.arrived(peer, requester.request_id),
            (BlockQuery::TYPE, _) => self.block_query(now, requester, record, effects),
            (BlockOffer::TYPE, _) => self.block_offer(now, requester, record, effects),
            (FileRequest::TYPE, _) => self.file_request(requester, record, effects),
            (StorageQuery::TYPE, _) => self.storage_query(requester, effects),
            (LackingQuery::TYPE, _) => self.lacking_query(now, requester, effects),
            (BlockContent::TYPE, Peer::Link(link)) => {
                self.block_fetched(now, link, record, effects);
            }
            (BlockOffered::TYPE | BlockStored::TYPE, Peer::Link(_)) => {
                self.with_reconcile(now, effects, |it, context| {
                    it.answered(context, requester.node, record)
                });
            }
            (NodeRegistered::TYPE | RingReply::TYPE | StorageTold::TYPE, Peer::Link(link))
                if !Peers::owns(link) =>
            {
                self.master_answered(now, record);
                self.registers_learn(now, record, effects);
            }
            (RegisterSealed::TYPE | RegisterCopied::TYPE, Peer::Link(_)) => {
                if !self.registers.was_sent_to(requester.request_id, requester.node) {
                    return;
                }
                self.with_registers(now, effects, |it, acts| it.answered(now, record, acts));
            }
            (RegisterActivated::TYPE, Peer::Link(_)) => {
                self.with_registers(now, effects, |it, acts| it.activated(now, acts));
            }
            (request, _) if Registers::is_request(request) => {
                self.with_registers(now, effects, |it, acts| {
                    it.asked(now, requester, record, acts)
                });
            }
            (ErrorReply::TYPE, Peer::Link(link)) => {
                if let Ok(refusal) = Refusal::from_record(record) {
                    self.refused(now, link, record.request_id(), &refusal, effects);
                }
            }
            // Replying to an error could start an endless exchange.
            (ErrorReply::TYPE, _) => {}
            _ => {
                let name = record.layout().name;
                let text = format!("a storage node does not answer {name}");
                let code = ErrorCode::UnknownType;
                self.refuse(requester, Refusal::new(code, requester.message_type, text), effects);
            }
        }
    }

    /// Handles a master's reply, and restarts the replica check if the ring is newer.
    fn master_answered(&mut self, now: Instant, record: &Record<'_>) {
        let before = self.membership.version();
        self.membership.answered(now, record);
        let version = self.membership.version();
        if version > before {
            self.reconcile.restart(now, version, self.works.puts());
            self.expectations.clear();
        }
    }

    /// Routes a refusal to the component that sent the request.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        link: Link,
        request_id: RequestId,
        refusal: &Refusal,
        effects: &mut Vec<Effect>,
    ) {
        match refusal.refused_type {
            _ if !Peers::owns(link) => {
                self.membership.refused(now, link, request_id, refusal, effects)
            }
            BlockGet::TYPE if self.fetches.wanted(link, request_id).is_some() => {
                self.fetch_refused(now, request_id, refusal.code, effects);
            }
            RegisterSeal::TYPE | RegisterCopy::TYPE => {
                self.with_registers(now, effects, |it, acts| {
                    it.refused(now, request_id, refusal, acts)
                });
            }
            BlockOffer::TYPE | BlockPut::TYPE => {
                let is_stale = self.with_reconcile(now, effects, |it, context| {
                    it.refused(context, request_id, refusal)
                });
                if is_stale == Some(true) {
                    self.membership.saw(now, self.membership.version().next());
                }
            }
            _ => {}
        }
    }

    /// Handles the result of reading a block that is to be sent to another node.
    pub(super) fn transfer_read_done(
        &mut self,
        now: Instant,
        ticket: Ticket,
        node: NodeId,
        block: BlockId,
        result: &Result<BlockInfo, ReadError>,
        effects: &mut Vec<Effect>,
    ) {
        self.works.end(ticket);
        self.with_reconcile(now, effects, |it, context| {
            it.read(context, ticket, (node, block), result.is_ok());
        });
        match *result {
            // The block was deleted in the meantime, so there is nothing to send.
            Err(ReadError::NotFound) => self.reconcile.lost(block),
            Err(error) => self.not_read(now, block, error),
            Ok(_) => {}
        }
    }
}
