//! Stores blocks on the storage nodes.
//!
//! A put queries all owners of a block and sends it to those that lack it. The block counts as
//! stored only when every replica is confirmed durable. See [`super::nodes`] for the requests in
//! flight.

use std::collections::BTreeSet;

use proto::ids::{BlockId, NodeId, RequestId};
use proto::messages::file::{BlockPut, BlockQuery, BlockStored};
use proto::record::encode;
use proto::status::ErrorCode;
use proto::time::Instant;
use proto::wire::{WireUuid, bytes_of};

use super::ids::{BlockKey, PutId};
use super::nodes::NodeRequest;
use super::parcels::Parcels;
use super::protection_state::Group;
use super::put_state::{
    ACTIVE_BLOCKS, ActiveBlock, Put, PutReport, PutTerms, ReplicaState, ReplicaTarget, SourceBlock,
};
use super::{Output, RETRY_DELAY, Transfer, TransferError, UNREACHABLE};

/// The maximum number of blocks per query, which is 64 KiB of UUIDs.
const QUERY_BLOCKS: usize = 4096;

/// The size up to which a new block is sent without a query. A larger one is worth the question
/// whether its node lives.
const UNASKED_BYTES: u64 = 64 << 10;

/// How many blocks without room on their nodes are skipped in search of a block that fits. This
/// keeps one slow node from delaying blocks for other nodes.
const SCAN_LIMIT: usize = 64;

impl Transfer {
    pub(super) fn begin_put(&mut self, put: PutId, blocks: Vec<SourceBlock>, terms: PutTerms) {
        let mut seen = BTreeSet::new();
        let numbered = blocks.iter().enumerate();
        let doubles: BTreeSet<usize> =
            numbered.filter(|(_, it)| !seen.insert(it.block)).map(|(index, _)| index).collect();
        let length = |index: &usize| blocks.get(*index).map_or(0, |block| block.length);
        let report = PutReport {
            block_count: blocks.len() as u64,
            block_bytes: blocks.iter().map(|block| block.length).sum(),
            present_count: doubles.len() as u64,
            present_bytes: doubles.iter().map(length).sum(),
            ..PutReport::default()
        };
        if blocks.is_empty() {
            self.outputs.push_back(Output::Stored { put, result: Ok(report) });
            return;
        }
        let unfinished = blocks.len() - doubles.len();
        self.puts.puts.insert(
            put,
            Put { blocks, terms, next: 0, doubles, unfinished, report, protection: None },
        );
        self.puts.unstarted.push_back(put);
    }

    pub(super) fn start_puts(&mut self, now: Instant) {
        while let Some(&id) = self.puts.unstarted.front()
            && (self.puts.active.len() < ACTIVE_BLOCKS
                || self.protections.renewals.contains_key(&id))
        {
            let Some(put) = self.puts.puts.get_mut(&id) else {
                self.puts.unstarted.pop_front();
                continue;
            };
            let Some(&source) = put.blocks.get(put.next) else {
                self.puts.unstarted.pop_front();
                continue;
            };
            let key = BlockKey { put: id, index: put.next };
            put.next += 1;
            if put.doubles.contains(&key.index) {
                continue;
            }
            let block = ActiveBlock {
                source,
                terms: put.terms,
                places: Vec::new(),
                spare: Vec::new(),
                replicas: 0,
                failing_since: None,
                is_short: false,
                was_sent: false,
                disk_full: false,
                stamp: None,
            };
            self.puts.active.insert(key, block);
            self.place_block(now, key);
        }
    }

    /// Looks up the owners of a block in the newest ring and queries them.
    fn place_block(&mut self, now: Instant, key: BlockKey) {
        self.clear_places(key);
        let Some(block) = self.puts.active.get_mut(&key) else {
            return;
        };
        let Some((placement, replicas)) =
            self.view.placement(block.source.block, block.terms.replica_count)
        else {
            if self.view.usable().is_none() {
                self.view.want_newer_than(self.view.version());
            }
            self.puts.without_ring.insert(key);
            return;
        };
        (block.replicas, block.is_short, block.disk_full) = (replicas, false, false);
        block.stamp = None;
        block.spare = placement.candidates;
        if block.terms.is_only_found
            && let Some(places) = self.view.places(block.source.block)
        {
            // The block may not have moved to its new owners yet.
            block.spare = places.nodes.into_iter().skip(places.owner_count).collect();
        }
        block.spare.reverse();
        if placement.owners.len() < replicas {
            let why = format!(
                "the ring has {} storage nodes, but {replicas} replicas were requested",
                placement.owners.len()
            );
            self.retry_or_fail_put(now, key, &why);
            return;
        }
        for owner in placement.owners {
            self.add_place(now, key, owner, NodeId::default());
        }
        let places = self.puts.active.get(&key).into_iter().flat_map(|block| &block.places);
        let failed = places.filter(|it| it.state == ReplicaState::Failed).map(|it| it.node).next();
        let why = failed.map(|node| self.describe(node, UNREACHABLE)).unwrap_or_default();
        self.review(now, key, &why);
    }

    /// Queries a node that should hold a block. A node that is known to be dead is marked as
    /// failed, so that another can replace it.
    fn add_place(&mut self, now: Instant, key: BlockKey, node: NodeId, hand_off: NodeId) {
        let is_down = self.nodes.get(node).is_some_and(|it| it.is_down(now));
        let address = self.view.address(node).map(str::to_owned);
        let is_reached = !is_down
            && address.is_some_and(|address| self.nodes.reach(now, node, &address).is_some());
        let Some(block) = self.puts.active.get_mut(&key) else { return };
        let is_new = self.expects_new_blocks
            && block.source.length <= UNASKED_BYTES
            && !block.was_sent
            && !block.terms.is_only_found;
        let state = match (is_reached, is_new) {
            (false, _) => ReplicaState::Failed,
            (true, true) => ReplicaState::Absent,
            (true, false) => ReplicaState::Asked,
        };
        block.places.push(ReplicaTarget { node, hand_off, state });
        if state == ReplicaState::Asked {
            self.nodes.queue_query(node, key);
        }
    }

    /// Abandons the requests for a block. Data that was already sent may still arrive, which is
    /// harmless.
    fn clear_places(&mut self, key: BlockKey) {
        self.puts.ready.remove(&key);
        self.puts.without_ring.remove(&key);
        if let Some(block) = self.puts.active.get_mut(&key) {
            for place in block.places.drain(..) {
                if let ReplicaState::Reading(request) = place.state {
                    self.nodes.forget(place.node, request);
                }
            }
        }
    }

    /// Advances a block after the state of one of its replicas changed.
    fn review(&mut self, now: Instant, key: BlockKey, why: &str) {
        if self.puts.active.get(&key).is_some_and(|block| block.terms.is_only_found) {
            return self.review_found(now, key, why);
        }
        loop {
            let Some(block) = self.puts.active.get_mut(&key) else {
                return;
            };
            if block.count(|state| state == ReplicaState::Durable) >= block.replicas {
                self.finish_block(now, key);
                return;
            }
            if block.count(|state| state != ReplicaState::Failed) >= block.replicas {
                break;
            }
            let Some(spare) = block.spare.pop() else {
                if self.lower_replicas(now, key) {
                    continue;
                }
                self.retry_or_fail_put(now, key, why);
                return;
            };
            // The spare node stands in for a dead owner that has no substitute yet.
            let stands_in = |owner: &NodeId| {
                let live = |it: &&ReplicaTarget| it.state != ReplicaState::Failed;
                block.places.iter().filter(live).any(|it| it.hand_off == *owner)
            };
            let dead = block.places.iter().filter(|it| it.state == ReplicaState::Failed);
            let owners = dead.map(|it| if it.hand_off.is_nil() { it.node } else { it.hand_off });
            let owner = owners.into_iter().find(|it| !stands_in(it)).unwrap_or_default();
            self.add_place(now, key, spare, owner);
        }
        if let Some(block) = self.puts.active.get(&key)
            && block.count(|state| state == ReplicaState::Absent) > 0
            && block.count(|state| state == ReplicaState::Asked) == 0
        {
            self.puts.ready.insert(key);
        }
    }

    /// Lets a block go on with the nodes that are left, if the others have failed for long enough.
    /// Returns false if it must wait. A number of replicas that the user asked for is never lowered.
    fn lower_replicas(&mut self, now: Instant, key: BlockKey) -> bool {
        let (Some(block), Some(after)) = (self.puts.active.get_mut(&key), self.fewer_after) else {
            return false;
        };
        let has_waited = |since: Option<Instant>| now.since(since.unwrap_or(now)) >= after;
        let mut failed = block.places.iter().filter(|it| it.state == ReplicaState::Failed);
        let is_due = has_waited(block.failing_since)
            || failed.all(|it| has_waited(self.nodes.get(it.node).and_then(|it| it.down_since)));
        let left = block.count(|state| state != ReplicaState::Failed);
        if !is_due || left == 0 || block.disk_full || block.terms.replica_count != 0 {
            return false;
        }
        if !std::mem::replace(&mut self.has_noted_fewer, true) {
            tracing::warn!(
                target: node::log::NOTES,
                "data is stored with {left} of {} replicas, because storage nodes are missing; the \
                 rest follows when they return (remuda health)",
                block.replicas
            );
        }
        if block.was_sent && !block.is_short {
            // These nodes believe that the other replicas exist. A second put makes them repair it.
            let is_sent = |it: &&mut ReplicaTarget| {
                matches!(it.state, ReplicaState::Sent(_) | ReplicaState::Durable)
            };
            block.places.iter_mut().filter(is_sent).for_each(|it| it.state = ReplicaState::Absent);
        }
        (block.replicas, block.is_short) = (left, true);
        true
    }

    /// Advances a block that is only searched for. Queries its owners first, and the other nodes if
    /// no owner has it.
    fn review_found(&mut self, now: Instant, key: BlockKey, why: &str) {
        while let Some(block) = self.puts.active.get_mut(&key)
            && block.count(|state| state == ReplicaState::Asked) == 0
        {
            if block.count(|state| state == ReplicaState::Durable) > 0 {
                return self.finish_block(now, key);
            } else if let Some(spare) = block.spare.pop() {
                self.add_place(now, key, spare, NodeId::default());
            } else {
                let is_nowhere = block.count(|state| state != ReplicaState::Absent) == 0;
                let block = block.source.block;
                if self.view.places(block).is_some_and(|places| places.is_away) {
                    return self.retry_or_fail_put(
                        now,
                        key,
                        "storage nodes that may have it are away",
                    );
                } else if !is_nowhere {
                    return self.retry_or_fail_put(now, key, why);
                }
                self.fail_put(key.put, TransferError::NotFound { block });
            }
        }
    }

    /// Handles a replica with no node left to try. Schedules a retry on all nodes, or fails the
    /// put.
    fn retry_or_fail_put(&mut self, now: Instant, key: BlockKey, why: &str) {
        let Some(block) = self.puts.active.get(&key) else {
            return;
        };
        if block.disk_full {
            let block = block.source.block;
            self.fail_put(key.put, TransferError::DiskFull { block });
        } else if !self.gives_up_put(now, key, why) {
            self.clear_places(key);
            self.puts.resting.insert((now + RETRY_DELAY, key));
            self.view.want_refresh(now);
        }
    }

    /// Records a failure of a block. If it has been failing for too long, fails the put and returns
    /// true.
    fn gives_up_put(&mut self, now: Instant, key: BlockKey, why: &str) -> bool {
        let Some(block) = self.puts.active.get_mut(&key) else {
            return true;
        };
        let since = *block.failing_since.get_or_insert(now);
        let block = block.source.block;
        let is_over = self.is_hopeless(now, since, self.give_up_after, why);
        if is_over {
            self.fail_put(key.put, TransferError::Unavailable { block, why: why.to_owned() });
        }
        is_over
    }

    /// Records a failure for the blocks that wait for the ring, after the masters did not provide
    /// it.
    pub(super) fn record_ring_failure_for_puts(&mut self, now: Instant) {
        for key in self.puts.without_ring.clone() {
            self.gives_up_put(now, key, "the masters do not tell the ring");
        }
    }

    fn finish_block(&mut self, now: Instant, key: BlockKey) {
        let protection = self.puts.puts.get(&key.put).and_then(|put| put.protection);
        let stamp = self.puts.active.get(&key).and_then(|block| block.stamp).unwrap_or(0);
        if protection.is_some() && stamp < self.sweep_round {
            // One replica may have waited for hours for the other, and no renewal has covered it.
            return self.place_block(now, key);
        }
        self.clear_places(key);
        let Some(block) = self.puts.active.remove(&key) else {
            return;
        };
        let Some(put) = self.puts.puts.get_mut(&key.put) else {
            return;
        };
        if !block.was_sent {
            put.report.present_count += 1;
            put.report.present_bytes += block.source.length;
        }
        if let Some(protection) = protection {
            let group = Group { stamp, replica_count: block.terms.replica_count };
            self.protections.add(protection, group, block.source.block);
        }
        put.report.note_replicas(block.replicas, stamp);
        put.unfinished -= 1;
        if put.unfinished == 0 {
            let result = Ok(put.report);
            self.puts.puts.remove(&key.put);
            self.report_put(key.put, result);
        }
    }

    fn fail_put(&mut self, put: PutId, error: TransferError) {
        if self.puts.puts.contains_key(&put) {
            self.forget_put(put);
            self.report_put(put, Err(error));
        }
    }

    fn report_put(&mut self, put: PutId, result: Result<PutReport, TransferError>) {
        match self.protections.renewals.remove(&put) {
            Some(renewal) => self.end_renewal(renewal, &result.map(|report| report.stamp)),
            None => self.outputs.push_back(Output::Stored { put, result }),
        }
    }

    pub(super) fn forget_put(&mut self, put: PutId) {
        let keys = BlockKey { put, index: 0 }..=BlockKey { put, index: usize::MAX };
        let keys: Vec<BlockKey> = self.puts.active.range(keys).map(|(key, _)| *key).collect();
        for key in keys {
            self.clear_places(key);
            self.puts.active.remove(&key);
        }
        self.puts.resting.retain(|(_, key)| key.put != put);
        self.puts.puts.remove(&put);
    }

    /// Places all active blocks again with a newer ring. The new queries find any replicas that
    /// were already stored.
    pub(super) fn replan_puts(&mut self) {
        let keys: Vec<BlockKey> = self.puts.active.keys().copied().collect();
        self.puts.resting.clear();
        for key in keys {
            self.clear_places(key);
            self.puts.resting.insert((Instant::default(), key));
        }
    }

    pub(super) fn wake_puts(&mut self, now: Instant) {
        while let Some(&(due, key)) = self.puts.resting.first()
            && due <= now
        {
            self.puts.resting.pop_first();
            self.place_block(now, key);
        }
        if self.view.usable().is_some() {
            for key in std::mem::take(&mut self.puts.without_ring) {
                self.place_block(now, key);
            }
        }
    }

    pub(super) fn put_waits_for_ring(&mut self, key: BlockKey) {
        if self.puts.active.contains_key(&key) {
            self.clear_places(key);
            self.puts.without_ring.insert(key);
        }
    }

    pub(super) fn send_query(&mut self, now: Instant, node: NodeId) {
        let Some(state) = self.nodes.get_mut(node) else {
            return;
        };
        if state.query_in_flight.is_some() || state.is_held(now) || state.link.is_none() {
            return;
        }
        let mut keys = Vec::new();
        let mut blocks: Vec<WireUuid> = Vec::new();
        let mut terms = None;
        while keys.len() < QUERY_BLOCKS
            && let Some(&key) = state.to_query.front()
        {
            // Skip blocks that were abandoned meanwhile.
            let wanted = self.puts.active.get(&key).filter(|block| {
                let is_asked =
                    |it: &ReplicaTarget| it.node == node && it.state == ReplicaState::Asked;
                block.places.iter().any(is_asked)
            });
            if let Some(block) = wanted {
                if terms.is_some_and(|terms| terms != block.terms) {
                    break;
                }
                terms = Some(block.terms);
                blocks.push(block.source.block.to_wire());
                keys.push(key);
            }
            state.to_query.pop_front();
        }
        let Some(PutTerms { replica_count, .. }) = terms else {
            return;
        };
        let query = BlockQuery {
            ring_version: self.view.version().0,
            stamp: self.sweep_round,
            replica_count,
            ..Default::default()
        };
        let record = encode(&query, &[bytes_of(&blocks)]);
        if let Some(request) = self.nodes.book(now, node, NodeRequest::Query(keys), 0) {
            self.nodes.send(now, node, request, record);
        }
    }

    pub(super) fn query_again(&mut self, now: Instant, node: NodeId, key: BlockKey) {
        let place = self.puts.active.get_mut(&key).and_then(|block| block.place(node));
        if place.is_some_and(|place| place.state == ReplicaState::Asked)
            && !self.gives_up_put(now, key, "its storage nodes are busy")
        {
            let address = self.view.address(node).map(str::to_owned);
            if address.is_some_and(|address| self.nodes.reach(now, node, &address).is_some()) {
                self.nodes.queue_query(node, key);
            } else {
                self.put_failed(now, node, key, "it has no address");
            }
        }
    }

    pub(super) fn take_presence(
        &mut self,
        now: Instant,
        node: NodeId,
        keys: &[BlockKey],
        present: &[u8],
        stamp: u64,
    ) {
        self.learn_round(stamp);
        if present.len() != keys.len() || present.iter().any(|flag| *flag > 1) {
            for key in keys {
                self.put_failed(now, node, *key, "it answered another question");
            }
            return;
        }
        for (key, flag) in keys.iter().zip(present) {
            let Some(block) = self.puts.active.get_mut(key) else { continue };
            // See `lower_replicas` for why a node gets the block again.
            let must_tell = block.is_short && block.was_sent;
            if let Some(place) = block.place(node)
                && place.state == ReplicaState::Asked
            {
                if *flag == 1 && !must_tell {
                    place.state = ReplicaState::Durable;
                    block.stamped(stamp);
                } else {
                    place.state = ReplicaState::Absent;
                }
                self.review(now, *key, "");
            }
        }
    }

    /// Requests the content of blocks for which all target nodes have room.
    pub(super) fn read_sources(&mut self, now: Instant) {
        let looked_at: Vec<BlockKey> = self.puts.ready.iter().copied().take(SCAN_LIMIT).collect();
        let mut without_capacity = 0;
        let mut next = looked_at;
        while let Some(&last) = next.last() {
            for key in next {
                if !self.read_source(now, key) {
                    without_capacity += 1;
                }
            }
            if without_capacity >= SCAN_LIMIT {
                break;
            }
            let behind = (std::ops::Bound::Excluded(last), std::ops::Bound::Unbounded);
            next = self.puts.ready.range(behind).copied().take(SCAN_LIMIT).collect();
        }
    }

    /// Requests the content of one block. Returns false if one of its nodes has no room.
    fn read_source(&mut self, now: Instant, key: BlockKey) -> bool {
        let Some(block) = self.puts.active.get(&key) else {
            return true;
        };
        let length = block.source.length;
        let absent = block.places.iter().filter(|it| it.state == ReplicaState::Absent);
        let targets: Vec<NodeId> = absent.map(|place| place.node).collect();
        for node in &targets {
            // This node's link may have been closed as idle while the block waited for another
            // node.
            if let (None, Some(address)) = (self.nodes.get(*node), self.view.address(*node)) {
                self.nodes.reach(now, *node, address);
            }
            let state = self.nodes.get(*node);
            if state.is_none_or(|it| it.is_down(now) || it.link.is_none()) {
                self.puts.ready.remove(&key);
                self.put_failed(now, *node, key, UNREACHABLE);
                return true;
            }
        }
        let has_capacity = |node: &NodeId| {
            self.nodes.get(*node).is_some_and(|it| it.has_capacity_for_put(now, length))
        };
        if !targets.iter().all(has_capacity) {
            return false;
        }
        self.puts.ready.remove(&key);
        for node in targets {
            let request = self.nodes.book(now, node, NodeRequest::Put(key), length);
            let place = self.puts.active.get_mut(&key).and_then(|block| block.place(node));
            if let (Some(place), Some(request)) = (place, request) {
                place.state = ReplicaState::Reading(request);
            }
        }
        self.outputs.push_back(Output::ReadSource { put: key.put, index: key.index });
        true
    }

    /// Returns the number of nodes that wait for the content that [`Output::ReadSource`] has requested.
    pub(crate) fn waiting_replicas(&self, put: PutId, index: usize) -> usize {
        let block = self.puts.active.get(&BlockKey { put, index });
        block.map_or(0, |block| block.count(|state| matches!(state, ReplicaState::Reading(_))))
    }

    pub(super) fn take_source(
        &mut self,
        now: Instant,
        key: BlockKey,
        parcels: Result<Parcels, String>,
    ) {
        let Some(block) = self.puts.active.get_mut(&key) else {
            return;
        };
        let id: BlockId = block.source.block;
        let mut parcels = match parcels {
            Ok(parcels) if parcels.length() == block.source.length => parcels,
            Ok(_) => return self.fail_put(key.put, TransferError::SourceChanged { block: id }),
            Err(why) => return self.fail_put(key.put, TransferError::Source { why }),
        };
        for place in &mut block.places {
            let ReplicaState::Reading(request) = place.state else {
                continue;
            };
            let put = BlockPut {
                block_uuid: id.to_wire(),
                kind: block.source.kind.to_wire(),
                ring_version: self.view.version().0,
                stamp: self.sweep_round,
                hand_off_uuid: place.hand_off.to_wire(),
                replica_count: block.terms.replica_count,
                is_short: block.is_short.into(),
                ..Default::default()
            };
            // A node that was added during this read has caused another one.
            let Some(record) = parcels.address(&put) else { return };
            self.nodes.send(now, place.node, request, record);
            place.state = ReplicaState::Sent(request);
            block.was_sent = true;
        }
    }

    pub(super) fn take_stored(
        &mut self,
        now: Instant,
        node: NodeId,
        key: BlockKey,
        request: RequestId,
        stored: &BlockStored,
    ) {
        let Some(block) = self.puts.active.get_mut(&key) else {
            return;
        };
        let id = block.source.block;
        let length = block.source.length;
        let Some(place) = block.place(node).filter(|it| it.state == ReplicaState::Sent(request))
        else {
            return;
        };
        if BlockId::from(stored.block_uuid) != id {
            self.put_failed(now, node, key, "it stored another block");
            return;
        }
        place.state = ReplicaState::Durable;
        block.stamped(stored.stamp);
        self.sweep_round = self.sweep_round.max(stored.stamp);
        block.failing_since = None;
        if let Some(put) = self.puts.puts.get_mut(&key.put) {
            put.report.sent_bytes += length;
        }
        self.review(now, key, "");
    }

    /// Schedules a block to be sent to a node again, because it was lost or the node was busy.
    pub(super) fn put_again(&mut self, now: Instant, node: NodeId, key: BlockKey) {
        let Some(block) = self.puts.active.get_mut(&key) else {
            return;
        };
        if let Some(place) = block.place(node)
            && let ReplicaState::Sent(_) | ReplicaState::Reading(_) = place.state
        {
            place.state = ReplicaState::Absent;
            let is_ready = block.count(|state| state == ReplicaState::Asked) == 0;
            if !self.gives_up_put(now, key, "its storage nodes are busy") && is_ready {
                self.puts.ready.insert(key);
            }
        }
    }

    pub(super) fn put_failed(&mut self, now: Instant, node: NodeId, key: BlockKey, why: &str) {
        let place = self.puts.active.get_mut(&key).and_then(|block| block.place(node));
        if let Some(place) = place
            && place.state != ReplicaState::Durable
            && place.state != ReplicaState::Failed
        {
            if let ReplicaState::Reading(request) = place.state {
                self.nodes.forget(node, request);
            }
            place.state = ReplicaState::Failed;
            self.review(now, key, &self.describe(node, why));
        }
    }

    pub(super) fn put_refused(
        &mut self,
        now: Instant,
        node: NodeId,
        key: BlockKey,
        code: ErrorCode,
        text: String,
    ) {
        let Some(block) = self.puts.active.get_mut(&key) else {
            return;
        };
        let id = block.source.block;
        match code {
            ErrorCode::DiskFull => {
                block.disk_full = true;
                self.put_failed(now, node, key, &text);
            }
            ErrorCode::WrongDigest => {
                self.fail_put(key.put, TransferError::SourceChanged { block: id });
            }
            _ if code.is_retryable() => self.put_failed(now, node, key, &text),
            _ => self.fail_put(key.put, TransferError::Refused { code, text }),
        }
    }
}
