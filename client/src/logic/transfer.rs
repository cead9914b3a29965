//! Transfers blocks and files to and from the storage nodes.
//!
//! [`Transfer`] chooses the nodes, skips blocks that they already have, limits the requests in
//! flight, handles dead, busy, full and refusing nodes, and verifies every fetched byte. `puts.rs`
//! stores, `gets.rs` fetches, and `nodes.rs` tracks the links, which [`super::registers`] shares.
//!
//! A transfer keeps no content. It requests each block to send from its owner
//! ([`Output::ReadSource`]) and hands over each piece that arrives ([`Output::Piece`]). The owner
//! also hashes the source ([`super::files`]) and fetches the ring over its own links to the masters
//! ([`Output::FetchRing`]). An owner with spare threads also takes over all other work on large blocks;
//! see `outputs.rs`.

mod checks;
mod error;
mod get_state;
mod gets;
mod ids;
mod nodes;
mod outputs;
mod pace;
mod parcels;
mod protection_state;
mod protections;
mod put_state;
mod puts;
mod ranges;
mod referrals;
mod registers;
mod replies;
mod side_links;
#[cfg(test)]
mod tests;

use std::ops::Range;

use node::logic::network::{NetworkEffect, NetworkEvent, Peer, Sender};
use proto::ids::{BlockId, FileId, MachineId, NodeId};
use proto::status::BlockKind;
use proto::time::{Duration, Instant};

pub(crate) use self::checks::{Checked, Unchecked};
use self::error::TRANSFERS;
pub use self::error::TransferError;
use self::get_state::Gets;
use self::get_state::Sharing;
use self::ids::BlockKey;
pub(crate) use self::ids::ProtectionId;
pub use self::ids::{GetId, PutId};
use self::nodes::{NodeRequest, Nodes};
use self::outputs::Outputs;
pub use self::outputs::{BlockFile, Output};
pub(crate) use self::outputs::{Errand, HEAVY_BYTES};
pub(crate) use self::parcels::Parcels;
use self::protection_state::Protections;
use self::put_state::Puts;
pub use self::put_state::{PutReport, PutTerms, SourceBlock};
use super::registers::Registers;
use super::ring_view::RingView;
use super::rings::RingAnswer;
use proto::access::without_key;

/// The default time for which a block is retried, counted from its first failure.
pub const GIVE_UP_AFTER: Duration = Duration::from_secs(30);

/// The reason for a request that its node does not answer.
const UNREACHABLE: &str = "it cannot be reached";

/// The time of failure after which the user gets a note.
const NOTE_AFTER: Duration = Duration::from_secs(2);

/// The delay before a block is retried after all of its nodes failed.
const RETRY_DELAY: Duration = Duration::from_millis(300);

/// A state machine that stores and fetches blocks and files.
///
/// The event loop must:
/// - pass every [`NetworkEvent`] to [`Transfer::handle`] and perform the effects;
/// - call [`Transfer::tick`] at [`Transfer::next_deadline`];
/// - drain [`Transfer::next_output`] after each of these calls.
#[derive(Debug)]
pub struct Transfer {
    view: RingView,
    nodes: Nodes,
    puts: Puts,
    protections: Protections,
    gets: Gets,
    registers: Registers,
    outputs: Outputs,
    give_up_after: Duration,
    /// How long a put waits for a missing replica before it goes on without it, as the storage nodes
    /// last said; `None` for ever.
    fewer_after: Option<Duration>,
    /// True if small blocks are sent without the query whether a node has them.
    expects_new_blocks: bool,
    /// True once the user has got a note about a failing block.
    has_noted: bool,
    /// True once the user has got a note about fewer replicas.
    has_noted_fewer: bool,
    /// The machine that this runs on, or nil to treat all storage nodes as remote.
    machine: MachineId,
    /// Set in a worker that passes blocks on.
    sharing: Option<Sharing>,
    /// The newest known garbage collection round, or 0 if none is known.
    sweep_round: u64,
    last_id: u64,
    /// The number of malformed or unexpected records.
    pub unexpected_records: u64,
}

impl Transfer {
    /// Creates an idle transfer. Links to storage nodes take their numbers from `links`. The range
    /// should have a number for each storage node, and the event loop must not use it for anything
    /// else.
    #[must_use]
    pub fn new(links: Range<u32>) -> Transfer {
        Transfer {
            view: RingView::new(),
            nodes: Nodes::new(links),
            puts: Puts::default(),
            protections: Protections::default(),
            gets: Gets::default(),
            registers: Registers::default(),
            outputs: Outputs::default(),
            give_up_after: GIVE_UP_AFTER,
            fewer_after: None,
            expects_new_blocks: false,
            has_noted: false,
            has_noted_fewer: false,
            machine: MachineId(0),
            sharing: None,
            sweep_round: 0,
            last_id: 0,
            unexpected_records: 0,
        }
    }

    /// Sets the time for which a block is retried, counted from its first failure.
    pub fn set_give_up_after(&mut self, span: Duration) {
        self.give_up_after = span;
    }

    /// Sends small blocks at once, for a caller whose blocks no node has yet.
    pub fn expect_new_blocks(&mut self) {
        self.expects_new_blocks = true;
    }

    /// Waits longer for storage nodes that so many workers may write to at the same time.
    pub fn set_worker_count(&mut self, worker_count: u64) {
        self.nodes.worker_count = worker_count;
    }

    /// Makes the transfer prefer storage nodes on this machine and read their large blocks directly
    /// from files. The caller must then handle [`Output::ReadFile`].
    pub fn set_machine(&mut self, machine: MachineId) {
        self.machine = machine;
    }

    /// Lets the transfer open so many links to a storage node that is fast; see `side_links.rs`.
    pub(crate) fn set_links_per_node(&mut self, count: u8) {
        self.nodes.links_per_node = count;
    }

    /// Returns the cached ring.
    #[must_use]
    pub fn ring(&self) -> &RingView {
        &self.view
    }

    /// Returns the newest known garbage collection round, or 0 if none is known. Blocks that are
    /// stored from now on are stamped with this round or a later one.
    #[must_use]
    pub fn sweep_round(&self) -> u64 {
        self.sweep_round
    }

    /// Records a garbage collection round, if it is newer than the known one.
    pub fn learn_round(&mut self, round: u64) {
        self.sweep_round = self.sweep_round.max(round);
    }

    /// Returns true if no operation is in progress.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.puts.is_empty() && self.gets.is_empty() && self.registers.is_idle()
    }

    /// Starts storing blocks. Ends with [`Output::Stored`].
    pub fn put<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        blocks: Vec<SourceBlock>,
        terms: PutTerms,
        effects: &mut Vec<E>,
    ) -> Result<PutId, TransferError> {
        if self.puts.len() + self.gets.len() >= TRANSFERS {
            return Err(TransferError::TooMany);
        }
        self.last_id += 1;
        let put = PutId(self.last_id);
        self.begin_put(put, blocks, terms);
        self.advance(now, effects);
        Ok(put)
    }

    /// Supplies the block that [`Output::ReadSource`] requested.
    pub fn source_read<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        put: PutId,
        index: usize,
        content: Result<&[u8], String>,
        effects: &mut Vec<E>,
    ) {
        let parcels = content.and_then(|content| {
            Parcels::pack(content.len(), self.waiting_replicas(put, index), |record| {
                record.extend_from_slice(content);
                Ok(())
            })
        });
        self.source_packed(now, put, index, parcels, effects);
    }

    /// Works like [`Transfer::source_read`], for an owner that has made the records itself.
    pub(crate) fn source_packed<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        put: PutId,
        index: usize,
        parcels: Result<Parcels, String>,
        effects: &mut Vec<E>,
    ) {
        self.take_source(now, BlockKey { put, index }, parcels);
        self.advance(now, effects);
    }

    /// Supplies the content that [`Output::ReadFile`] requested. Pass `None` if the file could not
    /// be read; the transfer then fetches the block over the network.
    pub fn file_read<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        file: &BlockFile,
        content: Option<Vec<u8>>,
        effects: &mut Vec<E>,
    ) {
        match content {
            Some(content) => self.take_checked(now, file.with(content).check()),
            None => self.file_unreadable(now, file.wanted.node, file.wanted.key),
        }
        self.advance(now, effects);
    }

    /// Supplies the result of [`Errand::Check`].
    pub(crate) fn checked<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        checked: Checked,
        effects: &mut Vec<E>,
    ) {
        self.take_checked(now, checked);
        self.advance(now, effects);
    }

    /// Starts fetching one whole block of a known kind. Ends with [`Output::Fetched`]. `length` is
    /// the expected length, if known.
    pub fn get_block<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        block: BlockId,
        kind: BlockKind,
        length: Option<u64>,
        effects: &mut Vec<E>,
    ) -> Result<GetId, TransferError> {
        self.get_any_block(now, block, Some(kind), length, effects)
    }

    /// Works like [`Transfer::get_block`], for a block whose kind may be unknown.
    pub fn get_any_block<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        block: BlockId,
        kind: Option<BlockKind>,
        length: Option<u64>,
        effects: &mut Vec<E>,
    ) -> Result<GetId, TransferError> {
        let get = self.next_get()?;
        self.begin_block(now, get, block, kind, length);
        self.advance(now, effects);
        Ok(get)
    }

    /// Starts fetching a range of a block of content that has `length` bytes. Only the pieces that cover
    /// the range travel, unless a node can send only the whole block: that is then delivered. Ends with [`Output::Fetched`].
    pub fn get_block_range<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        block: BlockId,
        length: usize,
        range: Range<usize>,
        effects: &mut Vec<E>,
    ) -> Result<GetId, TransferError> {
        let get = self.next_get()?;
        self.begin_range(now, get, block, length, range);
        self.advance(now, effects);
        Ok(get)
    }

    /// Starts fetching a range of a file. Ends with [`Output::Fetched`].
    ///
    /// The range is clipped to the file, so `0..u64::MAX` fetches all of it. `length` is the length
    /// of the file, if known.
    pub fn get_file<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        file: FileId,
        range: Range<u64>,
        length: Option<u64>,
        effects: &mut Vec<E>,
    ) -> Result<GetId, TransferError> {
        let get = self.next_get()?;
        self.begin_file(now, get, file, range, length);
        self.advance(now, effects);
        Ok(get)
    }

    fn next_get(&mut self) -> Result<GetId, TransferError> {
        if self.puts.len() + self.gets.len() >= TRANSFERS {
            return Err(TransferError::TooMany);
        }
        self.last_id += 1;
        Ok(GetId(self.last_id))
    }

    /// Reports that the caller has consumed this many delivered bytes, so that more may be fetched.
    /// This is how a slow disk slows the network down.
    pub fn consumed<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        get: GetId,
        bytes: u64,
        effects: &mut Vec<E>,
    ) {
        self.take_consumed(now, get, bytes);
        self.advance(now, effects);
    }

    /// Ends a get without further output.
    pub fn cancel_get(&mut self, get: GetId) {
        self.forget_get(get);
    }

    /// Ends a put without further output. Blocks that were already stored remain.
    pub fn cancel_put(&mut self, put: PutId) {
        self.forget_put(put);
    }

    /// Supplies the reply to [`Output::FetchRing`]. Pass `None` if the fetch failed; the transfer
    /// then requests the ring again.
    pub fn ring_answered<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        answer: Option<RingAnswer>,
        effects: &mut Vec<E>,
    ) {
        let is_answered = answer.is_some();
        self.learn_round(answer.as_ref().map_or(0, |answer| answer.sweep_round));
        if self.view.answered(answer) {
            self.nodes.set_version(self.view.version());
            self.replan_puts();
            self.replan_gets();
        }
        for node in self.nodes.known() {
            let address = self.view.address(node);
            if address.is_some_and(|address| self.nodes.has_moved(node, address)) {
                // A node with a new address no longer counts as dead.
                self.nodes.heard(now, node);
                self.reach_again(now, node);
            }
        }
        if !is_answered {
            self.record_ring_failure_for_puts(now);
            self.record_ring_failure_for_gets(now);
        }
        self.wake_puts(now);
        self.wake_gets(now);
        self.registers.ring_answered(now, &mut self.view);
        self.advance(now, effects);
    }

    /// Handles a network event. Returns false if the event is for a link that this transfer does
    /// not own.
    pub fn handle<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<E>,
    ) -> bool {
        let link = match event {
            NetworkEvent::Connected { link, .. } | NetworkEvent::Refused { link, .. } => *link,
            NetworkEvent::Record { sender: Sender { peer: Peer::Link(link), .. }, .. }
            | NetworkEvent::Overflowing { peer: Peer::Link(link) } => *link,
            _ => return false,
        };
        if !self.nodes.owns(link) {
            return false;
        }
        // Ignore events of a link that was closed meanwhile.
        let Some(node) = self.nodes.node_of(link) else {
            return true;
        };
        let is_side = link != link.main();
        match event {
            NetworkEvent::Connected { sender, again: false, .. }
                if is_side && sender.node == node =>
            {
                self.nodes.side_link_connected(node, link);
            }
            // Only the main link tells whether the node lives.
            NetworkEvent::Connected { .. } | NetworkEvent::Refused { .. } if is_side => {
                for asked in self.nodes.side_link_failed(now, node) {
                    self.ask_again(now, node, asked);
                }
            }
            NetworkEvent::Connected { sender, again, .. } => {
                if sender.node != node {
                    let why = "another node answers at its address";
                    self.node_died(now, node, why);
                } else {
                    self.nodes.heard(now, node);
                    if self.nodes.is_holder(node) {
                        self.holder_reached();
                    }
                    if *again {
                        // The node restarted and has lost the requests in flight.
                        for asked in self.nodes.take_all(node) {
                            self.ask_again(now, node, asked);
                        }
                    }
                }
            }
            NetworkEvent::Refused { text, .. } => self.node_died(now, node, text),
            NetworkEvent::Record { record, .. } => {
                let taken = self.take_record(now, node, link, record);
                if taken.is_err() {
                    self.unexpected_records += 1;
                    self.answer_failed(now, node, record.request_id(), "an answer is malformed");
                }
            }
            // After an overflow, the dropped requests time out.
            _ => {}
        }
        self.advance(now, effects);
        true
    }

    /// Handles expired timers.
    pub fn tick<E: From<NetworkEffect>>(&mut self, now: Instant, effects: &mut Vec<E>) {
        for (node, all) in self.nodes.take_overdue(now) {
            for asked in all {
                self.request_failed(now, node, asked, UNREACHABLE);
            }
        }
        self.nodes.release(now);
        self.nodes.close_idle(now);
        self.wake_puts(now);
        self.wake_gets(now);
        self.registers.tick(now, &mut self.view);
        self.advance(now, effects);
    }

    /// Returns the time at which [`Transfer::tick`] is next due, or `now` if it is overdue.
    #[must_use]
    pub fn next_deadline(&self, now: Instant) -> Option<Instant> {
        let all = [
            self.nodes.next_deadline(),
            self.view.next_deadline(),
            self.puts.next_deadline(),
            self.gets.next_deadline(),
            self.registers.next_deadline(),
        ];
        all.into_iter().flatten().min().map(|deadline| deadline.max(now))
    }

    /// Continues under a new node UUID, with all old links closed. Resends the requests that were
    /// in flight.
    pub fn begin_as_new_node<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        effects: &mut Vec<E>,
    ) {
        for node in self.nodes.lose_links() {
            self.reach_again(now, node);
        }
        self.advance(now, effects);
    }

    /// Reopens the link to a node and resends the requests that were in flight.
    fn reach_again(&mut self, now: Instant, node: NodeId) {
        let all = self.nodes.take_all(node);
        let address = self.view.address(node).map(str::to_owned);
        let is_reached =
            address.is_some_and(|address| self.nodes.reach(now, node, &address).is_some());
        for asked in all {
            if is_reached {
                self.ask_again(now, node, asked);
            } else {
                self.request_failed(now, node, asked, "its address is not known any more");
            }
        }
    }

    /// Returns the next request or result.
    pub fn next_output(&mut self) -> Option<Output> {
        self.outputs.next_output()
    }

    /// Makes the transfer leave errands to its owner. [`Transfer::next_output`] then returns nothing
    /// while an errand is next.
    pub(crate) fn give_errands(&mut self) {
        self.outputs.gives_errands = true;
    }

    /// Returns an errand, if one is next.
    pub(crate) fn next_errand(&mut self) -> Option<Errand> {
        self.outputs.next_errand()
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        self.nodes.check_invariants();
        self.puts.check_invariants();
        self.gets.check_invariants();
        self.registers.check_invariants();
    }

    /// Starts all work that can start, and appends the resulting effects.
    fn advance<E: From<NetworkEffect>>(&mut self, now: Instant, effects: &mut Vec<E>) {
        self.start_renewals();
        self.start_puts(now);
        self.start_gets(now);
        self.send_registers(now);
        for node in self.nodes.take_waiting() {
            self.send_query(now, node);
            self.send_gets(now, node);
            let is_waiting = |it: &nodes::Node| !it.to_query.is_empty() || !it.to_get.is_empty();
            if self.nodes.get(node).is_some_and(is_waiting) {
                self.nodes.wait_on(node);
            }
        }
        self.read_sources(now);
        if self.view.take_fetch(now) {
            self.outputs.push_back(Output::FetchRing);
        }
        effects.extend(self.nodes.take_effects().map(E::from));
    }

    fn node_died(&mut self, now: Instant, node: NodeId, why: &str) {
        for asked in self.nodes.declare_down(now, node) {
            self.request_failed(now, node, asked, why);
        }
    }

    /// Retries a request on the same node.
    fn ask_again(&mut self, now: Instant, node: NodeId, asked: NodeRequest) {
        match asked {
            NodeRequest::Get(key) => self.get_again(now, node, key),
            NodeRequest::Put(key) => self.put_again(now, node, key),
            NodeRequest::Query(keys) => {
                keys.into_iter().for_each(|key| self.query_again(now, node, key))
            }
            NodeRequest::Register(key) => self.registers.ask_again(now, node, key),
        }
    }

    /// Describes a failure on one node. This client cannot know whether a silent node is dead.
    fn describe(&self, node: NodeId, why: &str) -> String {
        let address = without_key(self.view.address(node).unwrap_or_default());
        let address = address.strip_prefix("tcp://").unwrap_or(address);
        match why {
            UNREACHABLE if address.is_empty() => {
                format!("storage node {node} has left the cluster")
            }
            UNREACHABLE => format!("cannot reach {address} from here (storage node {node})"),
            _ => format!("storage node {address}: {why}"),
        }
    }

    /// Returns true if a block has waited for `limit` and must be given up. Before that, notes once
    /// why the transfer waits.
    fn is_hopeless(&mut self, now: Instant, since: Instant, limit: Duration, why: &str) -> bool {
        if now >= since + NOTE_AFTER && !std::mem::replace(&mut self.has_noted, true) {
            tracing::info!(target: node::log::NOTES, "{why}; still trying");
        }
        now >= since + limit
    }

    /// Fails a request on one node, so that another node is tried.
    fn request_failed(&mut self, now: Instant, node: NodeId, asked: NodeRequest, why: &str) {
        match asked {
            NodeRequest::Get(key) => self.get_failed(now, node, key, why),
            NodeRequest::Put(key) => self.put_failed(now, node, key, why),
            NodeRequest::Query(keys) => {
                keys.into_iter().for_each(|key| self.put_failed(now, node, key, why));
            }
            NodeRequest::Register(key) => self.registers.failed(now, node, key, why),
        }
    }
}
