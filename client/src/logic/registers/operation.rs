//! The state machine of one register operation.
//!
//! A write reads the tags of a majority, then stores the value with a higher tag at a majority. A
//! read fetches the values of a majority. If the highest value is not yet on a majority, the reader
//! writes it back before returning it, so that no later read returns an older value.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::refusal::Refusal;
use proto::ids::{NodeId, RingVersion};
use proto::messages::register::{RegisterRead, RegisterWrite};
use proto::record::encode;
use proto::register::{Tag, majority, part_count, part_of, replicas};
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};
use proto::wire::WireUuid;

use super::result::{RegisterError, TaggedValue};
use crate::logic::rings::RingAnswer;

/// The time after which a request is resent, in case it was lost. It doubles with each attempt, up
/// to [`DOUBLINGS`] times.
const TIMEOUT: Duration = Duration::from_millis(300);

const DOUBLINGS: u32 = 4;

/// The delay before a slow replica is queried too. It is an estimate of several round trips within
/// a site, and it is all that the death of a replica costs one operation.
pub(super) const HEAD_START: Duration = Duration::from_millis(2);

/// The minimum delay before retrying a replica that refused a request.
const RETRY_DELAY: Duration = Duration::from_millis(50);

/// The maximum delay that a replica may request.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The kind of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    /// Stores the value under a tag of this writer and number.
    Write {
        writer: u128,
        number: u64,
        value: Vec<u8>,
    },
    /// Reads the replica of one node.
    Local,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    /// Reading the replicas. Holds the highest value so far.
    Ask(TaggedValue),
    /// Storing this value. Its tag stays the same across retries and ring versions.
    Store(TaggedValue),
}

/// The progress of one replica in this round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplicaProgress {
    /// The request is due at this time.
    Due(Instant),
    /// The request was sent and will be resent at this time.
    Asked(Instant),
    /// The replica has this tag durably.
    Has(Tag),
    /// The replica uses another ring version.
    Stale,
    /// The replica refused permanently.
    Refused,
}

#[derive(Clone, Copy, Debug)]
struct Replica {
    heard: ReplicaProgress,
    attempts: u32,
}

/// An operation in progress.
#[derive(Debug)]
pub(super) struct Operation {
    pub(super) address: u64,
    kind: Kind,
    phase: Phase,
    /// The current round. Replies to earlier rounds are ignored, because they belong to other
    /// requests.
    pub(super) round: u32,
    version: RingVersion,
    replicas: BTreeMap<NodeId, Replica>,
    pub(super) until: Instant,
    /// The last error.
    why: String,
}

impl Operation {
    pub(super) fn new(address: u64, kind: Kind, until: Instant) -> Operation {
        Operation {
            address,
            kind,
            phase: Phase::Ask(TaggedValue::default()),
            round: 0,
            version: RingVersion(0),
            replicas: BTreeMap::new(),
            until,
            why: String::new(),
        }
    }

    /// Returns true if the operation has no replicas.
    pub(super) fn is_lost(&self) -> bool {
        self.replicas.is_empty()
    }

    /// Sets the replicas from the current ring. A new version discards all replies of the old
    /// replicas, but keeps the chosen tag.
    pub(super) fn place(&mut self, now: Instant, place: RegisterReplicas, slow: &BTreeSet<NodeId>) {
        if place.version == self.version && !self.is_lost() {
            for replica in self.replicas.values_mut() {
                if replica.heard == ReplicaProgress::Stale {
                    // Either the replica or the masters are behind.
                    replica.heard = ReplicaProgress::Due(now + RETRY_DELAY);
                }
            }
            return;
        }
        self.version = place.version;
        let new = Replica { heard: ReplicaProgress::Due(now), attempts: 0 };
        self.replicas = place.replicas.into_iter().map(|node| (node, new)).collect();
        if let Phase::Ask(highest) = &mut self.phase {
            *highest = TaggedValue::default();
            self.spare(now, slow);
        }
        self.round += 1;
    }

    /// Delays the requests to slow replicas, as long as the others form a majority. Writes still go
    /// to all replicas at once.
    fn spare(&mut self, now: Instant, slow: &BTreeSet<NodeId>) {
        let spare_count = self.replicas.len().saturating_sub(majority(self.replicas.len()));
        let slow = self.replicas.iter_mut().filter(|(node, _)| slow.contains(node));
        for (_, replica) in slow.take(spare_count) {
            replica.heard = ReplicaProgress::Due(now + HEAD_START);
        }
    }

    /// Records the replicas that have not replied as slow, at the end of the operation.
    pub(super) fn note_slow(&self, slow: &mut BTreeSet<NodeId>) {
        for (node, replica) in &self.replicas {
            match replica.heard {
                ReplicaProgress::Has(_) => slow.remove(node),
                _ => slow.insert(*node),
            };
        }
    }

    /// Returns the time of the next request or of the timeout.
    pub(super) fn deadline(&self) -> Instant {
        let due = |replica: &Replica| match replica.heard {
            ReplicaProgress::Due(at) | ReplicaProgress::Asked(at) => Some(at),
            ReplicaProgress::Has(_) | ReplicaProgress::Stale | ReplicaProgress::Refused => None,
        };
        self.replicas.values().filter_map(due).fold(self.until, Instant::min)
    }

    /// Returns the requests that are due now, each with its target node.
    pub(super) fn asks(&mut self, now: Instant) -> Vec<(NodeId, Vec<u8>)> {
        let mut asks = Vec::new();
        let mut record = None;
        for (node, replica) in &mut self.replicas {
            match replica.heard {
                ReplicaProgress::Due(at) | ReplicaProgress::Asked(at) if at <= now => {}
                _ => continue,
            }
            let timeout = TIMEOUT.times(1 << replica.attempts.min(DOUBLINGS));
            replica.attempts = replica.attempts.saturating_add(1);
            replica.heard = ReplicaProgress::Asked(now + timeout);
            let of = (self.address, self.version, &self.kind);
            let record = record.get_or_insert_with(|| record_of(of, &self.phase));
            asks.push((*node, record.clone()));
        }
        asks
    }

    /// Schedules a retry for a replica whose request failed or was lost.
    pub(super) fn failed(&mut self, node: NodeId, again: Instant, why: &str) {
        let Some(replica) = self.replicas.get_mut(&node) else { return };
        if let ReplicaProgress::Asked(_) = replica.heard {
            replica.heard = ReplicaProgress::Due(again);
            if !why.is_empty() {
                self.why = format!("storage node {node}: {why}");
            }
        }
    }

    /// Handles a replica's refusal. Returns true if the replica uses another ring version.
    pub(super) fn refused(&mut self, now: Instant, node: NodeId, refusal: &Refusal) -> bool {
        let Some(replica) = self.replicas.get_mut(&node) else { return false };
        if let ReplicaProgress::Has(_) = replica.heard {
            // The request was sent twice, and the replica has already replied.
            return false;
        }
        self.why = format!("storage node {node}: {}", refusal.text);
        let is_stale = refusal.code == ErrorCode::StaleRing;
        replica.heard = match refusal.code {
            ErrorCode::StaleRing => ReplicaProgress::Stale,
            // A full disk will not be freed soon, so retries would only use up the timeout.
            ErrorCode::DiskFull => ReplicaProgress::Refused,
            code if code.is_retryable() => {
                ReplicaProgress::Due(now + refusal.retry_after.clamp(RETRY_DELAY, MAX_RETRY_DELAY))
            }
            _ => ReplicaProgress::Refused,
        };
        is_stale
    }

    /// Records a replica's reply in the read phase.
    pub(super) fn take_value(&mut self, node: NodeId, found: TaggedValue) {
        if let Phase::Ask(highest) = &mut self.phase
            && let Some(replica) = self.replicas.get_mut(&node)
        {
            replica.heard = ReplicaProgress::Has(found.tag);
            if found.tag > highest.tag {
                *highest = found;
            }
        }
    }

    /// Records that a replica has the stored value or a higher one.
    pub(super) fn take_written(&mut self, node: NodeId) {
        if let Phase::Store(stored) = &self.phase
            && let Some(replica) = self.replicas.get_mut(&node)
        {
            replica.heard = ReplicaProgress::Has(stored.tag);
        }
    }

    /// Returns true if a reply with this ring version is valid for the operation.
    pub(super) fn accepts_version(&self, version: RingVersion) -> bool {
        version == self.version || self.kind == Kind::Local
    }

    /// Evaluates the replies so far. Returns the result, or `None` if the operation continues.
    pub(super) fn decide(&mut self, now: Instant) -> Option<Result<TaggedValue, RegisterError>> {
        let needed = majority(self.replicas.len());
        let refusals = self.count(|heard| heard == ReplicaProgress::Refused);
        if !self.is_lost() && self.replicas.len() - refusals < needed {
            return Some(Err(self.failure()));
        }
        match &self.phase {
            Phase::Store(stored) => {
                let holders = self.count(|heard| heard == ReplicaProgress::Has(stored.tag));
                (holders >= needed).then(|| Ok(stored.clone()))
            }
            Phase::Ask(highest) => {
                let answers = self.count(|heard| matches!(heard, ReplicaProgress::Has(_)));
                let holders = self.count(|heard| heard == ReplicaProgress::Has(highest.tag));
                if answers < needed {
                    return None;
                }
                if holders >= needed && !matches!(self.kind, Kind::Write { .. }) {
                    return Some(Ok(highest.clone()));
                }
                let highest = highest.clone();
                self.store(now, highest)
            }
        }
    }

    /// Starts the second phase.
    fn store(
        &mut self,
        now: Instant,
        highest: TaggedValue,
    ) -> Option<Result<TaggedValue, RegisterError>> {
        let stored = match &mut self.kind {
            Kind::Read | Kind::Local => highest,
            Kind::Write { writer, number, value } => {
                let Some(sequence) = highest.tag.sequence.checked_add(1) else {
                    "its tag is the highest that there is".clone_into(&mut self.why);
                    return Some(Err(self.failure()));
                };
                let tag = Tag { sequence, writer: *writer, operation: *number };
                TaggedValue { tag, value: std::mem::take(value) }
            }
        };
        for replica in self.replicas.values_mut() {
            // A replica that reported this tag already has it durably.
            if replica.heard != ReplicaProgress::Has(stored.tag) {
                *replica = Replica { heard: ReplicaProgress::Due(now), attempts: 0 };
            }
        }
        self.phase = Phase::Store(stored);
        self.round += 1;
        None
    }

    fn count(&self, is_counted: impl Fn(ReplicaProgress) -> bool) -> usize {
        self.replicas.values().filter(|replica| is_counted(replica.heard)).count()
    }

    /// Returns the error for an operation that did not succeed.
    pub(super) fn failure(&self) -> RegisterError {
        let why = if self.is_lost() {
            "the ring has no storage nodes".to_owned()
        } else if self.why.is_empty() {
            "no majority of its replicas answers".to_owned()
        } else {
            self.why.clone()
        };
        let is_write = matches!(self.kind, Kind::Write { .. });
        match self.phase {
            // Other clients may still read the value from one replica and write it back.
            Phase::Store(_) if is_write => {
                RegisterError::OutcomeUnknown { address: self.address, why }
            }
            _ => RegisterError::Unavailable { address: self.address, why },
        }
    }

    pub(super) fn check_invariants(&self) {
        if let Phase::Ask(highest) = &self.phase {
            let reported = self.replicas.values().filter_map(|replica| match replica.heard {
                ReplicaProgress::Has(tag) => Some(tag),
                _ => None,
            });
            assert_eq!(
                highest.tag,
                reported.max().unwrap_or_default(),
                "the highest tag that was reported"
            );
        }
    }
}

fn record_of((address, version, kind): (u64, RingVersion, &Kind), phase: &Phase) -> Vec<u8> {
    match phase {
        Phase::Ask(_) => {
            let is_write = matches!(kind, Kind::Write { .. });
            let read = RegisterRead {
                register_address: address,
                ring_version: version.0,
                wants_value: u8::from(!is_write),
                is_local: u8::from(*kind == Kind::Local),
                ..Default::default()
            };
            encode(&read, &[])
        }
        Phase::Store(TaggedValue { tag, value }) => {
            let write = RegisterWrite {
                register_address: address,
                ring_version: version.0,
                sequence: tag.sequence,
                writer_uuid: WireUuid::new(tag.writer),
                operation: tag.operation,
                ..Default::default()
            };
            encode(&write, &[value])
        }
    }
}

/// The replicas of a register in one ring version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct RegisterReplicas {
    version: RingVersion,
    pub(super) replicas: Vec<NodeId>,
}

impl RegisterReplicas {
    pub(super) fn of(known: &RingAnswer, address: u64) -> RegisterReplicas {
        let part = part_of(address, part_count(&known.ring));
        match known.of_part(part) {
            Some(ring) => {
                RegisterReplicas { version: ring.version(), replicas: replicas(ring, part) }
            }
            None => RegisterReplicas { version: known.ring.version(), replicas: Vec::new() },
        }
    }
}
