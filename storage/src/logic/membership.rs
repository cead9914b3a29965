//! Registers this node with the masters, reports to the leader, and keeps the ring and the lease.
//!
//! The node has one link to a master, preferably the leader. It registers once per incarnation and
//! then reports once a second. Each report renews the lease, without which the node accepts no
//! blocks. The node fetches the ring when a report's reply or a request names a newer version.
//!
//! See `reconcile/` for moving blocks after a ring change.

use std::collections::BTreeMap;

use fastrand::Rng;
use node::logic::masters::{Advice, Masters};
use node::logic::network::Link;
use node::logic::refusal::{Refusal, read_text};
use proto::ids::{
    BlockId, ClusterId, Incarnation, MachineId, NodeId, RequestId, RingVersion, StoreId,
};
use proto::messages::node::{
    NodeRegister, NodeRegistered, RingQuery, RingReply, StorageProgress, StorageReport, StorageTold,
};
use proto::record::{self, Message, Record};
use proto::status::{ErrorCode, Role};
use proto::time::{Duration, Instant};
use proto::wire::{WireUuid, bytes_of, items_of};

use super::Effect;
use super::fetches::Sources;
use super::rings::Rings;

/// The link to a master.
const LINK: Link = Link(1);

/// The timeout for a master's reply, which is longer than an election.
const ANSWER_TIMEOUT: Duration = Duration::from_millis(2_000);

/// The interval between progress reports to the leader.
const REPORT_PERIOD: Duration = Duration::from_millis(1_000);

/// The minimum interval between two reports.
const REPORT_PAUSE: Duration = Duration::from_millis(100);

/// The maximum length of a lease, even if a master grants more.
const LONGEST_LEASE_MS: u64 = 60_000;

/// The interval between ring queries while the ring is stable. It is long because the ring of a
/// large cluster is big.
const QUERY_PERIOD: Duration = Duration::from_millis(10_000);

/// The interval between ring queries while data is moving, or while a node is unresponsive and may
/// have a new address.
const MOVING_PERIOD: Duration = Duration::from_millis(1_000);

/// The minimum interval between two ring queries, even if many requests name a newer version.
const QUERY_PAUSE: Duration = Duration::from_millis(50);

/// The information with which this node registers with the masters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    pub node: NodeId,
    /// The number of times that the node was started with its data folder.
    pub incarnation: Incarnation,
    /// The UUID of the node's data folder.
    pub store: StoreId,
    /// The node's cluster. If nil, the node joins the cluster of the first master that it reaches.
    pub cluster: ClusterId,
    /// The node's share of the ring, relative to other nodes.
    pub weight: u32,
    /// The disk space that the node may use.
    pub capacity_bytes: u64,
    /// The node's failure zone. Empty if there is only one zone.
    pub zone: String,
    /// The node's machine, or nil if unknown.
    pub machine: MachineId,
    /// The address at which other nodes reach this node.
    pub address: String,
    /// The address at which the node publishes telemetry. Empty if it publishes none.
    pub telemetry_address: String,
    /// The addresses of masters. One reachable master is enough.
    pub masters: Vec<String>,
}

/// The facts about the data folder that only the edge can know.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FolderState {
    /// A durable counter that rises while the node stores data.
    pub write_count: u64,
    /// True if the folder cannot be written.
    pub is_read_only: bool,
    /// True if the node has little room left.
    pub is_short_of_space: bool,
}

/// The kinds of request to a master. At most one of each kind is pending.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum MasterRequest {
    Register,
    Report,
    Ring,
}

#[derive(Clone, Copy, Debug)]
struct PendingRequest {
    question: MasterRequest,
    sent: Instant,
    /// The deadline for the reply.
    until: Instant,
}

/// The latest round numbers of the work that users requested, as received from the leader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Rounds {
    /// The round of replica checks.
    pub(super) pass: u64,
    /// The round of scrubs, which verify all digests.
    pub(super) scrub: u64,
    /// The round of garbage collection.
    pub(super) collection: u64,
}

#[derive(Debug)]
pub(super) struct Membership {
    registration: Registration,
    masters: Masters,
    is_registered: bool,
    /// True if the node has a weight and no lease. The leader admits it to the ring at one of its
    /// registrations.
    registers_again: bool,
    rings: Option<Rings>,
    rounds: Rounds,
    /// The pages of the current round's live set, as last received.
    live_set: Vec<BlockId>,
    /// The stores that are gone for good, as last received.
    pub(super) given_up: Vec<StoreId>,
    /// The round whose live set this node cannot read, for the leader; 0 for none.
    pub(super) unreadable_round: u64,
    /// The end of the lease. The node accepts blocks only before this time.
    lease_until: Instant,
    /// The state of the data folder, for the leader.
    pub(super) folder: FolderState,
    /// The value for `fewer_after_ms`, as last received.
    pub(super) fewer_after_ms: u64,
    /// The leader's reason why this node gets no blocks, or empty.
    pub(super) hindrance: String,
    next_request: u64,
    asked: BTreeMap<RequestId, PendingRequest>,
    register_due: Instant,
    report_due: Instant,
    last_report: Instant,
    query_due: Instant,
    last_query: Instant,
}

impl Membership {
    pub(super) fn new(registration: Registration, rng: Rng) -> Membership {
        let masters = Masters::new(LINK, registration.masters.clone(), rng);
        Membership {
            registration,
            masters,
            is_registered: false,
            rings: None,
            rounds: Rounds::default(),
            live_set: Vec::new(),
            given_up: Vec::new(),
            unreadable_round: 0,
            lease_until: Instant(0),
            folder: FolderState::default(),
            fewer_after_ms: 0,
            hindrance: String::new(),
            registers_again: false,
            next_request: 0,
            asked: BTreeMap::new(),
            register_due: Instant(0),
            report_due: Instant(0),
            last_report: Instant(0),
            query_due: Instant(0),
            last_query: Instant(0),
        }
    }

    pub(super) fn node(&self) -> NodeId {
        self.registration.node
    }

    /// Returns the newest known ring version, or 0 if no ring is known.
    pub(super) fn version(&self) -> RingVersion {
        self.rings.as_ref().map_or(RingVersion(0), |rings| rings.newest().version())
    }

    /// Returns all known versions of the ring.
    pub(super) fn rings(&self) -> Option<&Rings> {
        self.rings.as_ref()
    }

    /// Returns the round numbers last received from the leader.
    pub(super) fn rounds(&self) -> Rounds {
        self.rounds
    }

    /// Returns the pages of the current round's live set. Empty if there is no live set yet, or if
    /// this node has finished the round.
    pub(super) fn live_set(&self) -> &[BlockId] {
        &self.live_set
    }

    /// Returns true if the lease is valid, so that the node may accept blocks.
    pub(super) fn has_lease(&self, now: Instant) -> bool {
        now < self.lease_until
    }

    /// Returns the other nodes that may hold a block.
    pub(super) fn others_with(&self, block: BlockId) -> Sources {
        match &self.rings {
            Some(rings) => rings.holders(block, self.registration.node),
            // Without a ring there is no node to ask, but the block may still exist.
            None => Sources { has_unresponsive: true, ..Sources::default() },
        }
    }

    /// Notes the ring version of a request, and schedules a ring query if it is newer.
    pub(super) fn saw(&mut self, now: Instant, version: RingVersion) {
        if version > self.version() && self.is_registered {
            self.ask_ring(now);
        }
    }

    /// Schedules a ring query as soon as possible.
    pub(super) fn ask_ring(&mut self, now: Instant) {
        self.query_due = self.query_due.min(now.max(self.last_query + QUERY_PAUSE));
    }

    /// Schedules an early ring query, because an unresponsive node may have a new address.
    pub(super) fn refresh_ring_soon(&mut self, now: Instant) {
        self.query_due = self.query_due.min(now.max(self.last_query + MOVING_PERIOD));
    }

    /// Schedules the next report as soon as possible.
    pub(super) fn report_soon(&mut self, now: Instant) {
        self.report_due = self.report_due.min(now.max(self.last_report + REPORT_PAUSE));
    }

    pub(super) fn connected(
        &mut self,
        now: Instant,
        link: Link,
        cluster: ClusterId,
        masters: &str,
        effects: &mut Vec<Effect>,
    ) {
        if link != LINK {
            return;
        }
        if self.registration.cluster.is_nil() && !cluster.is_nil() {
            self.registration.cluster = cluster;
            effects.push(Effect::Join { cluster });
        }
        self.masters.connected(now, masters);
        self.asked.clear();
        self.register_due = now;
        self.report_due = now;
        self.query_due = now;
    }

    /// Updates the list of masters from the connected master.
    pub(super) fn named(&mut self, link: Link, masters: &str) {
        if link == LINK {
            self.masters.learn(masters);
        }
    }

    /// Handles a lost link by moving on to the next master.
    pub(super) fn lost(&mut self, now: Instant, link: Link, effects: &mut Vec<Effect>) {
        if link == LINK {
            self.move_on(now, effects);
        }
    }

    fn move_on(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.asked.clear();
        self.masters.fail(now, effects);
    }

    /// Handles a master's reply.
    pub(super) fn answered(&mut self, now: Instant, record: &Record<'_>) {
        let Some(asked) = self.asked.remove(&record.request_id()) else { return };
        self.masters.answered(now);
        match (asked.question, record.message_type()) {
            (MasterRequest::Register, NodeRegistered::TYPE) => {
                if !self.is_registered {
                    self.query_due = now;
                }
                (self.is_registered, self.registers_again) = (true, false);
                (self.report_due, self.register_due) = (now, now + REPORT_PERIOD);
            }
            (MasterRequest::Report, StorageTold::TYPE) => self.reported(now, asked.sent, record),
            (MasterRequest::Ring, RingReply::TYPE) => self.learn(now, record),
            _ => {
                tracing::warn!(question = ?asked.question, "a master answers something else");
            }
        }
    }

    fn reported(&mut self, now: Instant, sent: Instant, record: &Record<'_>) {
        let Ok((reported, [live_set, hindrance, given_up])) = record.open::<StorageTold, 3>()
        else {
            return;
        };
        (self.fewer_after_ms, self.hindrance) = (reported.fewer_after_ms, read_text(hindrance));
        self.registers_again =
            reported.lease_ms == 0 && self.registration.weight > 0 && !self.folder.is_read_only;
        // End the lease 10% early, because clocks may run at different speeds.
        let lease_ms = reported.lease_ms.min(LONGEST_LEASE_MS);
        let lease = Duration::from_millis(lease_ms - lease_ms / 10);
        self.lease_until = self.lease_until.max(sent + lease);
        if reported.lease_ms == 0 {
            self.lease_until = now;
        }
        self.rounds.pass = self.rounds.pass.max(reported.pass_round);
        self.rounds.scrub = self.rounds.scrub.max(reported.scrub_round);
        if reported.sweep_round >= self.rounds.collection {
            self.rounds.collection = reported.sweep_round;
            let pages = items_of::<WireUuid>(live_set).unwrap_or_default();
            let pages = if reported.is_proven == 1 { pages } else { &[] };
            self.live_set = pages.iter().map(|&page| page.into()).collect();
        }
        let given_up = items_of::<WireUuid>(given_up).unwrap_or_default();
        self.given_up = given_up.iter().map(|&store| store.into()).collect();
        self.saw(now, RingVersion(reported.ring_version));
    }

    fn learn(&mut self, now: Instant, record: &Record<'_>) {
        match Rings::read(record) {
            Some(rings) if rings.newest().version() > self.version() => {
                tracing::info!(version = %rings.newest().version(), "the ring is known");
                self.rings = Some(rings);
            }
            // Older versions may have been retired, and addresses may have changed.
            Some(rings) if rings.newest().version() == self.version() => self.rings = Some(rings),
            Some(_) => {}
            None => tracing::warn!("a master's ring makes no sense"),
        }
        let is_moving = self.rings.as_ref().is_none_or(Rings::is_moving);
        self.query_due = now + if is_moving { MOVING_PERIOD } else { QUERY_PERIOD };
    }

    /// Handles a master's refusal.
    pub(super) fn refused(
        &mut self,
        now: Instant,
        link: Link,
        request_id: RequestId,
        refusal: &Refusal,
        effects: &mut Vec<Effect>,
    ) {
        if link != LINK {
            return;
        }
        let Some(asked) = self.asked.remove(&request_id) else { return };
        if (asked.question, refusal.code) == (MasterRequest::Register, ErrorCode::Unavailable) {
            self.hindrance.clone_from(&refusal.text);
            self.masters.answered(now);
            self.register_due = now + REPORT_PERIOD;
            return;
        }
        if !refusal.code.is_retryable() {
            tracing::warn!(code = %refusal.code, text = refusal.text, "a master refuses this node");
        }
        match self.masters.refused(now, refusal, effects) {
            Advice::Elsewhere => self.asked.clear(),
            Advice::Again(due) => match asked.question {
                MasterRequest::Register => self.register_due = due,
                MasterRequest::Report => self.report_due = due,
                MasterRequest::Ring => self.query_due = due,
            },
            // The masters have forgotten this node, so it registers again.
            Advice::Rejected
                if refusal.code == ErrorCode::OldEpoch
                    && asked.question == MasterRequest::Report =>
            {
                self.is_registered = false;
                self.register_due = now + REPORT_PAUSE;
            }
            Advice::Rejected => self.move_on(now, effects),
        }
    }

    /// Sends the requests that are due, except for the report; see [`Membership::report`].
    pub(super) fn tick(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        if self.asked.values().any(|asked| asked.until <= now) {
            self.move_on(now, effects);
        }
        self.masters.tick(now, effects);
        if !self.masters.is_connected() {
            return;
        }
        if self.must_register() && self.register_due <= now {
            self.ask(now, MasterRequest::Register, self.register(), effects);
        }
        if self.is_registered && self.query_due <= now && !self.is_asked(MasterRequest::Ring) {
            let query = RingQuery { ring_version: self.version().0, ..RingQuery::default() };
            self.last_query = now;
            self.ask(now, MasterRequest::Ring, record::encode(&query, &[]), effects);
        }
    }

    /// Returns true if a report to the leader is due.
    pub(super) fn is_report_due(&self, now: Instant) -> bool {
        self.can_report() && self.report_due <= now
    }

    fn must_register(&self) -> bool {
        (!self.is_registered || self.registers_again) && !self.is_asked(MasterRequest::Register)
    }

    fn can_report(&self) -> bool {
        self.masters.is_connected() && self.is_registered && !self.is_asked(MasterRequest::Report)
    }

    /// Reports this node's progress to the leader.
    pub(super) fn report(
        &mut self,
        now: Instant,
        progress: StorageProgress,
        effects: &mut Vec<Effect>,
    ) {
        let report = StorageReport {
            incarnation: self.registration.incarnation.0,
            store_uuid: self.registration.store.to_wire(),
            write_count: self.folder.write_count,
            cannot_write: self.folder.is_read_only.into(),
            unreadable_round: self.unreadable_round,
            is_short_of_space: self.folder.is_short_of_space.into(),
            ..StorageReport::default()
        };
        self.last_report = now;
        self.report_due = now + REPORT_PERIOD;
        let report = record::encode(&report, &[bytes_of(&[progress])]);
        self.ask(now, MasterRequest::Report, report, effects);
    }

    /// Sends a request to the leader without tracking it. The caller retries if no reply arrives.
    pub(super) fn tell(&mut self, mut record: Vec<u8>, effects: &mut Vec<Effect>) {
        self.next_request += 1;
        record::set_request_id(&mut record, RequestId(self.next_request));
        self.masters.send(record, effects);
    }

    fn is_asked(&self, question: MasterRequest) -> bool {
        self.asked.values().any(|asked| asked.question == question)
    }

    fn ask(
        &mut self,
        now: Instant,
        question: MasterRequest,
        mut record: Vec<u8>,
        effects: &mut Vec<Effect>,
    ) {
        self.next_request += 1;
        let request_id = RequestId(self.next_request);
        record::set_request_id(&mut record, request_id);
        let asked = PendingRequest { question, sent: now, until: now + ANSWER_TIMEOUT };
        self.asked.insert(request_id, asked);
        self.masters.send(record, effects);
    }

    fn register(&self) -> Vec<u8> {
        let own = &self.registration;
        let register = NodeRegister {
            role: Role::Storage.to_wire(),
            incarnation: own.incarnation.0,
            capacity_bytes: own.capacity_bytes,
            store_uuid: own.store.to_wire(),
            weight: own.weight,
            machine_uuid: own.machine.to_wire(),
            write_count: self.folder.write_count,
            ..NodeRegister::default()
        };
        let texts = [&own.address, &own.telemetry_address, &own.zone];
        record::encode(&register, &texts.map(|text| text.as_bytes()))
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.masters.addresses().is_empty() {
            return None;
        }
        let mut due = vec![self.masters.next_deadline()];
        due.extend(self.asked.values().map(|asked| Some(asked.until)));
        if self.masters.is_connected() {
            due.push(self.can_report().then_some(self.report_due));
            due.push(self.must_register().then_some(self.register_due));
            if self.is_registered && !self.is_asked(MasterRequest::Ring) {
                due.push(Some(self.query_due));
            }
        }
        due.into_iter().flatten().min()
    }

    /// Returns the known addresses of the masters.
    pub(super) fn masters(&self) -> &[String] {
        self.masters.addresses()
    }

    pub(super) fn explain(&self) -> String {
        let masters = match (self.masters.is_connected(), self.is_registered) {
            (_, true) => "registered with the masters",
            (true, false) => "registering with the masters",
            (false, false) => "looking for a master",
        };
        match &self.rings {
            None => format!("{masters}, refusing puts until it knows the ring"),
            Some(rings) => format!(
                "{masters}, ring version {} of {} nodes",
                rings.newest().version(),
                rings.newest().members().len()
            ),
        }
    }
}
