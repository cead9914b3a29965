//! A member of a cluster, which turns events into effects.
//!
//! This module handles the inputs: requests, messages, time and disk results. See `ready` for the
//! handling of Raft's output, and `apply` for committed entries.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use fastrand::Rng;
use proto::ids::LogIndex;
use proto::time::Instant;
use protobuf::Message as _;
use raft::eraftpb::{ConfChangeV2, EntryType, HardState, Message as RaftMessage, MessageType};
use raft::{RawNode, SnapshotStatus, StateRole};

use super::digests::{Digests, StateDigest};
use super::effect::{Config, Effect, Event, Failure, HaltReason, Role, StartError};
use super::entry::{Kind, Stamped};
use super::identity::Identity;
use super::ids::{LogTime, MemberId, Term, Ticket, TransferId};
use super::image::{Configuration, SnapshotHead};
use super::job::{Done, LogSpace, Recovered};
use super::log_clock::LogClock;
use super::member_parts::{Snapshots, Space};
use super::membership::MemberInfo;
use super::message::{Answer, Message, ReceiverState};
use super::outstanding::Outstanding;
use super::pending::Pending;
use super::reads::Reads;
use super::state_machine::{RestoreError, StateMachine};
use super::storage::Storage;
use super::transfer::SnapshotInfo;

/// Raft sends at most this many bytes of entries in one message.
pub(super) const APPEND_BYTES: u64 = 1 << 20;

/// The maximum number of unacknowledged append messages to one member.
const APPENDS_UNDER_WAY: usize = 256;

/// The maximum total size of a leader's uncommitted entries in bytes.
const UNCOMMITTED_BYTES: u64 = 64 << 20;

/// The maximum number of bytes of entries that are applied in one step.
const APPLY_BYTES: u64 = 16 << 20;

/// The highest term or index that a member accepts from its disk. No real cluster comes near it.
const HIGHEST: u64 = u64::MAX / 2;

/// The maximum number of missed ticks that are replayed after the driver was late. Further ticks
/// are skipped, because a stalled member must process its messages before it starts an election.
const TICKS_AT_ONCE: u64 = 3;

/// The effect type of a member that replicates an `S`.
pub type EffectOf<S> = Effect<<S as StateMachine>::Output, <S as StateMachine>::Snapshot>;

/// One member of a cluster that replicates the state machine `S`.
///
/// The driver passes in events together with the current time, which must never go back. It
/// executes the effects in order: a message is sent before a later disk job is submitted. It must
/// call again no later than [`Member::next_deadline`]. A new member already has pending effects, so
/// start with [`Event::Tick`].
pub struct Member<S: StateMachine> {
    pub(super) config: Config,
    pub(super) identity: Identity,
    pub(super) me: MemberId,
    pub(super) node: RawNode<Storage>,
    pub(super) machine: S,
    rng: Rng,
    /// The election timeout in ticks, randomized again whenever the leader, term or role changes.
    election_timeout: usize,
    pub(super) now: Instant,
    next_tick: Instant,
    /// On the leader, the time of the next heartbeat. A read round also sends a heartbeat.
    heartbeat_due: Instant,

    pub(super) applied: u64,
    pub(super) applied_term: u64,
    pub(super) log_time: LogTime,
    pub(super) members: BTreeMap<MemberId, MemberInfo>,
    pub(super) configuration: Configuration,

    /// The last term in which this member led, with that term's clock for log time.
    pub(super) clock: Option<(u64, LogClock)>,
    pub(super) pending: Pending,
    /// The membership change that completes when the joint configuration ends.
    pub(super) leaving: Option<Ticket>,
    /// Set if a membership change was applied but not yet submitted to the disk. Holds the requests
    /// that the change completes.
    pub(super) changed: Option<Vec<(Ticket, LogIndex)>>,
    pub(super) reads: Reads,
    pub(super) digests: Digests,

    /// Raft output that waits for the disk to confirm a batch.
    pub(super) outstanding: VecDeque<Outstanding>,
    pub(super) next_batch: u64,
    /// The highest term that the disk has confirmed.
    pub(super) durable_term: u64,

    pub(super) space: Space,
    pub(super) snapshots: Snapshots,

    /// The leader, term and role that the driver last heard of.
    reported: (Option<MemberId>, Term, Role),
    /// True once the initial membership has been reported to the driver.
    has_begun: bool,
    pub(super) reported_applied: u64,
    pub(super) halted: bool,
}

impl<S: StateMachine> Member<S> {
    /// The maximum length of a command in bytes.
    pub const COMMAND_BYTES: usize = 8 << 20;

    /// Creates a member from the state recovered from its disk. `initial` is the state of a joining
    /// member that has no snapshot yet.
    ///
    /// # Errors
    /// If the state machine cannot restore the snapshot, or the settings or the log are invalid.
    pub fn new(
        config: Config,
        recovered: Recovered,
        initial: S,
        mut rng: Rng,
        now: Instant,
    ) -> Result<Member<S>, StartError> {
        let Recovered { identity, hard, snapshot, entries, .. } = recovered;
        let me = identity.member;
        let mut machine = initial;
        let mut latest = None;
        let mut members = BTreeMap::new();
        let mut configuration = Configuration::default();
        let mut metadata = raft::eraftpb::SnapshotMetadata::default();
        let mut log_time = LogTime::default();
        if let Some((head, content, state)) = snapshot {
            machine = restore(&content, state)?;
            metadata = head.metadata();
            let index = head.index;
            let term = head.term;
            let length = content.len() as u64;
            latest = Some(SnapshotInfo { index, term, length });
            SnapshotHead { members, configuration, log_time, .. } = head;
        }
        let term = hard.term;
        let vote = hard.vote;
        let commit = hard.commit;
        let hard_state = HardState { term, vote, commit, ..HardState::default() };
        // Raft adds to these numbers without a check.
        let stored = [term, metadata.term, metadata.index].into_iter();
        if let Some(number) =
            stored.chain(entries.iter().map(|it| it.term)).find(|it| *it > HIGHEST)
        {
            return Err(StartError::Impossible(number));
        }
        let raft_config = raft_config(&config, me, metadata.index)?;
        let ticks = config.election_ticks;
        let election_timeout = rng.usize(ticks..2 * ticks);
        let applied = metadata.index;
        let applied_term = metadata.term;
        let storage = Storage::new(hard_state, metadata, entries);
        // Discard Raft's log output; the effects carry the same information.
        let logger = slog::Logger::root(slog::Discard, slog::o!());
        let node = RawNode::new(&raft_config, storage, &logger)
            .map_err(|error| StartError::Config(error.to_string()))?;
        let mut member = Member {
            identity,
            me,
            node,
            machine,
            rng,
            election_timeout,
            now,
            next_tick: now + config.tick,
            heartbeat_due: now,
            applied,
            applied_term,
            log_time,
            members,
            configuration,
            clock: None,
            pending: Pending::new(config.pending_max, config.pending_bytes_max),
            leaving: None,
            changed: None,
            reads: Reads::new(me, config.incarnation.0, config.pending_max),
            digests: Digests::new(config.digest_every, now),
            outstanding: VecDeque::new(),
            next_batch: 1,
            durable_term: term,
            space: Space::new(now),
            snapshots: Snapshots::new(latest, now),
            reported: (None, Term(0), Role::Learner),
            has_begun: false,
            reported_applied: applied,
            halted: false,
            config,
        };
        if member.configuration.voters == [me.0] && !member.configuration.is_joint() {
            // The only voter need not wait for an election timeout.
            member.node.campaign().map_err(|error| StartError::Config(error.to_string()))?;
        }
        Ok(member)
    }

    /// Handles one event and appends the resulting effects to `effects`.
    pub fn handle(&mut self, now: Instant, event: Event, effects: &mut Vec<EffectOf<S>>) {
        self.handle_all(now, [event], effects);
    }

    /// Handles several events at once, so that their commands share messages and batches.
    pub fn handle_all(
        &mut self,
        now: Instant,
        events: impl IntoIterator<Item = Event>,
        effects: &mut Vec<EffectOf<S>>,
    ) {
        if self.halted {
            return;
        }
        self.now = self.now.max(now);
        if !self.has_begun {
            self.has_begun = true;
            // Report the members of the snapshot, because no replayed log entry will report them.
            effects.push(Effect::MembersChanged { members: self.members.clone() });
        }
        self.run_ticks(effects);
        for event in events {
            self.take(event, effects);
            if self.halted {
                return;
            }
        }
        self.settle(effects);
    }

    /// Returns the time at which to call [`Member::handle`] with [`Event::Tick`] if no other event
    /// occurs. Returns `None` after a halt.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        // A leader catches up on its ticks when it wakes for a heartbeat.
        let latest = self.next_tick + self.config.tick.times(TICKS_AT_ONCE - 1);
        let due = if self.is_leader() { self.heartbeat_due.min(latest) } else { self.next_tick };
        (!self.halted).then_some(due)
    }

    /// Records that a heartbeat is being sent to every follower, and schedules the next one.
    pub(super) fn note_heartbeat(&mut self) {
        self.heartbeat_due = self.now + self.config.tick.times(self.config.heartbeat_ticks as u64);
    }

    fn run_ticks(&mut self, effects: &mut Vec<EffectOf<S>>) {
        if self.now < self.next_tick {
            return;
        }
        for _ in 0..TICKS_AT_ONCE {
            if self.now < self.next_tick {
                break;
            }
            self.next_tick += self.config.tick;
            // A member that waits for its disk does not campaign: Raft requires a candidate's whole
            // log to be durable, and the member would be a slow leader.
            if self.is_leader() || (self.outstanding.is_empty() && !self.skips_tick()) {
                // Raft randomizes the timeout with the operating system's generator, but
                // simulations must be repeatable. Raft reads the value only during a tick, so
                // override it here.
                self.node.raft.set_randomized_election_timeout(self.election_timeout);
                self.node.tick();
                // Raft's heartbeat timer cannot be disabled. Drop its heartbeats and use
                // `heartbeat_due`.
                self.node.raft.msgs.retain(|it| it.get_msg_type() != MessageType::MsgHeartbeat);
            }
        }
        if self.next_tick <= self.now {
            self.next_tick = self.now + self.config.tick;
        }
        for ticket in self.pending.expire(self.now) {
            effects.push(Effect::Failed { ticket, failure: Failure::Unknown });
        }
        for ticket in self.reads.expire(self.now) {
            effects.push(Effect::Failed { ticket, failure: Failure::NoLeader });
        }
        let now = self.now;
        let stuck = self.snapshots.outgoing.iter().filter(|(_, sending)| sending.is_stuck(now));
        for to in stuck.map(|(&to, _)| to).collect::<Vec<_>>() {
            self.stop_sending(to, SnapshotStatus::Failure);
        }
        if self.snapshots.receiving.as_ref().is_some_and(|(_, receiving)| receiving.is_stuck(now)) {
            self.snapshots.receiving = None;
        }
        if self.is_leader() {
            self.transfer_if_disk_unhealthy();
        }
        if self.is_leader() && self.digests.is_check_due(self.now) {
            // This fails during a leadership transfer. The next leader then proposes the check.
            let _ = self.propose(Kind::DigestCheck, self.internal_origin(), &[]);
        }
    }

    fn take(&mut self, event: Event, effects: &mut Vec<EffectOf<S>>) {
        match event {
            Event::Tick => {}
            Event::Message { from, bytes } => match Message::decode(&bytes) {
                Some(message) => self.on_message(from, message, effects),
                None => tracing::warn!(%from, "a message cannot be decoded"),
            },
            Event::Unreachable(member) => {
                self.node.report_unreachable(member.0);
                if self.snapshots.outgoing.contains_key(&member) {
                    self.stop_sending(member, SnapshotStatus::Failure);
                }
            }
            Event::Invoke { ticket, command } => self.on_invoke(ticket, &command, effects),
            Event::Read { ticket } => {
                self.on_read(ticket, effects);
                self.reads.mark_urgent();
            }
            Event::LazyRead { ticket } => self.on_read(ticket, effects),
            Event::ChangeMembers { ticket, change } => self.on_change(ticket, change, effects),
            Event::Transfer { to } => self.on_transfer(to),
            Event::Disk(done) => self.on_done(done, effects),
        }
    }

    fn on_read(&mut self, ticket: Ticket, effects: &mut Vec<EffectOf<S>>) {
        if self.is_blocked_by_full_disk() {
            effects.push(Effect::Failed { ticket, failure: Failure::NoLeader });
        } else if !self.reads.insert(ticket, self.now + self.config.timeout) {
            effects.push(Effect::Failed { ticket, failure: Failure::Busy });
        }
    }

    fn on_message(&mut self, from: MemberId, message: Message<'_>, effects: &mut Vec<EffectOf<S>>) {
        match message {
            Message::Raft(bytes) => self.on_raft(from, bytes, effects),
            Message::Forward(head, command) => {
                let answer = self.on_forward(from, head, command).err().map(Answer::No);
                self.answer(from, head, answer, effects);
            }
            Message::ForwardChange(head, change) => {
                let answer = self.on_forward_change(from, head, &change);
                self.answer(from, head, answer, effects);
            }
            Message::Answer { incarnation, ticket, answer } => {
                if incarnation == self.config.incarnation.0 && self.pending.remove(ticket) {
                    effects.push(self.outcome(ticket, answer));
                }
            }
            Message::Offer { transfer, length, raft } => {
                self.on_offer(from, transfer, length, raft, effects);
            }
            Message::Piece { transfer, offset, bytes } => {
                self.on_piece(from, transfer, offset, bytes, effects);
            }
            Message::Credit { transfer, received, reception } => {
                self.on_credit(from, transfer, received, reception, effects);
            }
            Message::Digest { index, digest } => {
                self.digests.reported(from, StateDigest { index, digest })
            }
        }
    }

    /// Handles a Raft message. Drops malformed messages that could make Raft panic.
    fn on_raft(&mut self, from: MemberId, bytes: &[u8], effects: &mut Vec<EffectOf<S>>) {
        let Ok(message) = RaftMessage::parse_from_bytes(bytes) else {
            tracing::warn!(%from, "a message of Raft's cannot be decoded");
            return;
        };
        // A former leader forwards a read request without changing its sender.
        let is_passed_on =
            message.get_msg_type() == MessageType::MsgReadIndex && message.from != from.0;
        if is_passed_on && !self.members.contains_key(&MemberId(message.from)) {
            // The requester has left, or joined through an entry that is not applied here yet. It
            // will retry.
            return;
        }
        let is_addressed = message.to == self.me.0 && (message.from == from.0 || is_passed_on);
        if !is_addressed || !is_expected(&message) {
            let kind = message.get_msg_type();
            tracing::warn!(%from, ?kind, "an unexpected message of Raft's");
            return;
        }
        // A heartbeat's commit index is at most what this member has acknowledged.
        if message.get_msg_type() == MessageType::MsgHeartbeat
            && message.term >= self.node.raft.term
            && message.commit > self.last_index().0
        {
            return self.halt(HaltReason::RolledBack, effects);
        }
        let is_asked_to_lead = message.get_msg_type() == MessageType::MsgTimeoutNow;
        if is_asked_to_lead && self.is_installing() {
            // A campaign would look for entries that the snapshot has replaced.
            return;
        }
        if is_asked_to_lead && self.space.log != LogSpace::Enough {
            // A member that is short of disk space would not be a better leader.
            return;
        }
        if self.space.log == LogSpace::Gone && !message.entries.is_empty() {
            // Earlier entries are already waiting for disk space, and these would pile up in
            // memory. The leader will resend them.
            return;
        }
        self.step(message);
    }

    /// Passes a message to Raft.
    ///
    /// A message that only advances the commit index gets no reply, which saves a quarter of the
    /// messages per entry. If the leader needs the reply, it resends the message. The index is then
    /// no longer new, so that message is answered.
    fn step(&mut self, message: RaftMessage) {
        let is_empty =
            message.get_msg_type() == MessageType::MsgAppend && message.entries.is_empty();
        let from = message.from;
        let committed = self.node.raft.raft_log.committed;
        if let Err(error) = self.node.step(message) {
            tracing::debug!(from, %error, "Raft refused a message");
        } else if is_empty && self.node.raft.raft_log.committed > committed {
            self.node.raft.msgs.pop_if(|it| it.get_msg_type() == MessageType::MsgAppendResponse);
        }
    }

    fn on_done(&mut self, done: Done, effects: &mut Vec<EffectOf<S>>) {
        match done {
            Done::Persisted { batch } => self.on_persisted(batch, effects),
            Done::SnapshotWritten { index, length } => {
                self.on_snapshot_written(index, length, effects);
            }
            Done::SnapshotStored { index } => self.on_snapshot_stored(index, effects),
            Done::SnapshotFailed { index, error } => {
                tracing::warn!(%index, error, "a snapshot could not be written");
                if self.snapshots.writing.take_if(|head| head.index == index).is_some() {
                    self.snapshots.retry_at = self.now + self.config.timeout;
                } else if let Some((from, receiving)) = self.snapshots.receiving.take() {
                    self.credit(from, &receiving, ReceiverState::Stopped, effects);
                }
            }
            Done::SnapshotRead { transfer, offset, bytes } => {
                self.on_snapshot_read(transfer, offset, bytes, effects);
            }
            Done::DiskSpace { space, text } => self.on_space(space, &text, effects),
            Done::Failed { error } => self.halt(HaltReason::Disk(error), effects),
        }
    }

    pub(super) fn halt(&mut self, reason: HaltReason, effects: &mut Vec<EffectOf<S>>) {
        tracing::error!(%reason, "the member stops");
        self.halted = true;
        effects.push(Effect::Halt { reason });
    }

    /// Processes Raft's output, reads and heartbeats until no work is left.
    fn settle(&mut self, effects: &mut Vec<EffectOf<S>>) {
        loop {
            self.drain(effects);
            if self.halted {
                return;
            }
            self.observe(effects);
            let ready = self.reads.release(self.applied);
            let index = LogIndex(self.applied);
            effects.extend(ready.into_iter().map(|ticket| Effect::ReadReady { ticket, index }));
            let is_heartbeat_due = self.is_leader() && self.now >= self.heartbeat_due;
            if is_heartbeat_due || !self.is_leader() || self.members.len() == 1 {
                self.reads.mark_urgent();
            }
            if let Some(context) = self.reads.begin(self.now) {
                self.node.read_index(context);
                continue;
            }
            if is_heartbeat_due {
                self.note_heartbeat();
                self.node.ping();
                continue;
            }
            if self.judge() {
                continue;
            }
            break;
        }
        if self.applied > self.reported_applied {
            self.reported_applied = self.applied;
            effects.push(Effect::Applied { through: LogIndex(self.applied) });
        }
        self.write_snapshot(effects);
    }

    /// Detects a change of leader, term or role, resets the dependent state and reports the change.
    fn observe(&mut self, effects: &mut Vec<EffectOf<S>>) {
        let seen = (self.leader(), self.term(), self.role());
        if seen == self.reported {
            return;
        }
        let (leader, term, role) = seen;
        if (leader, term) != (self.reported.0, self.reported.1) {
            self.reads.ask_again();
            if self.snapshots.receiving.as_ref().is_some_and(|(_, one)| one.complete.is_none()) {
                self.snapshots.receiving = None;
            }
        }
        self.reported = seen;
        if role == Role::Leader {
            self.leader_clock();
        } else {
            self.snapshots.outgoing.clear();
        }
        let ticks = self.config.election_ticks;
        self.election_timeout = self.rng.usize(ticks..2 * ticks);
        let leader_text = leader.map(|leader| leader.0);
        tracing::info!(member = %self.me, leader = leader_text, %term, ?role, "a new constellation");
        effects.push(Effect::LeaderChanged { leader, term, role });
    }

    /// Returns this leader's clock for the current term, starting it at the last timestamp in the
    /// log if needed.
    pub(super) fn leader_clock(&mut self) -> &mut LogClock {
        let term = self.node.raft.term;
        if self.clock.is_none_or(|(of, _)| of != term) {
            let last = self.last_stamp();
            self.clock = Some((term, LogClock::start(last, self.now)));
        }
        &mut self.clock.as_mut().expect("it was just started").1
    }

    fn last_stamp(&self) -> LogTime {
        let log = &self.node.raft.raft_log;
        let entries = log.unstable_entries().iter().rev().chain(log.store().entries().rev());
        let stamp = entries.filter_map(|entry| match entry.get_entry_type() {
            EntryType::EntryNormal => Some(Stamped::decode(&entry.data)?.log_time),
            EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                let change = ConfChangeV2::parse_from_bytes(&entry.data).ok()?;
                Some(Stamped::decode(&change.context)?.log_time)
            }
        });
        { stamp }.next().unwrap_or_default().max(self.log_time)
    }

    fn judge(&mut self) -> bool {
        if !self.is_leader() {
            return false;
        }
        let Some(mark) = self.digests.judge(self.me, &self.configuration.voters) else {
            return false;
        };
        let verdict = super::entry::Verdict { index: mark.index, digest: mark.digest };
        let origin = self.internal_origin();
        self.propose(Kind::DigestVerdict, origin, bytemuck::bytes_of(&verdict)).is_ok()
    }

    pub(super) fn is_leader(&self) -> bool {
        self.node.raft.state == StateRole::Leader
    }

    pub(super) fn leads_in(&self, term: u64) -> bool {
        self.is_leader() && self.node.raft.term == term
    }

    /// Returns true if a received snapshot is applied but the log reset is not yet durable.
    fn is_installing(&self) -> bool {
        self.node.raft.raft_log.applied < self.applied
    }

    pub(super) fn new_transfer(&mut self) -> TransferId {
        self.snapshots.next_transfer += 1;
        // Include the incarnation, so that ids are unique across restarts.
        TransferId(
            self.config.incarnation.0 << 32 | (self.snapshots.next_transfer & u64::from(u32::MAX)),
        )
    }
}

fn raft_config(config: &Config, me: MemberId, applied: u64) -> Result<raft::Config, StartError> {
    let ticks = config.election_ticks;
    if config.tick.as_micros() == 0 || ticks == 0 || me.0 == 0 {
        return Err(StartError::Config("a tick, an election and a member are not 0".to_owned()));
    }
    let raft_config = raft::Config {
        id: me.0,
        election_tick: ticks,
        heartbeat_tick: config.heartbeat_ticks,
        applied,
        max_size_per_msg: APPEND_BYTES,
        max_inflight_msgs: APPENDS_UNDER_WAY,
        check_quorum: true,
        pre_vote: true,
        min_election_tick: ticks,
        max_election_tick: 2 * ticks,
        batch_append: true,
        max_uncommitted_size: UNCOMMITTED_BYTES,
        max_committed_size_per_ready: APPLY_BYTES,
        ..raft::Config::default()
    };
    raft_config.validate().map_err(|error| StartError::Config(error.to_string()))?;
    Ok(raft_config)
}

/// Returns true if members send each other this type of message and it has the form that Raft
/// assumes.
///
/// Proposals are rejected because members forward requests with their own message. Snapshots are
/// rejected because they arrive as offers.
fn is_expected(message: &RaftMessage) -> bool {
    match message.get_msg_type() {
        MessageType::MsgAppend => {
            let mut next = message.index;
            message.entries.iter().all(|entry| {
                next = next.saturating_add(1);
                entry.index == next && entry.term <= message.term
            })
        }
        MessageType::MsgReadIndex | MessageType::MsgReadIndexResp => message.entries.len() == 1,
        MessageType::MsgAppendResponse
        | MessageType::MsgRequestVote
        | MessageType::MsgRequestVoteResponse
        | MessageType::MsgHeartbeat
        | MessageType::MsgHeartbeatResponse
        | MessageType::MsgTimeoutNow
        | MessageType::MsgRequestPreVote
        | MessageType::MsgRequestPreVoteResponse => true,
        MessageType::MsgHup
        | MessageType::MsgBeat
        | MessageType::MsgPropose
        | MessageType::MsgSnapshot
        | MessageType::MsgUnreachable
        | MessageType::MsgSnapStatus
        | MessageType::MsgCheckQuorum
        | MessageType::MsgTransferLeader => false,
    }
}

/// Restores the state machine from the range `state` of a snapshot's bytes.
pub(super) fn restore<S: StateMachine>(
    content: &[u8],
    state: Range<usize>,
) -> Result<S, RestoreError> {
    S::restore(content.get(state).unwrap_or_default())
}
