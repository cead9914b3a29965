//! Reads and writes registers, the atomic shared memory on the storage nodes.
//!
//! This is the multi-writer form of Attiya, Bar-Noy and Dolev, "Sharing memory robustly in
//! message-passing systems", 1995. A majority of the replicas decides, never a list of live nodes.
//! The caller sends the requests from [`Registers::next_ask`], reports their results, and fetches
//! the ring from the masters.

mod operation;
mod result;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use node::logic::refusal::Refusal;
use proto::ids::{NodeId, RingVersion};
use proto::limits::REGISTER_VALUE_BYTES;
use proto::messages::register::{RegisterValue, RegisterWritten};
use proto::register::Tag;
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use self::operation::{Kind, Operation, RegisterReplicas};
use self::result::OPERATIONS;
pub use self::result::{RegisterError, TaggedValue};
use super::ring_view::RingView;

/// The delay before retrying a request that did not fit into the send queue.
const CAPACITY_PAUSE: Duration = Duration::from_millis(5);

/// The delay before retrying a replica that is unreachable.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The ID of an operation, unique within its [`Registers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OperationId(pub u64);

/// An operation on a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterRequest {
    /// Read the value.
    Read,
    /// Write a value.
    Write {
        /// The writer's UUID. It must be new at each start of the program, because writes are
        /// numbered from 1.
        writer: u128,
        /// At most [`REGISTER_VALUE_BYTES`].
        value: Vec<u8>,
    },
    /// Read one node's replica and ignore the others. For inspection only: the value may be stale.
    Local(NodeId),
}

/// The key that matches a replica's reply to its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct AskKey {
    operation: OperationId,
    round: u32,
}

/// A request to send to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The storage node to send it to.
    pub to: NodeId,
    /// The key to pass back with the result.
    pub key: AskKey,
    /// The record, without a request id.
    pub record: Vec<u8>,
}

/// An operation that ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ended {
    pub operation: OperationId,
    /// The value that was read or written, or the error.
    pub result: Result<TaggedValue, RegisterError>,
}

/// The register operations in progress.
///
/// After each call, the owner must send all requests from [`Registers::next_ask`], drain
/// [`Registers::next_ended`], and call [`Registers::tick`] at [`Registers::next_deadline`].
#[derive(Debug, Default)]
pub struct Registers {
    operations: BTreeMap<OperationId, (Operation, Option<NodeId>)>,
    last_operation: u64,
    last_write: u64,
    /// The nodes that had not replied when their last operation ended. This only affects the order
    /// of requests, never which replies count.
    slow: BTreeSet<NodeId>,
    asks: VecDeque<Ask>,
    ended: VecDeque<Ended>,
}

impl Registers {
    /// Returns true if no operation is in progress.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.operations.is_empty()
    }

    /// Starts an operation that ends within the timeout `timeout`.
    ///
    /// # Errors
    /// [`RegisterError::TooLong`] and [`RegisterError::TooMany`].
    pub fn begin(
        &mut self,
        now: Instant,
        view: &mut RingView,
        address: u64,
        request: RegisterRequest,
        timeout: Duration,
    ) -> Result<OperationId, RegisterError> {
        if self.operations.len() >= OPERATIONS {
            return Err(RegisterError::TooMany);
        }
        let (kind, only) = match request {
            RegisterRequest::Read => (Kind::Read, None),
            RegisterRequest::Local(node) => (Kind::Local, Some(node)),
            RegisterRequest::Write { value, .. } if value.len() > REGISTER_VALUE_BYTES => {
                return Err(RegisterError::TooLong { length: value.len() });
            }
            RegisterRequest::Write { writer, value } => {
                self.last_write += 1;
                (Kind::Write { writer, number: self.last_write, value }, None)
            }
        };
        self.last_operation += 1;
        let id = OperationId(self.last_operation);
        self.operations.insert(id, (Operation::new(address, kind, now + timeout), only));
        self.place(now, view, id);
        Ok(id)
    }

    /// Assigns the replicas of an operation from the known ring.
    fn place(&mut self, now: Instant, view: &mut RingView, id: OperationId) {
        let Some((operation, only)) = self.operations.get_mut(&id) else { return };
        let Some(known) = view.known() else {
            view.want_again();
            return;
        };
        let mut place = RegisterReplicas::of(known, operation.address);
        if let Some(node) = *only {
            if !known.addresses.contains_key(&node) {
                return self.end(id, Err(RegisterError::NoNode { node }));
            }
            place.replicas = vec![node];
        }
        operation.place(now, place, &self.slow);
        if operation.is_lost() {
            view.want_refresh(now);
        }
        self.advance(now, id);
    }

    /// Updates all operations after the masters sent the ring, which may be unchanged.
    pub fn ring_answered(&mut self, now: Instant, view: &mut RingView) {
        self.slow.retain(|node| view.address(*node).is_some());
        let all: Vec<OperationId> = self.operations.keys().copied().collect();
        for id in all {
            self.place(now, view, id);
        }
    }

    /// Ends an operation if its result is decided, and otherwise queues the requests that are due.
    fn advance(&mut self, now: Instant, id: OperationId) {
        let Some((operation, _)) = self.operations.get_mut(&id) else { return };
        if let Some(result) = operation.decide(now) {
            return self.end(id, result);
        }
        let asks = operation.asks(now);
        let key = AskKey { operation: id, round: operation.round };
        self.asks.extend(asks.into_iter().map(|(to, record)| Ask { to, key, record }));
    }

    fn end(&mut self, operation: OperationId, result: Result<TaggedValue, RegisterError>) {
        if let Some((ended, _)) = self.operations.remove(&operation) {
            ended.note_slow(&mut self.slow);
        }
        self.ended.push_back(Ended { operation, result });
    }

    /// Returns the next request to send.
    pub fn next_ask(&mut self) -> Option<Ask> {
        self.asks.pop_front()
    }

    /// Returns the next operation that ended.
    pub fn next_ended(&mut self) -> Option<Ended> {
        self.ended.pop_front()
    }

    fn of(&mut self, key: AskKey) -> Option<&mut Operation> {
        let (operation, _) = self.operations.get_mut(&key.operation)?;
        (operation.round == key.round).then_some(operation)
    }

    /// Handles a replica's reply to a read.
    pub fn take_value(
        &mut self,
        now: Instant,
        view: &mut RingView,
        (node, key): (NodeId, AskKey),
        answer: &RegisterValue,
        value: &[u8],
    ) {
        let tag = Tag {
            sequence: answer.sequence,
            writer: answer.writer_uuid.value(),
            operation: answer.operation,
        };
        let answers = (answer.register_address, RingVersion(answer.ring_version));
        if let Some(operation) = self.answered(now, view, node, key, answers) {
            operation.take_value(node, TaggedValue { tag, value: value.to_vec() });
            self.advance(now, key.operation);
        }
    }

    /// Handles a replica's confirmation of a write.
    pub fn take_written(
        &mut self,
        now: Instant,
        view: &mut RingView,
        (node, key): (NodeId, AskKey),
        answer: &RegisterWritten,
    ) {
        let answers = (answer.register_address, RingVersion(answer.ring_version));
        if let Some(operation) = self.answered(now, view, node, key, answers) {
            operation.take_written(node);
            self.advance(now, key.operation);
        }
    }

    /// Returns the operation that a reply belongs to. A reply for another register or ring version
    /// counts as a refusal.
    fn answered(
        &mut self,
        now: Instant,
        view: &mut RingView,
        node: NodeId,
        key: AskKey,
        (address, version): (u64, RingVersion),
    ) -> Option<&mut Operation> {
        let operation = self.of(key)?;
        if operation.address != address || !operation.accepts_version(version) {
            let text = "it answers by another version of the ring";
            let refusal = Refusal::new(ErrorCode::StaleRing, 0, text);
            self.refused(now, view, (node, key), &refusal);
            return None;
        }
        self.of(key)
    }

    /// Handles a replica's refusal. If the replica uses another ring version, requests the ring
    /// from the masters. The other replicas may suffice meanwhile.
    pub fn refused(
        &mut self,
        now: Instant,
        view: &mut RingView,
        (node, key): (NodeId, AskKey),
        refusal: &Refusal,
    ) {
        if self.of(key).is_some_and(|operation| operation.refused(now, node, refusal)) {
            view.want_again();
        }
        self.advance(now, key.operation);
    }

    /// Schedules a quick retry of a request that did not fit into the send queue.
    pub fn not_sent(&mut self, now: Instant, node: NodeId, key: AskKey) {
        if let Some(operation) = self.of(key) {
            operation.failed(node, now + CAPACITY_PAUSE, "");
        }
    }

    /// Schedules a retry of a request that will not get a reply.
    pub fn failed(&mut self, now: Instant, node: NodeId, key: AskKey, why: &str) {
        if let Some(operation) = self.of(key) {
            operation.failed(node, now + RETRY_DELAY, why);
        }
    }

    /// Resends a request that was lost with its connection, after reconnecting.
    pub fn ask_again(&mut self, now: Instant, node: NodeId, key: AskKey) {
        if let Some(operation) = self.of(key) {
            operation.failed(node, now, "");
        }
        self.advance(now, key.operation);
    }

    /// Retries unanswered requests and fails operations that have timed out.
    pub fn tick(&mut self, now: Instant, view: &mut RingView) {
        let is_due = |it: &(&OperationId, &(Operation, _))| it.1.0.deadline() <= now;
        let due: Vec<OperationId> =
            self.operations.iter().filter(is_due).map(|(id, _)| *id).collect();
        if !due.is_empty() {
            // Unresponsive replicas may be gone, and the register may have moved.
            view.want_refresh(now);
        }
        for id in due {
            match self.operations.get(&id) {
                Some((operation, _)) if operation.until <= now => {
                    let failure = match view.known() {
                        None => RegisterError::NoRing,
                        Some(_) => operation.failure(),
                    };
                    self.end(id, Err(failure));
                }
                _ => self.advance(now, id),
            }
        }
    }

    /// Returns the time at which [`Registers::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.operations.values().map(|(operation, _)| operation.deadline()).min()
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        assert!(self.operations.len() <= OPERATIONS, "operations are bounded");
        for (operation, _) in self.operations.values() {
            operation.check_invariants();
        }
    }
}
