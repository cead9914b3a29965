//! Numbers telemetry publications so that subscribers can recover lost ones.
//!
//! PUB/SUB silently drops messages that it cannot deliver. A node therefore numbers its
//! publications and keeps enough of them to answer a snapshot request ([`Publications`]). A
//! subscriber ([`Updates`]) delivers publications in order. After a gap it buffers them, requests a
//! snapshot and resumes from there (the Clone pattern). It gets each node's newest status and every
//! alert that the node still keeps, each exactly once.
//!
//! See [`crate::pubsub`] for the sockets and links.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use proto::catalogue::Numbered;
use proto::ids::{Generation, Incarnation, NodeId, RequestId};
use proto::limits;
use proto::messages::telemetry::{TelemetryAlert, TelemetrySnapshot, TelemetryStatus};
use proto::record::{self, Record, RecordError, Records};
use proto::status::Role;
use proto::time::{Duration, Instant};

/// The maximum size of a status in bytes. A node sends one every two seconds, so it must be small.
pub const STATUS_BYTES: usize = 1 << 20;

/// The number of alerts that a node keeps for subscribers that missed them.
pub const ALERTS_KEPT: usize = 100;

/// The maximum number of nodes that one subscriber follows, twice the largest planned cluster.
pub const PUBLISHERS: usize = 20_000;

/// The maximum number of publications per node that are buffered after a gap.
const HELD: usize = 64;

/// The maximum bytes buffered after gaps, over all nodes.
const HELD_BYTES: usize = 32 << 20;

/// The timeout of the first snapshot request. It doubles with each retry, but only up to 8 times
/// this value, so that a subscriber catches up within seconds after a long outage.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The number of times that the timeout doubles.
const DOUBLINGS: u32 = 3;

/// The number of unanswered requests after which the subscriber waits for the node's next
/// publication.
const REQUESTS: u32 = 8;

const _: () = assert!(
    STATUS_BYTES + ALERTS_KEPT * (limits::ERROR_TEXT_BYTES + limits::FIXED_PART_BYTES)
        < limits::FRAME_BYTES - 2 * limits::FIXED_PART_BYTES
);
const _: () = assert!(STATUS_BYTES + limits::FIXED_PART_BYTES < HELD_BYTES);

/// The severity of an alert.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum AlertLevel {
    /// A state change that an operator can read about later.
    Change = 1,
    /// Unexpected, but handled.
    Unexpected = 2,
    /// A person must act.
    Act = 3,
}

impl AlertLevel {
    /// Converts a wire value to a level, or returns `None` if it is unknown.
    #[must_use]
    pub const fn from_wire(value: u8) -> Option<AlertLevel> {
        match value {
            1 => Some(AlertLevel::Change),
            2 => Some(AlertLevel::Unexpected),
            3 => Some(AlertLevel::Act),
            _ => None,
        }
    }
}

/// The publisher's state for the current incarnation: sequence number, newest status and recent
/// alerts.
#[derive(Clone, Debug)]
pub struct Publications {
    node: NodeId,
    role: Role,
    incarnation: Incarnation,
    last_sequence: u64,
    status: Option<Vec<u8>>,
    alerts: VecDeque<Vec<u8>>,
}

impl Publications {
    /// Creates the state of a node that has not published yet.
    #[must_use]
    pub fn new(node: NodeId, role: Role, incarnation: Incarnation) -> Publications {
        Publications {
            node,
            role,
            incarnation,
            last_sequence: 0,
            status: None,
            alerts: VecDeque::new(),
        }
    }

    /// Numbers a status, stores it as the newest, and returns the record to publish.
    ///
    /// # Panics
    /// If `json` is larger than [`STATUS_BYTES`].
    pub fn status(&mut self, json: &[u8]) -> &[u8] {
        assert!(json.len() <= STATUS_BYTES, "a status of {} bytes", json.len());
        let status = TelemetryStatus {
            role: self.role.to_wire(),
            incarnation: self.incarnation.0,
            ..Default::default()
        };
        let record = self.numbered(record::encode(&status, &[json]));
        self.status.insert(record)
    }

    /// Numbers and stores an alert, and returns the record to publish. The text is truncated to
    /// [`limits::ERROR_TEXT_BYTES`].
    pub fn alert(&mut self, level: AlertLevel, text: &str) -> &[u8] {
        let text = &text[..text.floor_char_boundary(limits::ERROR_TEXT_BYTES)];
        let alert = TelemetryAlert {
            role: self.role.to_wire(),
            incarnation: self.incarnation.0,
            level: level as u8,
            ..Default::default()
        };
        let record = self.numbered(record::encode(&alert, &[text.as_bytes()]));
        if self.alerts.len() == ALERTS_KEPT {
            self.alerts.pop_front();
        }
        self.alerts.push_back(record);
        self.alerts.back().map_or(&[], Vec::as_slice)
    }

    /// Returns the reply to a `telemetry_snapshot_request`. Send it on the request's connection.
    #[must_use]
    pub fn snapshot(&self, request_id: RequestId) -> Vec<u8> {
        let records: Vec<u8> = self.status.iter().chain(&self.alerts).flatten().copied().collect();
        let snapshot = TelemetrySnapshot {
            incarnation: self.incarnation.0,
            last_sequence: self.last_sequence,
            ..Default::default()
        };
        let mut snapshot = record::encode(&snapshot, &[&records]);
        record::set_request_id(&mut snapshot, request_id);
        snapshot
    }

    fn numbered(&mut self, mut record: Vec<u8>) -> Vec<u8> {
        self.last_sequence += 1;
        let generation = Generation::of(self.incarnation, 0);
        record::stamp(&mut record, self.node, generation.0, self.last_sequence);
        record
    }
}

/// A publication, delivered in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Update {
    /// The publishing node.
    pub publisher: NodeId,
    /// The publisher's tier.
    pub role: Role,
    /// The publisher's incarnation.
    pub incarnation: Incarnation,
    /// The sequence number within that incarnation, starting at 1.
    pub sequence: u64,
    pub news: UpdateContent,
}

/// The content of a publication.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpdateContent {
    /// The node's status: a JSON object, as unvalidated bytes.
    Status(Vec<u8>),
    /// A message for an operator.
    Alert {
        /// The severity.
        level: AlertLevel,
        /// One sentence.
        text: String,
    },
}

/// An effect of [`Updates`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum UpdateEffect {
    /// Sends a `telemetry_snapshot_request` to this node. Ignore it if the node is unreachable.
    Ask(NodeId),
    /// An update to deliver to the caller.
    Deliver(Update),
}

/// Totals since the start, for metrics and tests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpdateCounters {
    /// Publications delivered.
    pub delivered: u64,
    /// Publications and snapshots that were duplicates or came from an earlier incarnation.
    pub stale: u64,
    /// Gaps that opened in a node's sequence numbers.
    pub gaps: u64,
    /// Restarts of nodes, seen as a higher incarnation.
    pub restarts: u64,
    /// Snapshots requested.
    pub asked: u64,
    /// Publications dropped after a gap because the buffer was full. A later snapshot covers them.
    pub not_held: u64,
    /// Publications dropped because [`PUBLISHERS`] nodes were already followed.
    pub not_followed: u64,
}

/// Follows the publications of many nodes.
#[derive(Debug, Default)]
pub struct Updates {
    publishers: BTreeMap<NodeId, Publisher>,
    /// The times at which to repeat snapshot requests.
    deadlines: BTreeSet<(Instant, NodeId)>,
    held_bytes: usize,
    counters: UpdateCounters,
}

#[derive(Debug, Default)]
struct Publisher {
    incarnation: Incarnation,
    /// All publications up to this number are delivered or superseded.
    contained: u64,
    /// The publications buffered after a gap, by sequence number.
    held: BTreeMap<u64, BufferedUpdate>,
    /// The number of requests since the last reply.
    asked: u32,
    ask_again: Option<Instant>,
}

#[derive(Debug)]
struct BufferedUpdate {
    update: Update,
    bytes: usize,
}

impl Updates {
    /// Creates a subscriber that follows no nodes.
    #[must_use]
    pub fn new() -> Updates {
        Updates::default()
    }

    /// Requests a snapshot from a node that has just connected or reconnected, because earlier
    /// publications may have been missed.
    pub fn connected(&mut self, now: Instant, node: NodeId, effects: &mut Vec<UpdateEffect>) {
        if self.follow(node) {
            self.settle(node);
            self.ask(now, node, effects);
        }
    }

    /// Handles a publication.
    ///
    /// # Errors
    /// [`RecordError`] if the record is not a valid publication. The state is then unchanged.
    pub fn publication(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        effects: &mut Vec<UpdateEffect>,
    ) -> Result<(), RecordError> {
        let update = read(record)?;
        let node = update.publisher;
        let sequence = update.sequence;
        if !self.follow(node) || !self.is_current(node, update.incarnation) {
            return Ok(());
        }
        let Some(publisher) = self.publishers.get_mut(&node) else {
            return Ok(());
        };
        if sequence <= publisher.contained || publisher.held.contains_key(&sequence) {
            self.counters.stale += 1;
            return Ok(());
        }
        if sequence == publisher.contained.saturating_add(1) {
            publisher.contained = sequence;
            self.counters.delivered += 1;
            effects.push(UpdateEffect::Deliver(update));
            self.release(node, effects);
            return Ok(());
        }
        if publisher.held.is_empty() {
            self.counters.gaps += 1;
        }
        let bytes = record.body().len();
        if publisher.held.len() < HELD && self.held_bytes + bytes <= HELD_BYTES {
            self.held_bytes += bytes;
            publisher.held.insert(sequence, BufferedUpdate { update, bytes });
        } else {
            self.counters.not_held += 1;
        }
        if publisher.ask_again.is_none() {
            self.ask(now, node, effects);
        }
        Ok(())
    }

    /// Handles a snapshot.
    ///
    /// # Errors
    /// [`RecordError`] if the record is not a valid snapshot, or contains anything but publications
    /// of the same node and incarnation. The state is then unchanged.
    pub fn snapshot(
        &mut self,
        record: &Record<'_>,
        effects: &mut Vec<UpdateEffect>,
    ) -> Result<(), RecordError> {
        let (snapshot, [records]) = record.open::<TelemetrySnapshot, 1>()?;
        let node = record.node();
        let incarnation = Incarnation(snapshot.incarnation);
        let mut contained = BTreeMap::new();
        for inner in Records::of(records) {
            let update = read(&inner?)?;
            let own = update.publisher == node && update.incarnation == incarnation;
            if !own || update.sequence > snapshot.last_sequence {
                let message_type = TelemetrySnapshot::NUMBER;
                return Err(RecordError::Part { message_type, part: "records" });
            }
            contained.insert(update.sequence, update);
        }
        if !self.follow(node) || !self.is_current(node, incarnation) {
            return Ok(());
        }
        let Some(publisher) = self.publishers.get_mut(&node) else {
            return Ok(());
        };
        let known = publisher.contained;
        if snapshot.last_sequence < known {
            self.counters.stale += 1;
        } else {
            for (_, update) in contained.into_iter().filter(|&(sequence, _)| sequence > known) {
                self.counters.delivered += 1;
                effects.push(UpdateEffect::Deliver(update));
            }
            publisher.contained = snapshot.last_sequence;
        }
        self.release(node, effects);
        Ok(())
    }

    /// Repeats the snapshot requests that timed out.
    pub fn tick(&mut self, now: Instant, effects: &mut Vec<UpdateEffect>) {
        while let Some(&(due, node)) = self.deadlines.first()
            && due <= now
        {
            self.ask(now, node, effects);
        }
    }

    /// Returns the time at which [`Updates::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.deadlines.first().map(|&(due, _)| due)
    }

    /// Drops the state of a node that is no longer followed.
    pub fn forget(&mut self, node: NodeId) {
        self.settle(node);
        if let Some(publisher) = self.publishers.remove(&node) {
            self.held_bytes -= publisher.held.values().map(|held| held.bytes).sum::<usize>();
        }
    }

    /// Returns the totals since the start.
    #[must_use]
    pub fn counters(&self) -> UpdateCounters {
        self.counters
    }

    /// Checks the state for consistency.
    ///
    /// # Panics
    /// If the state is inconsistent, which is a bug.
    pub fn check_invariants(&self) {
        let mut bytes = 0;
        for (node, publisher) in &self.publishers {
            if let Some((&first, _)) = publisher.held.first_key_value() {
                let next = publisher.contained.saturating_add(1);
                assert!(first > next, "{node}: {first} is held needlessly");
                assert!(publisher.ask_again.is_some(), "{node}: nobody asks for what is missing");
            }
            if let Some(due) = publisher.ask_again {
                assert!(self.deadlines.contains(&(due, *node)), "{node}: a lost deadline");
            }
            assert!(publisher.held.len() <= HELD);
            bytes += publisher.held.values().map(|held| held.bytes).sum::<usize>();
        }
        let asking = self.publishers.values().filter(|p| p.ask_again.is_some()).count();
        assert_eq!(asking, self.deadlines.len());
        assert_eq!(bytes, self.held_bytes);
        assert!(self.publishers.len() <= PUBLISHERS && bytes <= HELD_BYTES);
    }

    /// Starts following a node if there is room. Returns true if the node is followed.
    fn follow(&mut self, node: NodeId) -> bool {
        let full = self.publishers.len() >= PUBLISHERS;
        match self.publishers.entry(node) {
            Entry::Occupied(_) => true,
            Entry::Vacant(_) if full => {
                self.counters.not_followed += 1;
                false
            }
            Entry::Vacant(vacant) => {
                vacant.insert(Publisher::default());
                true
            }
        }
    }

    /// Returns true if `incarnation` is the node's newest. A newer incarnation resets the node's
    /// state.
    fn is_current(&mut self, node: NodeId, incarnation: Incarnation) -> bool {
        let Some(publisher) = self.publishers.get(&node) else {
            return false;
        };
        let known = publisher.incarnation;
        if incarnation < known {
            self.counters.stale += 1;
            return false;
        }
        if incarnation > known {
            if known != Incarnation::default() {
                self.counters.restarts += 1;
            }
            self.forget(node);
            self.publishers.insert(node, Publisher { incarnation, ..Publisher::default() });
        }
        true
    }

    /// Delivers the buffered publications that are next in order. Stops requesting snapshots if no
    /// gap remains.
    fn release(&mut self, node: NodeId, effects: &mut Vec<UpdateEffect>) {
        let Some(publisher) = self.publishers.get_mut(&node) else {
            return;
        };
        while let Some(first) = publisher.held.first_entry() {
            let sequence = *first.key();
            if sequence > publisher.contained.saturating_add(1) {
                // Do not request again at once: a node with bad replies could keep us busy.
                return;
            }
            let held = first.remove();
            self.held_bytes -= held.bytes;
            if sequence > publisher.contained {
                publisher.contained = sequence;
                self.counters.delivered += 1;
                effects.push(UpdateEffect::Deliver(held.update));
            }
        }
        self.settle(node);
    }

    fn settle(&mut self, node: NodeId) {
        if let Some(publisher) = self.publishers.get_mut(&node) {
            publisher.asked = 0;
            if let Some(due) = publisher.ask_again.take() {
                self.deadlines.remove(&(due, node));
            }
        }
    }

    fn ask(&mut self, now: Instant, node: NodeId, effects: &mut Vec<UpdateEffect>) {
        let Some(publisher) = self.publishers.get_mut(&node) else {
            return;
        };
        if let Some(due) = publisher.ask_again.take() {
            self.deadlines.remove(&(due, node));
        }
        if publisher.asked >= REQUESTS {
            // Give up until another publication shows that the node is alive.
            publisher.asked = 0;
            publisher.held.values().for_each(|held| self.held_bytes -= held.bytes);
            publisher.held.clear();
            return;
        }
        let due = now + TIMEOUT.times(1 << publisher.asked.min(DOUBLINGS));
        publisher.asked += 1;
        publisher.ask_again = Some(due);
        self.deadlines.insert((due, node));
        self.counters.asked += 1;
        effects.push(UpdateEffect::Ask(node));
    }
}

/// Decodes a publication.
fn read(record: &Record<'_>) -> Result<Update, RecordError> {
    let message_type = record.message_type();
    let wrong = |field| RecordError::Value { message_type, field };
    let (role, incarnation, news) = if message_type == TelemetryAlert::NUMBER {
        let (alert, [text]) = record.open::<TelemetryAlert, 1>()?;
        let level = AlertLevel::from_wire(alert.level).ok_or(wrong("level"))?;
        let text = str::from_utf8(text).map_err(|_| wrong("text"))?.to_owned();
        (alert.role, alert.incarnation, UpdateContent::Alert { level, text })
    } else {
        let (status, [json]) = record.open::<TelemetryStatus, 1>()?;
        (status.role, status.incarnation, UpdateContent::Status(json.to_vec()))
    };
    let sequence = record.envelope().sequence;
    if sequence == 0 {
        return Err(wrong("sequence"));
    }
    Ok(Update {
        publisher: record.node(),
        role: Role::from_wire(role).ok_or(wrong("role"))?,
        incarnation: Incarnation(incarnation),
        sequence,
        news,
    })
}

#[cfg(test)]
#[path = "updates_tests.rs"]
mod tests;
