//! Handles requests to store, read and query single blocks, and queries about disk space.

use node::logic::refusal::Refusal;
use proto::access::{Permit, key_of};
use proto::ids::{BlockId, NodeId, RingVersion};
use proto::limits;
use proto::messages::file::{
    BlockGet, BlockPresence, BlockPut, BlockQuery, BlockStored, LackingList, StorageSpace,
};
use proto::record::{self, Message, Record};
use proto::status::{BlockKind, ErrorCode};
use proto::time::Instant;
use proto::wire::{WireUuid, bytes_of, items_of};

use super::backlog::ReadTerms;
use super::pending_effects::OtherReplicas;
use super::pending_effects::Pending;
use super::requester::{Requester, envelope};
use super::storage::Storage;
use super::writes::{Put, PutDone, PutError, Touch};
use super::{BlockInfo, DiskUsage, Effect, Form, Ticket};
use crate::disk::{BlockMetadata, ReadError, Verifier};
use proto::time::Duration;

/// The longest address at which a worker may share blocks.
const ADDRESS_BYTES: usize = 512;

/// The range of the delay before a reader asks a congested node again.
const CONGESTION_DELAY_MS: std::ops::Range<u64> = 100..400;

impl Storage {
    pub(super) fn block_put(
        &mut self,
        now: Instant,
        requester: Requester,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (put, [content]) = match record.open::<BlockPut, 1>() {
            Ok(opened) => opened,
            Err(error) => return self.malformed(requester, &error, effects),
        };
        if put.is_page == 1 {
            return self.hold_page(requester, &put, content, effects);
        }
        if !self.takes_blocks(now, requester, RingVersion(put.ring_version), effects) {
            return;
        }
        let Some(kind) = BlockKind::from_wire(put.kind) else {
            let text = format!("there is no kind {} of blocks", put.kind);
            let refusal = Refusal::new(ErrorCode::Invalid, BlockPut::TYPE, text);
            return self.refuse(requester, refusal, effects);
        };
        let bytes = content.len();
        if !self.puts.admit(requester.peer, bytes) {
            return self.busy(requester, "as many blocks as the disk is given at once", effects);
        }
        let held = BlockMetadata {
            block: BlockId::from(put.block_uuid),
            kind,
            length: u32::try_from(bytes).unwrap_or(u32::MAX),
            stamp: if requester.is_storage {
                put.stamp
            } else {
                put.stamp.max(self.collection.round())
            },
            replica_count: self.wanted_replicas(put.replica_count),
        };
        let BlockMetadata { block, stamp, replica_count, .. } = held;
        self.raised(now, Touch { block, stamp, replica_count }, effects);
        let others = if put.is_short == 1 { OtherReplicas::Missing } else { OtherReplicas::Stored };
        let ticket = self.works.begin(Pending::Put { requester, held, bytes, others });
        let content = record.share(content);
        effects.push(Effect::Put(Put { ticket, block, kind, stamp, replica_count, content }));
    }

    pub(super) fn put_done(&mut self, now: Instant, done: PutDone, effects: &mut Vec<Effect>) {
        self.reconcile.put_done(done.ticket);
        let (requester, held, bytes, others) = match self.works.end(done.ticket) {
            Some(Pending::Put { requester, held, bytes, others }) => {
                (requester, held, bytes, others)
            }
            Some(Pending::RepairPut { block, rest }) => {
                return self.replacement_stored(now, block, rest, done.result, effects);
            }
            _ => panic!("the disk stored a block under a ticket that no put has"),
        };
        self.puts.release(requester.peer, bytes);
        self.expectations.settle(held.block);
        let code = match done.result {
            Ok(stored) => {
                self.repairs.restored(held.block);
                self.with_reconcile(now, effects, |it, context| it.stored(context, held, others));
                let stored = BlockStored {
                    envelope: envelope(requester),
                    block_uuid: held.block.to_wire(),
                    ring_version: self.membership.version().0,
                    was_present: u8::from(stored.was_present),
                    stamp: held.stamp,
                    fewer_after_ms: self.membership.fewer_after_ms,
                    ..BlockStored::default()
                };
                return self.send(requester, record::encode(&stored, &[]), effects);
            }
            Err(PutError::WrongDigest) => ErrorCode::WrongDigest,
            Err(PutError::TooLarge) => ErrorCode::TooLarge,
            Err(PutError::DiskFull | PutError::TooManyBlocks) => {
                self.expectations.full(now);
                ErrorCode::DiskFull
            }
            Err(PutError::Failed) => ErrorCode::Unavailable,
        };
        let text = done.result.err().map(|error| error.to_string()).unwrap_or_default();
        self.refuse(requester, Refusal::new(code, BlockPut::TYPE, text), effects);
    }

    /// Returns the replica count to store with a block. A `reported` of 0 means the cluster's default.
    /// The disk keeps the highest count ever requested.
    pub(super) fn wanted_replicas(&self, reported: u8) -> u8 {
        let count = self.membership.rings().map_or(0, |rings| rings.replicas(reported));
        u8::try_from(count).unwrap_or(reported)
    }

    /// Notifies the replica check that a block's stamp or replica count may have risen.
    pub(super) fn raised(&mut self, now: Instant, touch: Touch, effects: &mut Vec<Effect>) {
        let Touch { block, stamp, replica_count } = touch;
        self.with_reconcile(now, effects, |it, context| {
            it.raised(context, block, stamp, replica_count);
        });
    }

    pub(super) fn block_get(
        &mut self,
        now: Instant,
        requester: Requester,
        permit: Option<Permit>,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (get, [address]) = match record.open::<BlockGet, 1>() {
            Ok(opened) => opened,
            Err(error) => return self.malformed(requester, &error, effects),
        };
        let version = RingVersion(get.ring_version);
        self.membership.saw(now, version);
        let block = BlockId::from(get.block_uuid);
        if let Some(page) = self.held_page(requester, block) {
            return self.send(requester, page, effects);
        }
        let terms =
            ReadTerms { sends_receipt: get.sends_receipt == 1, is_spare: get.is_spare == 1 };
        let holder = self.holder(&get, address, permit);
        if let Some(referral) =
            holder.and_then(|it| self.hot.refer(now, block, it, envelope(requester)))
        {
            return self.send(requester, referral, effects);
        }
        let is_full =
            get.is_beside == 0 && self.backlog.would_refuse(now, requester.peer, block, terms);
        if is_full || (get.awaits_holder == 1 && !self.hot.book_spare(now, block)) {
            return self.congested(requester, effects);
        }
        if !self.reads.admit(requester.peer, 0) {
            return self.busy(
                requester,
                "as many blocks as the disk is asked for at once",
                effects,
            );
        }
        let ticket = self.works.begin(Pending::Get { requester, version, block, terms });
        self.hot.reading.extend(holder.map(|holder| (ticket, holder)));
        // A storage node assembles several blocks before any digest check, so verify here.
        let proof = if requester.is_storage { Verifier::Here } else { Verifier::Receiver };
        let BlockGet { offset, length, .. } = get;
        let form = if get.wants_proof == 1 {
            Form::Range { offset, length }
        } else if get.is_beside == 1 && (offset, length) == (0, 0) {
            Form::Place
        } else {
            Form::Record { offset, length, proof }
        };
        effects.push(Effect::Read { ticket, block, form });
    }

    /// Returns the worker that offers to share the block. With keys, it must name itself.
    fn holder(&mut self, get: &BlockGet, address: &[u8], permit: Option<Permit>) -> Option<NodeId> {
        let worker = Some(NodeId::from(get.holder_uuid)).filter(|it| !it.is_nil())?;
        let address = std::str::from_utf8(address).ok().filter(|it| it.len() <= ADDRESS_BYTES)?;
        let is_itself =
            permit.is_none_or(|it| it.node == worker && key_of(address) == Some(it.key));
        is_itself.then(|| self.hot.introduce(worker, address)).map(|()| worker)
    }

    fn congested(&mut self, requester: Requester, effects: &mut Vec<Effect>) {
        let text = "as many blocks as the network carries at once are in flight";
        let mut refusal = Refusal::new(ErrorCode::Busy, requester.message_type, text);
        refusal.retry_after = Duration::from_millis(self.rng.u64(CONGESTION_DELAY_MS));
        self.refuse(requester, refusal, effects);
    }

    pub(super) fn read_done(
        &mut self,
        now: Instant,
        ticket: Ticket,
        result: Result<BlockInfo, ReadError>,
        effects: &mut Vec<Effect>,
    ) {
        let (requester, version, block, terms) = match self.works.get(ticket) {
            Some(&Pending::Piece { assembly }) => {
                return self.piece_done(now, ticket, assembly, result, effects);
            }
            Some(&Pending::Hand { node, block }) => {
                return self.transfer_read_done(now, ticket, node, block, &result, effects);
            }
            Some(&Pending::LiveSetPage { block }) => {
                return self.page_read(now, ticket, block, result.is_ok(), effects);
            }
            Some(&Pending::Get { requester, version, block, terms }) => {
                (requester, version, block, terms)
            }
            _ => panic!("the disk read a block under a ticket that no read has"),
        };
        self.works.end(ticket);
        if let Err(error) = result {
            self.not_read(now, block, error);
        }
        self.reads.release(requester.peer, 0);
        // Many readers may have asked before the first read showed that the block is large.
        let holder = self.hot.reading.remove(&ticket);
        let holder = if result.is_ok() { holder } else { None };
        if let Some(referral) =
            holder.and_then(|it| self.hot.refer(now, block, it, envelope(requester)))
        {
            effects.push(Effect::Discard { ticket });
            return self.send(requester, referral, effects);
        }
        let request = (requester.peer, requester.request_id);
        match result {
            Ok(found) if !self.backlog.admit(now, request, (block, found.answer_length), terms) => {
                effects.push(Effect::Discard { ticket });
                self.congested(requester, effects);
            }
            Ok(found) if requester.wants_answer() => {
                self.get_count += 1;
                self.get_bytes += found.answer_length;
                holder.inspect(|it| self.hot.served(now, block, found.answer_length, *it));
                let to = requester.peer;
                let request_id = requester.request_id;
                effects.push(Effect::Answer { to, request_id, ticket });
            }
            Ok(_) => effects.push(Effect::Discard { ticket }),
            // With an older ring, the requester may be asking the wrong nodes: do not reply "not
            // found".
            Err(ReadError::NotFound) if version.0 != 0 && version < self.ring_version() => {
                self.stale_ring(requester, version, effects);
            }
            Err(ReadError::NotFound) if self.awaits_replacement(block) => {
                let text = "the block is damaged here, and a node that may have it has left the ring: \
                            start that again, or give it up with `remuda ring remove`";
                let refusal = Refusal::new(ErrorCode::Unavailable, requester.message_type, text);
                self.refuse(requester, refusal, effects);
            }
            Err(error) => {
                let code = match error {
                    // Without a ring, this node cannot know whether the requester's ring is stale.
                    ReadError::NotFound if self.ring_version().0 == 0 => ErrorCode::Unavailable,
                    ReadError::NotFound => ErrorCode::NotFound,
                    ReadError::Range => ErrorCode::Invalid,
                    ReadError::Damaged | ReadError::Failed => ErrorCode::Unavailable,
                };
                let refusal = Refusal::new(code, requester.message_type, error.to_string());
                self.refuse(requester, refusal, effects);
            }
        }
    }

    pub(super) fn block_query(
        &mut self,
        now: Instant,
        requester: Requester,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) {
        let (query, [blocks]) = match record.open::<BlockQuery, 1>() {
            Ok(opened) => opened,
            Err(error) => return self.malformed(requester, &error, effects),
        };
        let is_count = query.is_count == 1;
        if !is_count && !self.takes_blocks(now, requester, RingVersion(query.ring_version), effects)
        {
            return;
        }
        let blocks = items_of::<WireUuid>(blocks).unwrap_or_default();
        if blocks.len() > limits::BLOCKS_PER_QUERY {
            return self.too_many_blocks(requester, effects);
        }
        if !self.reads.admit(requester.peer, 0) {
            return self.busy(
                requester,
                "as many blocks as the disk is asked for at once",
                effects,
            );
        }
        let blocks = blocks.iter().map(|&block| BlockId::from(block));
        if is_count {
            let ticket = self.works.begin(Pending::Count { requester });
            return effects.push(Effect::Count { ticket, blocks: blocks.collect() });
        }
        // A "present" reply gives the same guarantees as a put.
        let stamp = query.stamp.max(self.collection.round());
        let replica_count = self.wanted_replicas(query.replica_count);
        let items: Vec<Touch> = blocks.map(|block| Touch { block, stamp, replica_count }).collect();
        for item in &items {
            self.raised(now, *item, effects);
        }
        let version = RingVersion(query.ring_version);
        let ticket = self.works.begin(Pending::Query { requester, version, stamp });
        effects.push(Effect::Touch { ticket, items });
    }

    pub(super) fn counted(
        &mut self,
        ticket: Ticket,
        held: &[Option<u8>],
        effects: &mut Vec<Effect>,
    ) {
        let Some(Pending::Count { requester }) = self.works.end(ticket) else {
            panic!("the edge counted blocks that nobody asked for");
        };
        self.reads.release(requester.peer, 0);
        let wanted = |it: &Option<u8>| it.map_or(0, |count| self.wanted_replicas(count).max(1));
        let counts: Vec<u8> = held.iter().map(wanted).collect();
        let presence = BlockPresence { envelope: envelope(requester), ..BlockPresence::default() };
        self.send(requester, record::encode(&presence, &[&counts]), effects);
    }

    pub(super) fn too_many_blocks(&self, requester: Requester, effects: &mut Vec<Effect>) {
        let text = format!("one request names {} blocks at most", limits::BLOCKS_PER_QUERY);
        let refusal = Refusal::new(ErrorCode::TooLarge, requester.message_type, text);
        self.refuse(requester, refusal, effects);
    }

    pub(super) fn touched(
        &mut self,
        now: Instant,
        ticket: Ticket,
        present: &[bool],
        effects: &mut Vec<Effect>,
    ) {
        let (requester, version, stamp) = match self.works.end(ticket) {
            Some(Pending::Query { requester, version, stamp }) => (requester, version, stamp),
            Some(Pending::Offer { requester, version, blocks }) => {
                return self.offer_touched(now, requester, version, &blocks, present, effects);
            }
            _ => panic!("the disk touched blocks that nobody asked for"),
        };
        self.reads.release(requester.peer, 0);
        // Check the ring version again: the block may have been moved away in the meantime.
        if !self.takes_blocks(now, requester, version, effects) {
            return;
        }
        let presence = BlockPresence {
            envelope: envelope(requester),
            ring_version: version.0,
            stamp,
            fewer_after_ms: self.membership.fewer_after_ms,
            ..BlockPresence::default()
        };
        let present: Vec<u8> = present.iter().map(|&is_here| u8::from(is_here)).collect();
        self.send(requester, record::encode(&presence, &[&present]), effects);
    }

    pub(super) fn storage_query(&mut self, requester: Requester, effects: &mut Vec<Effect>) {
        if !self.reads.admit(requester.peer, 0) {
            return self.busy(requester, "as much as the disk is asked for at once", effects);
        }
        let ticket = self.works.begin(Pending::Measure { requester });
        effects.push(Effect::Measure { ticket });
    }

    /// Replies with a list of under-replicated blocks.
    pub(super) fn lacking_query(
        &mut self,
        now: Instant,
        requester: Requester,
        effects: &mut Vec<Effect>,
    ) {
        let replicas = self.with_reconcile(now, effects, |it, context| it.lacking(context));
        let answer = LackingList {
            envelope: envelope(requester),
            block_total: self.reconcile.progress().lacking_count,
            ..LackingList::default()
        };
        let replicas = replicas.unwrap_or_default();
        self.send(requester, record::encode(&answer, &[bytes_of(&replicas)]), effects);
    }

    pub(super) fn measured(
        &mut self,
        now: Instant,
        ticket: Ticket,
        space: DiskUsage,
        effects: &mut Vec<Effect>,
    ) {
        let requester = match self.works.end(ticket) {
            Some(Pending::Measure { requester }) => requester,
            Some(Pending::MeasureForReport) => return self.measured_for_report(now, space),
            _ => panic!("the edge measured what nobody asked for"),
        };
        self.reads.release(requester.peer, 0);
        let mut counters = space.counters;
        counters.get_count = self.get_count;
        counters.get_bytes = self.get_bytes;
        let answer = StorageSpace {
            envelope: envelope(requester),
            total_bytes: space.total_bytes,
            free_bytes: space.free_bytes,
            ..StorageSpace::default()
        };
        self.send(requester, record::encode(&answer, &[bytes_of(&[counters])]), effects);
    }
}
