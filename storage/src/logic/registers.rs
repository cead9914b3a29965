//! Serves this node's register replicas, and moves shards when the ring changes.
//!
//! - `replica.rs` handles reads, writes, seals and copies, using the durable state in `copies.rs`.
//! - `mover.rs` seals, copies and activates shards.
//! - `shards.rs` maps shards to nodes for each ring version.
//!
//! A replica returns only durable values. It serves a shard only under the shard's active version,
//! and only until it has sealed that version. See `docs/internals/decisions/storage/registers.md` for the
//! protocol.

mod copies;
mod driving;
mod frames;
mod mover;
mod replica;
mod shards;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use fastrand::Rng;
use node::logic::network::Peer;
use node::logic::refusal::Refusal;
use proto::ids::{NodeId, RequestId, RingVersion, StoreId};
use proto::limits;
use proto::messages::node::RegisterActivate;
use proto::messages::register::{RegisterCopied, RegisterSealed};
use proto::record::{self, Message, Record};
use proto::register::Part;
use proto::ring::Ring;
use proto::time::Instant;
use proto::wire::bytes_of;

use self::copies::{Copies, Page};
use self::mover::{Mover, ReplicaCommand, ReplicaRequest};
use self::shards::Shards;
use super::Ticket;
use super::admission::{Admission, Bounds};
use super::register_changes::{Change, ChangeError, Job, JobDone, Recovered};
use super::requester::Requester;

/// The limits for changes that are waiting for the disk.
const BOUNDS: Bounds =
    Bounds { peer_count: 1024, peer_bytes: 16 << 20, count: 4096, bytes: 64 << 20 };

/// The maximum number of registers that one change deletes.
const FORGET_COUNT: usize = 4096;

/// An effect that the registers request.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum RegisterEffect {
    /// Makes a change durable. Completed by [`Registers::done`].
    Change(Job),
    /// Sends a reply.
    Answer(Requester, Vec<u8>),
    /// Refuses a request.
    Refuse(Requester, Refusal),
    /// Sends a request to another storage node.
    Ask(NodeId, Vec<u8>),
    /// Sends a request to the leader.
    AskLeader(Vec<u8>),
    /// Fetches the ring from the masters soon.
    AskRing,
}

/// The source of a request to this replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Origin {
    /// A client or another node.
    Asker(Requester),
    /// This node's mover.
    Mover(RequestId),
}

/// The reason for a change, which determines the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Purpose {
    Write { requester: Requester, address: u64 },
    Seal { origin: Origin, part: Part, version: RingVersion, first_address: u64 },
    Copy { origin: Origin, part: Part, version: RingVersion },
    Forget,
}

/// A change that is waiting for the disk.
#[derive(Debug)]
struct Pending {
    purpose: Purpose,
    change: Change,
    /// The peer and the bytes to release from admission control.
    admitted: Option<(Peer, usize)>,
}

/// The registers of a storage node.
#[derive(Debug)]
pub(super) struct Registers {
    parts: Shards,
    copies: Copies,
    /// The highest version that each shard refuses: it is sealed, or its seal is being written.
    refused: BTreeMap<Part, RingVersion>,
    mover: Mover,
    changes: Admission,
    pending: BTreeMap<Ticket, Pending>,
    next_ticket: u64,
    /// The shard whose registers are being deleted. It accepts nothing until that is durable,
    /// because new values would be deleted too.
    forgetting: Option<Part>,
    is_damaged: bool,
    rng: Rng,
}

impl Registers {
    pub(super) fn new(node: NodeId, store: StoreId, mut rng: Rng) -> Registers {
        Registers {
            parts: Shards::new(node, store),
            copies: Copies::default(),
            refused: BTreeMap::new(),
            mover: Mover::new(rng.fork()),
            changes: Admission::new(BOUNDS),
            pending: BTreeMap::new(),
            next_ticket: 0,
            forgetting: None,
            is_damaged: false,
            rng,
        }
    }

    /// Loads the state that recovery found. Call this before anything else.
    pub(super) fn recover(&mut self, recovered: Recovered) {
        self.is_damaged = recovered.is_damaged;
        self.refused.extend(recovered.seals.iter().copied());
        self.copies.recover(recovered);
    }

    /// Updates the ring versions that are still in use, and the active version of each shard.
    pub(super) fn learn(
        &mut self,
        now: Instant,
        rings: &[&Ring],
        active: &[RingVersion],
        acts: &mut Vec<RegisterEffect>,
    ) {
        self.parts.learn(rings, active);
        self.copies.divide(self.parts.count());
        self.mover.learn(now, &self.parts);
        self.forget(acts);
        self.tick(now, acts);
    }

    /// Starts the work that is due.
    pub(super) fn tick(&mut self, now: Instant, acts: &mut Vec<RegisterEffect>) {
        self.mover.tick(now, &self.parts);
        self.pump(now, acts);
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.mover.next_deadline()
    }

    /// Sends the mover's requests. Requests to this node are handled directly.
    fn pump(&mut self, now: Instant, acts: &mut Vec<RegisterEffect>) {
        loop {
            let asks = self.mover.take_asks();
            if asks.is_empty() {
                break;
            }
            asks.into_iter().for_each(|ask| self.ask(now, ask, acts));
        }
        let moves = self.mover.take_finished(now);
        if !moves.is_empty() {
            let activate = RegisterActivate::default();
            acts.push(RegisterEffect::AskLeader(record::encode(&activate, &[bytes_of(&moves)])));
        }
    }

    fn ask(&mut self, now: Instant, ask: ReplicaRequest, acts: &mut Vec<RegisterEffect>) {
        let ReplicaRequest { node, request_id, part, what } = ask;
        if node == self.parts.node() {
            let origin = Origin::Mover(request_id);
            return match what {
                ReplicaCommand::Seal { version, first_address } => {
                    self.seal(now, origin, part, version, first_address, acts);
                }
                ReplicaCommand::Copy { version, registers } => {
                    self.copy(now, origin, part, version, registers, acts);
                }
            };
        }
        let mut record = match what {
            ReplicaCommand::Seal { version, first_address } => {
                frames::encode_seal(part, version, first_address)
            }
            ReplicaCommand::Copy { version, registers } => {
                frames::encode_copy(part, version, &registers)
            }
        };
        record::set_request_id(&mut record, request_id);
        acts.push(RegisterEffect::Ask(node, record));
    }

    /// Returns true if this request went to this node. Another node may have its address by now.
    pub(super) fn was_sent_to(&self, request_id: RequestId, node: NodeId) -> bool {
        self.mover.was_sent_to(request_id, node)
    }

    /// Handles a reply from another replica.
    pub(super) fn answered(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        acts: &mut Vec<RegisterEffect>,
    ) {
        let request_id = record.request_id();
        match record.message_type() {
            RegisterSealed::TYPE => {
                let Ok((sealed, [entries, values])) = record.open::<RegisterSealed, 2>() else {
                    return;
                };
                let count = self.parts.count();
                let part = Part(sealed.part);
                match frames::read_registers(part, count, entries, values) {
                    Some(registers) => {
                        let page = Page { registers, has_more: sealed.has_more != 0 };
                        self.mover.sealed(now, request_id, page, &self.parts);
                    }
                    None => tracing::warn!(part = part.0, "a page of registers makes no sense"),
                }
            }
            RegisterCopied::TYPE => self.mover.copied(now, request_id, &self.parts),
            _ => {}
        }
        self.tick(now, acts);
    }

    /// Handles the leader's reply to an activation. The leader has applied it, or another change
    /// came first.
    pub(super) fn activated(&mut self, now: Instant, acts: &mut Vec<RegisterEffect>) {
        self.mover.reported();
        acts.push(RegisterEffect::AskRing);
        self.pump(now, acts);
    }

    /// Handles a refusal from another replica.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        request_id: RequestId,
        refusal: &Refusal,
        acts: &mut Vec<RegisterEffect>,
    ) {
        if self.mover.refused(now, request_id, refusal) {
            acts.push(RegisterEffect::AskRing);
        }
        self.tick(now, acts);
    }

    /// Handles the result of writing a change.
    ///
    /// # Panics
    /// Panics if the ticket is unknown, which is a bug.
    pub(super) fn done(&mut self, now: Instant, done: JobDone, acts: &mut Vec<RegisterEffect>) {
        let Some(pending) = self.pending.remove(&done.ticket) else {
            panic!("the disk changed registers under a ticket that no change has");
        };
        if let Some((peer, bytes)) = pending.admitted {
            self.changes.release(peer, bytes);
        }
        if done.result.is_ok() {
            self.copies.apply(pending.change);
        }
        if pending.purpose == Purpose::Forget {
            self.forgetting = None;
            // After an error, the next ring reply triggers a retry.
            if done.result.is_ok() {
                self.forget(acts);
            }
        }
        self.finish(now, pending.purpose, done.result, acts);
        self.tick(now, acts);
    }

    /// Deletes the next batch of registers of shards that have moved away.
    fn forget(&mut self, acts: &mut Vec<RegisterEffect>) {
        if self.forgetting.is_some() || self.is_damaged {
            return;
        }
        let mut left = self.parts.all().filter(|&part| !self.parts.is_kept(part));
        let found = left.find_map(|part| {
            let addresses = self.copies.addresses(part, FORGET_COUNT);
            if addresses.is_empty() {
                return None;
            }
            let active = self.parts.active(part)?;
            // Seal below the active version, so that this replica never reports the shard as empty.
            let version = RingVersion(active.0.checked_sub(1)?);
            Some((part, version, addresses))
        });
        let Some((part, version, addresses)) = found else { return };
        self.leave(part, version);
        self.forgetting = Some(part);
        let change = Change::Forget { part, version, addresses };
        self.change(Purpose::Forget, change, None, acts);
    }

    fn change(
        &mut self,
        purpose: Purpose,
        change: Change,
        admitted: Option<(Peer, usize)>,
        acts: &mut Vec<RegisterEffect>,
    ) {
        let ticket = Ticket(self.next_ticket);
        self.next_ticket += 1;
        self.pending.insert(ticket, Pending { purpose, change: change.clone(), admitted });
        acts.push(RegisterEffect::Change(Job { ticket, change }));
    }

    /// Describes damage or pending moves. Returns `None` if there are none.
    pub(super) fn explain(&self) -> Option<String> {
        if self.is_damaged {
            return Some(ChangeError::Damaged.to_string());
        }
        let count = self.mover.count();
        (count > 0).then(|| format!("{count} parts of the registers are to be moved"))
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub(super) fn check_invariants(&self) {
        self.changes.check_invariants();
        self.mover.check_invariants();
        let admitted = self.pending.values().filter(|pending| pending.admitted.is_some());
        assert_eq!(admitted.count(), self.changes.count(), "changes that are admitted and pending");
        for part in self.parts.all() {
            let sealed = self.copies.sealed(part);
            assert!(sealed <= self.refused.get(&part).copied(), "{part:?} is sealed and served");
        }
    }
}

const _: () = assert!(limits::REGISTER_PAGE_BYTES < BOUNDS.peer_bytes);
