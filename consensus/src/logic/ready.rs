//! Turns Raft's output (its `Ready` values) into effects, in a safe order.
//!
//! A leader's messages are sent once its term is durable. Entries go to the disk. A follower's
//! replies are sent only when all earlier output is durable. Then committed entries are applied.
//! This module also sends, receives and takes snapshots.
//!
//! The commit index is normally not written on its own. It is included in the next batch, or
//! learned from the leader after a restart. This loses nothing, because committed entries are
//! durable on a majority.
//!
//! A membership change is the exception: a member that applies one writes the commit index
//! immediately. Otherwise all members could restart with the previous configuration and wait for a
//! member that is permanently gone.
//!
//! Even before that write, a member cannot be elected by obsolete voters alone. The next change is
//! proposed only after this one is applied, and every batch carries the commit index. The
//! configuration on disk therefore lags by at most one step, and the quorums of consecutive
//! configurations overlap.

use std::collections::VecDeque;

use proto::ids::LogIndex;
use protobuf::Message as _;
use raft::eraftpb::{Message as RaftMessage, MessageType};
use raft::{Ready, SnapshotStatus};

use super::effect::{Effect, HaltReason};
use super::ids::{BatchId, MemberId, Term, Ticket, TransferId};
use super::image;
use super::image::SnapshotHead;
use super::job::{Batch, HardState, Job, LogSpace};
use super::member::{APPEND_BYTES, EffectOf, Member, restore};
use super::message::{Message, ReceiverState};
use super::outstanding::Outstanding;
use super::state_machine::StateMachine;
use super::storage::size;
use super::transfer::{IncomingSnapshot, OutgoingSnapshot, SnapshotInfo};

/// The maximum number of batches that wait for the disk. Further output stays in Raft.
const OUTSTANDING_MAX: usize = 1024;

/// Bytes of applied entries after which a snapshot is taken if disk space is low.
const LOW_SPACE_SNAPSHOT_BYTES: usize = 1 << 20;

impl<S: StateMachine> Member<S> {
    pub(super) fn drain(&mut self, effects: &mut Vec<EffectOf<S>>) {
        while !self.halted && self.outstanding.len() < OUTSTANDING_MAX && self.node.has_ready() {
            let ready = self.node.ready();
            self.drain_one(ready, effects);
        }
    }

    fn drain_one(&mut self, mut ready: Ready, effects: &mut Vec<EffectOf<S>>) {
        let mut waiting = Vec::new();
        for mut message in ready.take_messages() {
            self.fix_previous_index(&mut message);
            for portion in portions(message) {
                // A single voter becomes leader before its term is durable. After a crash it would
                // lead in the same term again, and could send a learner different entries with the
                // same indices.
                if portion.term > self.durable_term {
                    waiting.push(portion);
                } else {
                    self.send(&portion, effects);
                }
            }
        }
        for read in ready.take_read_states() {
            self.reads.confirm(&read.request_ctx, read.index);
        }
        let mut reset = None;
        if !ready.snapshot().is_empty() {
            let metadata = ready.snapshot().get_metadata().clone();
            reset = Some((metadata.index, metadata.term));
            self.node.mut_store().install(metadata);
        }
        if let Some(hard) = ready.hs() {
            self.node.mut_store().set_hard(hard.clone());
        }
        let entries = ready.take_entries();
        self.node.mut_store().append(&entries);
        for message in ready.take_persisted_messages() {
            // These messages promise nothing that a crash could undo. Send them now, so that a slow
            // disk does not make the member look dead.
            match message.get_msg_type() {
                MessageType::MsgHeartbeatResponse | MessageType::MsgReadIndex => {
                    self.send(&message, effects);
                }
                _ => waiting.push(message),
            }
        }
        let batch = ready.must_sync().then(|| self.persist(reset, entries, effects));
        let number = ready.number();
        let committed = ready.take_committed_entries();
        self.node.advance_append_async(ready);
        if let Some(batch) = batch {
            self.wait_for_disk(number, batch, waiting, Vec::new());
        } else if let Some(last) = self.outstanding.back_mut() {
            last.join(number, waiting);
        } else {
            self.node.on_persist_ready(number);
            for message in waiting {
                self.send(&message, effects);
            }
        }
        if let Some((index, _)) = reset {
            self.install(index, effects);
        }
        if !self.apply_all(&committed, effects) {
            return;
        }
        self.report_applied_to_raft();
        if let Some(changes) = self.changed.take() {
            let batch = self.persist(None, Vec::new(), effects);
            self.wait_for_disk(number, batch, Vec::new(), changes);
        }
    }

    fn wait_for_disk(
        &mut self,
        number: u64,
        batch: BatchId,
        messages: Vec<RaftMessage>,
        changes: Vec<(Ticket, LogIndex)>,
    ) {
        let since = self.now;
        let term = self.node.store().hard().term;
        self.outstanding.push_back(Outstanding { number, batch, term, since, messages, changes });
    }

    /// Submits log changes to the disk as a new batch.
    fn persist(
        &mut self,
        reset: Option<(u64, u64)>,
        entries: Vec<raft::eraftpb::Entry>,
        effects: &mut Vec<EffectOf<S>>,
    ) -> BatchId {
        let id = BatchId(self.next_batch);
        self.next_batch += 1;
        let hard = self.node.store().hard();
        let hard = HardState { term: hard.term, vote: hard.vote, commit: hard.commit };
        effects.push(Effect::Disk(Job::Persist(Batch { id, reset, hard, entries })));
        id
    }

    pub(super) fn on_persisted(&mut self, batch: BatchId, effects: &mut Vec<EffectOf<S>>) {
        let Some(at) = self.outstanding.iter().position(|one| one.batch == batch) else {
            return;
        };
        let done: VecDeque<Outstanding> = self.outstanding.drain(..=at).collect();
        if let Some(last) = done.back() {
            self.durable_term = last.term;
            self.node.on_persist_ready(last.number);
        }
        for one in done {
            for message in one.messages {
                self.send(&message, effects);
            }
            let changes = one.changes.into_iter();
            effects.extend(changes.map(|(ticket, index)| Effect::Changed { ticket, index }));
        }
        self.report_applied_to_raft();
    }

    /// Reports the applied index to Raft once it is also durable here. A received snapshot is
    /// applied before that.
    fn report_applied_to_raft(&mut self) {
        let log = &self.node.raft.raft_log;
        if self.applied > log.applied && self.applied <= log.committed.min(log.persisted) {
            self.node.advance_apply_to(self.applied);
        }
    }

    /// Fixes the index and term of an append message so that they precede its first entry.
    ///
    /// `try_batching` in raft 0.7 adds entries to a queued message that has none, even if the
    /// message's index does not precede them. This happens when a follower rejects an append while
    /// a commit index update for it is still queued.
    fn fix_previous_index(&self, message: &mut RaftMessage) {
        let first = message.entries.first().map(|entry| entry.index);
        if let Some(before) = first.and_then(|first| first.checked_sub(1))
            && message.index != before
        {
            message.index = before;
            // If the term is unknown or has changed, the follower rejects the message, and the
            // leader probes for the end of its log.
            message.log_term = self.node.raft.raft_log.term(before).unwrap_or_default();
        }
    }

    fn send(&mut self, message: &RaftMessage, effects: &mut Vec<EffectOf<S>>) {
        let to = MemberId(message.to);
        if message.get_msg_type() == MessageType::MsgHeartbeat {
            self.note_heartbeat();
        }
        if message.get_msg_type() == MessageType::MsgSnapshot {
            self.begin_sending(to, message, effects);
        } else {
            let raft = encode(message);
            effects.push(Effect::Send { to, bytes: Message::Raft(&raft).encode() });
        }
    }

    fn begin_sending(
        &mut self,
        to: MemberId,
        message: &RaftMessage,
        effects: &mut Vec<EffectOf<S>>,
    ) {
        let place = self.snapshots.latest.expect("Raft sends only a snapshot that there is");
        let transfer = self.new_transfer();
        let raft = encode(message);
        let offer = Message::Offer { transfer, length: place.length, raft: &raft };
        effects.push(Effect::Send { to, bytes: offer.encode() });
        self.snapshots.outgoing.insert(to, OutgoingSnapshot::new(transfer, place, self.now));
        self.continue_sending(to, 0, effects);
    }

    fn continue_sending(&mut self, to: MemberId, received: u64, effects: &mut Vec<EffectOf<S>>) {
        let Some(sending) = self.snapshots.outgoing.get_mut(&to) else { return };
        let SnapshotInfo { index, term, .. } = sending.place;
        let transfer = sending.transfer;
        for (offset, length) in sending.credit(received, self.now) {
            let job = Job::ReadSnapshot { transfer, index, term, offset, length };
            effects.push(Effect::Disk(job));
        }
    }

    pub(super) fn stop_sending(&mut self, to: MemberId, status: SnapshotStatus) {
        if self.snapshots.outgoing.remove(&to).is_some() {
            self.node.report_snapshot(to.0, status);
        }
    }

    pub(super) fn on_snapshot_read(
        &mut self,
        transfer: TransferId,
        offset: u64,
        bytes: Option<Vec<u8>>,
        effects: &mut Vec<EffectOf<S>>,
    ) {
        let Some((&to, _)) =
            self.snapshots.outgoing.iter().find(|(_, one)| one.transfer == transfer)
        else {
            return;
        };
        match bytes {
            Some(bytes) if !bytes.is_empty() => {
                let piece = Message::Piece { transfer, offset, bytes: &bytes };
                effects.push(Effect::Send { to, bytes: piece.encode() });
            }
            // A newer snapshot has replaced this one. Raft will request the newer one.
            _ => self.stop_sending(to, SnapshotStatus::Failure),
        }
    }

    pub(super) fn on_credit(
        &mut self,
        from: MemberId,
        transfer: TransferId,
        received: u64,
        reception: ReceiverState,
        effects: &mut Vec<EffectOf<S>>,
    ) {
        if self.snapshots.outgoing.get(&from).is_none_or(|sending| sending.transfer != transfer) {
            return;
        }
        match reception {
            ReceiverState::Going => self.continue_sending(from, received, effects),
            ReceiverState::Done => self.stop_sending(from, SnapshotStatus::Finish),
            ReceiverState::Stopped => self.stop_sending(from, SnapshotStatus::Failure),
        }
    }

    pub(super) fn on_offer(
        &mut self,
        from: MemberId,
        transfer: TransferId,
        length: u64,
        raft: &[u8],
        effects: &mut Vec<EffectOf<S>>,
    ) {
        let done = |reception| {
            let bytes = Message::Credit { transfer, received: 0, reception }.encode();
            Effect::Send { to: from, bytes }
        };
        let Some(message) = self.offered(from, raft) else {
            effects.push(done(ReceiverState::Stopped));
            return;
        };
        let metadata = message.get_snapshot().get_metadata();
        let index = LogIndex(metadata.index);
        let log = &self.node.raft.raft_log;
        if metadata.index <= log.committed || log.match_term(metadata.index, metadata.term) {
            // Raft needs only the snapshot's index, so skip the transfer.
            if let Err(error) = self.node.step(message) {
                tracing::debug!(%from, %error, "Raft refused a snapshot");
            }
            effects.push(done(ReceiverState::Done));
            return;
        }
        match IncomingSnapshot::new(transfer, index, length, raft, self.now) {
            Some(receiving) => self.snapshots.receiving = Some((from, receiving)),
            None => effects.push(done(ReceiverState::Stopped)),
        }
    }

    /// Parses the Raft message of an offer. Returns `None` unless it is a current snapshot message
    /// for this member.
    fn offered(&self, from: MemberId, raft: &[u8]) -> Option<RaftMessage> {
        let message = RaftMessage::parse_from_bytes(raft).ok()?;
        let expected = message.get_msg_type() == MessageType::MsgSnapshot
            && message.from == from.0
            && message.to == self.me.0
            && message.term >= self.node.raft.term
            && message.get_snapshot().get_metadata().index > 0;
        expected.then_some(message)
    }

    pub(super) fn credit(
        &self,
        to: MemberId,
        receiving: &IncomingSnapshot,
        reception: ReceiverState,
        effects: &mut Vec<EffectOf<S>>,
    ) {
        let transfer = receiving.transfer;
        let received = receiving.received();
        let bytes = Message::Credit { transfer, received, reception }.encode();
        effects.push(Effect::Send { to, bytes });
    }

    pub(super) fn on_piece(
        &mut self,
        from: MemberId,
        transfer: TransferId,
        offset: u64,
        bytes: &[u8],
        effects: &mut Vec<EffectOf<S>>,
    ) {
        let current =
            |one: &mut (MemberId, IncomingSnapshot)| one.0 == from && one.1.transfer == transfer;
        let Some((_, mut receiving)) = self.snapshots.receiving.take_if(current) else {
            // This member has abandoned the transfer. Reply so that the sender stops waiting.
            let received = 0;
            let reception = ReceiverState::Stopped;
            let bytes = Message::Credit { transfer, received, reception }.encode();
            effects.push(Effect::Send { to: from, bytes });
            return;
        };
        if !receiving.add(offset, bytes, self.now) {
            self.credit(from, &receiving, ReceiverState::Stopped, effects);
            return;
        }
        self.credit(from, &receiving, ReceiverState::Going, effects);
        if let Some(content) = receiving.finish() {
            let Some(head) = self.offered_head(from, &receiving, &content) else {
                tracing::warn!(%from, "a snapshot arrived damaged");
                self.credit(from, &receiving, ReceiverState::Stopped, effects);
                return;
            };
            let index = head.index;
            let term = head.term;
            effects.push(Effect::Disk(Job::StoreSnapshot { index, term, content }));
        }
        self.snapshots.receiving = Some((from, receiving));
    }

    /// Returns the metadata of a fully received snapshot, if it matches the offer.
    fn offered_head(
        &self,
        from: MemberId,
        receiving: &IncomingSnapshot,
        content: &[u8],
    ) -> Option<SnapshotHead> {
        let (head, _) = image::decode(content).ok()?;
        let message = self.offered(from, &receiving.raft)?;
        let metadata = message.get_snapshot().get_metadata();
        (head.index.0 == metadata.index && head.term.0 == metadata.term).then_some(head)
    }

    pub(super) fn on_snapshot_stored(&mut self, index: LogIndex, effects: &mut Vec<EffectOf<S>>) {
        let complete = |one: &mut (MemberId, IncomingSnapshot)| {
            one.1.index == index && one.1.complete.is_some()
        };
        let Some((from, receiving)) = self.snapshots.receiving.take_if(complete) else { return };
        self.credit(from, &receiving, ReceiverState::Done, effects);
        let Some(message) = self.offered(from, &receiving.raft) else { return };
        // Raft decides whether it still needs the snapshot. If so, the next `Ready` contains it,
        // and `install` finds the content in `receiving`.
        self.snapshots.receiving = Some((from, receiving));
        if let Err(error) = self.node.step(message) {
            tracing::debug!(%from, %error, "Raft refused a snapshot");
        }
        self.drain(effects);
        self.snapshots.receiving = None;
    }

    /// Replaces the state with that of a received snapshot.
    fn install(&mut self, index: u64, effects: &mut Vec<EffectOf<S>>) {
        let content = self.snapshots.receiving.as_ref().and_then(|(_, one)| one.complete.clone());
        let content = content.expect("a snapshot is received before Raft gets it");
        let (head, state) = image::decode(&content).expect("it was decoded when it arrived");
        assert_eq!(head.index.0, index, "the snapshot is the one that Raft took");
        match restore(&content, state) {
            Ok(machine) => self.machine = machine,
            Err(error) => return self.halt(HaltReason::Snapshot(error), effects),
        }
        tracing::info!(index, "the state is taken over from another member's snapshot");
        self.applied = index;
        self.applied_term = head.term.0;
        self.reported_applied = index;
        self.log_time = self.log_time.max(head.log_time);
        self.snapshots.bytes_since = 0;
        let length = content.len() as u64;
        self.snapshots.latest = Some(SnapshotInfo { index: head.index, term: head.term, length });
        self.members = head.members;
        self.configuration = head.configuration;
        effects.push(Effect::Installed { index: LogIndex(index) });
        effects.push(Effect::MembersChanged { members: self.members.clone() });
        // The snapshot may or may not include the pending requests.
        self.fail_pending_as_unknown(effects);
    }

    /// Starts writing a snapshot if the log has grown enough or another member needs one.
    pub(super) fn write_snapshot(&mut self, effects: &mut Vec<EffectOf<S>>) {
        let grown = self.snapshots.bytes_since >= self.config.snapshot_after_bytes;
        // If disk space is low, snapshot as soon as compaction may free a file.
        let is_tight = self.space.log != LogSpace::Enough
            && self.snapshots.bytes_since >= LOW_SPACE_SNAPSHOT_BYTES;
        let wanted = grown || is_tight || self.node.store().is_snapshot_wanted();
        let newer = self.snapshots.latest.is_none_or(|place| place.index.0 < self.applied);
        if !wanted
            || !newer
            || self.snapshots.writing.is_some()
            || self.now < self.snapshots.retry_at
        {
            return;
        }
        let head = SnapshotHead {
            index: LogIndex(self.applied),
            term: Term(self.applied_term),
            log_time: self.log_time,
            members: self.members.clone(),
            configuration: self.configuration.clone(),
        };
        self.snapshots.bytes_since = 0;
        self.snapshots.writing = Some(head.clone());
        let state = self.machine.snapshot();
        effects.push(Effect::Disk(Job::WriteSnapshot { head, state }));
    }

    pub(super) fn on_snapshot_written(
        &mut self,
        index: LogIndex,
        length: u64,
        effects: &mut Vec<EffectOf<S>>,
    ) {
        let Some(head) = self.snapshots.writing.take_if(|head| head.index == index) else { return };
        if self.snapshots.latest.is_some_and(|place| place.index >= index) {
            // A newer snapshot was received in the meantime.
            return;
        }
        self.node.mut_store().compact(head.metadata(), self.config.trailing_bytes);
        // If space allows, keep the log back to the previous snapshot, so that recovery can fall
        // back to it if this one is damaged.
        let through = match self.space.log {
            LogSpace::Enough => self.snapshots.latest.map(|before| before.index),
            LogSpace::Short | LogSpace::Gone => Some(index),
        };
        if let Some(through) = through {
            effects.push(Effect::Disk(Job::Compact { through }));
        }
        self.snapshots.latest = Some(SnapshotInfo { index, term: head.term, length });
    }
}

/// Splits a message into messages of about [`APPEND_BYTES`]. With `batch_append`, Raft merges all
/// entries that a follower lacks into one message, which can exceed a socket's size limit.
fn portions(mut message: RaftMessage) -> impl Iterator<Item = RaftMessage> {
    let mut entries = message.take_entries().into_iter().peekable();
    let mut next = Some(message);
    std::iter::from_fn(move || {
        let mut portion = next.take()?;
        let mut taken = Vec::new();
        let mut bytes = 0;
        while let Some(entry) =
            entries.next_if(|it| bytes == 0 || bytes + size(it) <= APPEND_BYTES as usize)
        {
            bytes += size(&entry);
            taken.push(entry);
        }
        if let (Some(last), Some(_)) = (taken.last(), entries.peek()) {
            next = Some(RaftMessage { index: last.index, log_term: last.term, ..portion.clone() });
        }
        portion.set_entries(taken.into());
        Some(portion)
    })
}

fn encode(message: &RaftMessage) -> Vec<u8> {
    message.write_to_bytes().expect("a message in memory can be encoded")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::outstanding::MESSAGES_MAX;
    use proto::time::Instant;

    #[test]
    fn the_newest_messages_waiting_for_a_batch_are_kept() {
        let batch = BatchId(1);
        let since = Instant(0);
        let messages = Vec::new();
        let changes = Vec::new();
        let mut waiting = Outstanding { number: 0, batch, term: 1, since, messages, changes };
        let count = 2 * MESSAGES_MAX as u64;
        for index in 1..=count {
            waiting.join(index, vec![RaftMessage { index, ..RaftMessage::default() }]);
        }
        assert_eq!(waiting.number, count);
        assert_eq!(waiting.messages.len(), MESSAGES_MAX);
        assert_eq!(waiting.messages.last().map(|message| message.index), Some(count));
    }
}
