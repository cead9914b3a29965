//! Validates incoming records and turns each into a command, a read or a query.
//!
//! See `replies` for the replies.

use consensus::{MemberChange, MemberId, Ticket};
use node::logic::network::{Peer, Sender};
use node::logic::refusal::Refusal;
use proto::access::{OwnerId, key_of, required_tier};
use proto::ids::{ClusterId, Epoch, Incarnation, LogIndex};
use proto::limits::{self, CLIENT_WINDOW};
use proto::messages::job::{JobCancel, JobChange, JobSubmit, SegmentMerge};
use proto::messages::keyspace::{KeyCompare, KeyTransaction, KeyWrite};
use proto::messages::lock::{LockRenew, LockTake};
use proto::messages::loss::KeeperQuery;
use proto::messages::node::{
    FeedPull, LeaseRenew, NodeForget, NodeRegister, RangesLost, RegisterActivate, RingChange,
    SilentWorker, StorageReport, WorkerStopped, WorkersSilent,
};
use proto::messages::open::TaskAppend;
use proto::messages::part::ReuseSubmit;
use proto::messages::raft::{MemberJoin, MemberJoined, RaftMessage, RunningCounts};
use proto::messages::recovery::{BackupQuery, MemberQuery, MemberRemove};
use proto::messages::relay::{RelayAnswer, RelayAsk, RelayPoll};
use proto::messages::secret::{SecretList, SecretQuery, SecretSet};
use proto::messages::session::{Done, ErrorReply};
use proto::messages::sweep::{RoomClaim, SweepMark, UploadHold};
use proto::messages::task::{AttemptRange, SegmentCopy, WorkerSegment, WorkerStatus};
use proto::record::{Layout, Message, Record, RecordError, encode};
use proto::status::{ErrorCode, JobChangeKind, Role};
use proto::time::Instant;
use proto::wire::{WireUuid, items_of};

use super::zones;
use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::frames;
use crate::logic::memory::frames::StatusFrame;
use crate::logic::memory::leases::{Renewal, group_of};
use crate::logic::memory::open_queries::PendingQuery;
use crate::logic::memory::reply_target::{ExpectedReply, PendingRenewal, ReplyTarget};
use crate::logic::memory::windows::OPEN_REQUESTS;
use crate::logic::replicated::applying::commands::{
    ClientChange, Command, Compare, ReportedRange, RequestKey, Write,
};
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::applying::output::needs_format;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::machines::nodes::{Group, Node};
use crate::logic::replicated::machines::registration::Registration;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::submissions::{Submission, canonical};
use crate::logic::replicated::{applying::commands, applying::handlers};

impl Master {
    /// Handles one record.
    ///
    /// # Errors
    /// Fails if the record is malformed.
    pub(crate) fn on_record(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        // An outbound link may lead to an address that a master no longer uses. Accept requests
        // only on the listener.
        let is_reply = matches!(record.message_type(), MemberJoined::TYPE | ErrorReply::TYPE);
        if matches!(sender.peer, Peer::Link(link) if self.members.owns(link)) && !is_reply {
            return Ok(());
        }
        if !self.has_window(sender, record, effects) {
            return Ok(());
        }
        let Layout { name, from, to, answer, .. } = *record.layout();
        // The sessions check this with keys. Without keys, it catches mistakes.
        if to == "master"
            && required_tier(record.message_type()).is_some_and(|it| it != sender.role)
        {
            let text = format!("a master takes {name} from a {from} only: say hello as one");
            self.refuse(sender, record, &Output::refused(ErrorCode::NotAllowed, text), effects);
            return Ok(());
        }
        match record.message_type() {
            RaftMessage::TYPE => self.on_raft(now, sender, record, effects)?,
            RunningCounts::TYPE => {
                let (counts, [running]) = record.open::<RunningCounts, 1>()?;
                self.running.reported(now, counts.group, items_of(running).unwrap_or_default());
                self.questions.note_progress();
            }
            JobSubmit::TYPE => self.on_submit(sender, record, effects)?,
            JobCancel::TYPE
            | JobChange::TYPE
            | KeyTransaction::TYPE
            | SegmentMerge::TYPE
            | NodeForget::TYPE => {
                let change = client_change(record)?;
                if shares_a_name(&change) && !self.cluster().follows(Rule::KeepsPrivate) {
                    let refusal = needs_format("a shared name", Rule::KeepsPrivate.first_format());
                    self.refuse(sender, record, &refusal, effects);
                } else {
                    self.propose(sender, record, change, effects);
                }
            }
            KeeperQuery::TYPE => self.on_keeper_query(sender, record, effects)?,
            SweepMark::TYPE => self.on_live_set(sender, record, effects)?,
            // Only the leader's memory holds these.
            kind @ (RoomClaim::TYPE
            | UploadHold::TYPE
            | WorkerStopped::TYPE
            | RelayAsk::TYPE
            | RelayPoll::TYPE
            | RelayAnswer::TYPE)
                if !self.leads() =>
            {
                self.refuse_follower(sender.peer, record.request_id(), kind, effects);
            }
            RelayAsk::TYPE | RelayPoll::TYPE | RelayAnswer::TYPE => {
                self.on_relay_request(sender, record, effects)?;
            }
            RoomClaim::TYPE => self.on_room_claim(sender, record, effects)?,
            UploadHold::TYPE => self.on_upload_hold(sender, record, effects)?,
            RingChange::TYPE => self.on_ring_change(sender, record, effects)?,
            StorageReport::TYPE => self.on_storage_report(now, sender, record, effects)?,
            RegisterActivate::TYPE => self.on_activate(now, sender, record, effects)?,
            NodeRegister::TYPE => self.on_register(now, sender, record, effects)?,
            LeaseRenew::TYPE => self.on_renew(now, sender, record, effects)?,
            LockTake::TYPE => self.on_lock_take(sender, record, effects)?,
            LockRenew::TYPE => self.on_lock_renew(sender, record, effects)?,
            FeedPull::TYPE => {
                let pull = record.read::<FeedPull>()?;
                self.feeds.pull(sender, record.request_id(), &pull);
                self.answer_feeds(effects);
            }
            RangesLost::TYPE => self.on_lost(now, sender, record, effects)?,
            WorkerStopped::TYPE => self.on_worker_stopped(sender, record, effects)?,
            WorkersSilent::TYPE => self.on_unresponsive(now, sender, record, effects)?,
            WorkerStatus::TYPE | WorkerSegment::TYPE => {
                self.on_outcomes(now, sender, record, effects)?
            }
            SegmentCopy::TYPE => self.copies.add(record.open::<SegmentCopy, 1>()?.1[0]),
            MemberJoin::TYPE => self.on_join(now, sender, record, effects)?,
            MemberRemove::TYPE => self.on_member_remove(sender, record, effects)?,
            BackupQuery::TYPE => self.on_backup_query(sender, record, effects)?,
            MemberQuery::TYPE => {
                self.read(now, ReplyTarget::peer(sender, record, ExpectedReply::Members), effects);
            }
            SecretSet::TYPE | SecretList::TYPE | SecretQuery::TYPE => {
                self.on_secret_request(sender, record, effects)?;
            }
            MemberJoined::TYPE => self.members.joined(),
            ErrorReply::TYPE => self.on_refusal(now, &Refusal::from_record(record)?, effects),
            _ if answer.is_some_and(|(rule, _)| rule.is_change()) => {
                self.on_change(sender, record, effects)?
            }
            _ if answer.is_some() => self.on_question(sender, record, effects),
            _ => {
                let text = format!("a master does not take {name}");
                let refusal = Output::refused(ErrorCode::UnknownType, text);
                self.refuse(sender, record, &refusal, effects);
            }
        }
        Ok(())
    }

    fn on_raft(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (message, [content]) = record.open::<RaftMessage, 1>()?;
        if self.members.heard(&message, sender.peer) {
            self.locate_masters(effects);
        }
        if message.to_member == self.setting.member.0 {
            let from = MemberId(message.from_member);
            let bytes = content.to_vec();
            self.consensus(now, consensus::Event::Message { from, bytes }, effects);
        }
        Ok(())
    }

    fn on_outcomes(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        if record.is_given_form() {
            let refusal = Output::refused(
                ErrorCode::NotAllowed,
                "outcomes are taken from registered workers only: say hello as one",
            );
            self.refuse(sender, record, &refusal, effects);
        } else if let Some(frame) = self.frames.take(sender, record)? {
            self.on_frame(now, sender, record, frame, effects);
        }
        Ok(())
    }

    fn on_refusal(&mut self, now: Instant, error: &Refusal, effects: &mut Vec<Effect>) {
        if error.refused_type == MemberJoin::TYPE {
            tracing::debug!(code = %error.code, "joining is refused for now");
            self.members.join_refused(now, error, effects);
        }
    }

    /// Proposes a client's change; the reply follows when it is applied.
    pub(crate) fn propose(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        change: ClientChange,
        effects: &mut Vec<Effect>,
    ) {
        let who = ReplyTarget::peer(sender, record, ExpectedReply::Change);
        self.invoke(self.now, client_command(sender, record, change), Some(sender), who, effects);
    }

    /// Handles any query in the message catalogue.
    fn on_question(&mut self, sender: &Sender, record: &Record<'_>, effects: &mut Vec<Effect>) {
        let seen = LogIndex(record.number("seen_index"));
        let key = sender.permit.map(|permit| permit.key);
        if record.length() > limits::QUESTION_BYTES {
            self.refuse(sender, record, &too_large(record, limits::QUESTION_BYTES), effects);
        } else if seen == LogIndex(0) {
            // The client has seen no log index yet. Read first, so that it never gets an older
            // state than another client did.
            let who =
                ReplyTarget::peer(sender, record, ExpectedReply::Answer(record.to_vec(), key));
            self.read(self.now, who, effects);
        } else {
            let peer = sender.peer;
            let request = record.request_id();
            self.ask(seen, PendingQuery { peer, request, record: record.to_vec(), key }, effects);
        }
    }

    /// Handles any change that `handlers.rs` decodes.
    pub(crate) fn on_change(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let is_large = [ReuseSubmit::TYPE, TaskAppend::TYPE].contains(&record.message_type());
        let limit = if is_large { ReuseSubmit::BYTES } else { limits::PACKED_FRAME_BYTES };
        if record.length() > limit {
            self.refuse(sender, record, &too_large(record, limit), effects);
            return Ok(());
        }
        let (format, _) = handlers::read(record)?;
        if let Some(refusal) = self.refuse_taken_user_id(record) {
            self.refuse(sender, record, &refusal, effects);
        } else if format <= self.cluster().format {
            let change = ClientChange::Message { record: record.to_keep()? };
            self.propose(sender, record, change, effects);
        } else {
            self.refuse(sender, record, &needs_format(record.layout().name, format), effects);
        }
        Ok(())
    }

    fn on_live_set(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (live_set, [pages]) = record.open::<SweepMark, 1>()?;
        let round = live_set.sweep_round;
        let pages = items_of::<WireUuid>(pages).unwrap_or_default();
        if pages.len() > limits::LIVE_SET_PAGES {
            let text = format!("a live set has at most {} pages", limits::LIVE_SET_PAGES);
            self.refuse(sender, record, &Output::refused(ErrorCode::TooLarge, text), effects);
        } else if !self.leads() {
            self.refuse_follower(sender.peer, record.request_id(), SweepMark::TYPE, effects);
        } else if !self.cluster().collections.is_building_live_set(round) {
            let text = format!("no task builds the live set of round {round}");
            self.refuse(sender, record, &Output::refused(ErrorCode::NotAllowed, text), effects);
        } else {
            let change = ClientChange::LiveSet {
                round,
                pages: pages.iter().map(|&page| page.into()).collect(),
                worker: live_set.worker_uuid.into(),
                incarnation: Incarnation(live_set.worker_incarnation),
            };
            self.propose(sender, record, change, effects);
        }
        Ok(())
    }

    fn on_submit(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (submit, bytes) = canonical(record)?;
        let job = submit.job_uuid.into();
        let refusal = match Submission::check_new(&bytes).map(|it| it.format()) {
            Ok(format) if format > self.cluster().format => Some(needs_format("the job", format)),
            checked => checked.err(),
        };
        if let Some(refusal) = refusal {
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        let change = ClientChange::Submit { job, record: bytes, stored_round: submit.stored_round };
        self.propose(sender, record, change, effects);
        Ok(())
    }

    fn on_register(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (register, parts) = record.open::<NodeRegister, 3>()?;
        let [address, telemetry_address, zone] =
            parts.map(|part| String::from_utf8_lossy(part).into_owned());
        let role = Role::from_wire(register.role)
            .ok_or(RecordError::Value { message_type: NodeRegister::TYPE, field: "role" })?;
        let is_itself = role == sender.role && register.incarnation == sender.incarnation.0;
        let has_own_key = sender.permit.zip(key_of(&address)).is_none_or(|(it, key)| it.key == key);
        if !is_itself || !has_own_key || !commands::registers(role) {
            let text = "a node registers as what its hello said it is";
            let refusal = Output::refused(ErrorCode::NotAllowed, text);
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        let introduction = self.introductions.get(&sender.peer).cloned();
        let is_judged = role == Role::Balancer || role == Role::Storage && introduction.is_some();
        if is_judged && !self.leads() {
            // Only the leader tracks whether these nodes are alive. A balancer that reaches only
            // followers would join a group and be removed again, endlessly.
            self.refuse_follower(sender.peer, record.request_id(), NodeRegister::TYPE, effects);
            return Ok(());
        }
        if introduction.is_some() && !self.is_upgraded() {
            // An old format has no introductions. That of the node's last start would stay, and make this one look like a copy.
            let refusal = Output::refused(ErrorCode::NoLeader, "this master has not caught up yet");
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        let mut registration = Registration {
            node: sender.node,
            role,
            incarnation: sender.incarnation,
            address,
            telemetry_address,
            zone,
            machine: register.machine_uuid.into(),
            slot_count: register.slot_count,
            cpu_milli: register.cpu_milli,
            capacity_bytes: register.capacity_bytes,
            store: register.store_uuid.into(),
            weight: register.weight,
            member: 0,
        };
        if role == Role::Storage && registration.zone.is_empty() {
            registration.zone = zones::default_zone(self.cluster(), &registration);
        }
        if let Some(introduction) = &introduction
            && let Err(refusal) =
                self.vet(&mut registration, introduction, register.write_count, effects)
        {
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        let node = sender.node;
        let incarnation = sender.incarnation;
        let who =
            ReplyTarget::peer(sender, record, ExpectedReply::Registration { node, incarnation });
        let known = self.cluster().nodes.nodes.get(&node);
        let is_away = self.cluster().rings.should_readmit(node, registration.store);
        let is_same = |known: &Node| {
            let is_there = !known.has_lost_group() && !known.is_unresponsive && !is_away;
            known.registration == registration && is_there
        };
        let is_new = |it| self.cluster().awaits_introduction(node, it);
        if known.is_some_and(is_same) && !introduction.as_ref().is_some_and(is_new) {
            // A repeated registration, for example after a reconnect, needs no log entry. It still
            // needs a read, because this master may lag and the node must learn its current group
            // and balancers.
            self.read(now, who, effects);
            return Ok(());
        }
        let command = Cluster::registering(registration, introduction.as_ref());
        self.invoke(now, command, Some(sender), who, effects);
        Ok(())
    }

    fn on_renew(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (renew, parts) = record.open::<LeaseRenew, 2>()?;
        if !self.leads() {
            self.refuse_follower(sender.peer, record.request_id(), LeaseRenew::TYPE, effects);
            return Ok(());
        }
        // An unregistered balancer is refused after the read, when the state is up to date.
        if let Some(number) = group_of(&self.cluster().nodes, sender.node, sender.incarnation) {
            self.count_renewal(now, sender, number, &renew, parts, effects);
        }
        let wanted = ExpectedReply::Lease(PendingRenewal {
            node: sender.node,
            incarnation: sender.incarnation,
            epoch: Epoch(renew.epoch),
            asked_at: now,
            term: self.member.term(),
        });
        self.read(now, ReplyTarget::peer(sender, record, wanted), effects);
        Ok(())
    }

    /// Records the contents of a renewal from a balancer of group `number`.
    fn count_renewal(
        &mut self,
        now: Instant,
        sender: &Sender,
        number: u64,
        renew: &LeaseRenew,
        [running, stopping]: [&[u8]; 2],
        effects: &mut Vec<Effect>,
    ) {
        let nodes = &self.member.state().nodes;
        let epoch = Epoch(renew.epoch);
        let group = nodes.groups.get(&number);
        let is_primary =
            group.is_some_and(|group| group.primary == Some(sender.node) && group.epoch == epoch);
        if is_primary && self.running.reported(now, number, items_of(running).unwrap_or_default()) {
            self.questions.note_progress();
            let counts = RunningCounts { group: number, ..RunningCounts::default() };
            self.members.broadcast(&encode(&counts, &[running]), effects);
        }
        let renewal = Renewal {
            node: sender.node,
            incarnation: sender.incarnation,
            epoch,
            reachable_count: renew.reachable_count,
        };
        self.leases.renewed(now, number, &renewal, nodes);
        if is_primary {
            let stopping = items_of(stopping).unwrap_or_default();
            let cluster = self.member.state();
            let stopped = &self.stopped_workers;
            for command in self.stop_watch.renewed(renew, stopping, number, cluster, stopped) {
                self.invoke(now, command, None, ReplyTarget::Discard, effects);
            }
        }
    }

    fn on_lost(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (lost, [ranges]) = record.open::<RangesLost, 1>()?;
        let nodes = &self.cluster().nodes;
        let epoch = Epoch(lost.epoch);
        if nodes.last_epoch < epoch {
            // This master lags behind the master that granted the lease.
            self.refuse_follower(sender.peer, record.request_id(), RangesLost::TYPE, effects);
            return Ok(());
        }
        let group = nodes.groups.get(&{ lost.group });
        let is_primary = |it: &Group| it.epoch == epoch && it.primary == Some(sender.node);
        if !group.is_some_and(is_primary) {
            let text = format!("epoch {epoch} of group {} is over", { lost.group });
            let refusal = Output::refused(ErrorCode::OldEpoch, text);
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        let ranges = items_of::<AttemptRange>(ranges).unwrap_or_default();
        let ranges: Option<Vec<ReportedRange>> = ranges.iter().map(frames::lost_range).collect();
        let Some(ranges) = ranges else {
            return Err(RecordError::Value { message_type: RangesLost::TYPE, field: "ranges" });
        };
        let who = ReplyTarget::peer(sender, record, ExpectedReply::Unfinished);
        self.invoke(now, Command::RangesLost { ranges }, Some(sender), who, effects);
        Ok(())
    }

    /// Handles a primary's report of unresponsive workers. Sends no reply, because the primary
    /// repeats the report.
    fn on_unresponsive(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (unresponsive, [workers]) = record.open::<WorkersSilent, 1>()?;
        let nodes = &self.member.state().nodes;
        let number = unresponsive.group;
        let epoch = Epoch(unresponsive.epoch);
        let is_primary = |it: &Group| it.epoch == epoch && it.primary == Some(sender.node);
        if !self.leads() || !nodes.groups.get(&number).is_some_and(is_primary) {
            return Ok(());
        }
        let said = items_of::<SilentWorker>(workers).unwrap_or_default();
        let workers = self.silences.news(now, number, said, nodes);
        if !workers.is_empty() {
            let command = Command::WorkersSilent { group: number, epoch, workers };
            self.invoke(now, command, Some(sender), ReplyTarget::Discard, effects);
        }
        Ok(())
    }

    fn on_worker_stopped(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let stopped = record.read::<WorkerStopped>()?;
        // The key of a personal worker must not speak for other workers.
        if sender.permit.is_none_or(|permit| permit.owner == OwnerId::NONE) {
            self.stopped_workers.add(
                stopped.worker_uuid.into(),
                Incarnation(stopped.incarnation),
                &self.member.state().nodes,
            );
        }
        let done = Done { index: self.cluster().applied.0, ..Done::default() };
        send(sender.peer, record.request_id(), encode(&done, &[]), effects);
        Ok(())
    }

    fn on_frame(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        frame: StatusFrame,
        effects: &mut Vec<Effect>,
    ) {
        if let Some(owner) = sender.permit.map(|it| it.owner).filter(|it| *it != OwnerId::NONE) {
            let listed = frame.segments.iter().flat_map(|it| &it.ranges).map(|(job, _)| *job);
            let mut jobs = frame.ranges.iter().map(|range| range.job).chain(listed);
            if jobs.any(|job| self.cluster().is_foreign(job, owner)) {
                let text = "a personal worker reports only its owner's tasks";
                tracing::warn!(worker = %sender.node, "access refused: {text}");
                let refusal = Output::refused(ErrorCode::NotAllowed, text);
                return self.refuse(sender, record, &refusal, effects);
            }
        }
        let is_listing =
            !frame.segments.is_empty() || frame.ranges.iter().any(|range| !range.segment.is_nil());
        // Only the leader applies backpressure. A follower can only point to the leader.
        let must_wait =
            is_listing && self.leads() && self.backpressure.must_wait(now, self.member.state());
        if must_wait {
            self.refuse_segments(sender.peer, record.request_id(), effects);
            return;
        }
        let wanted = ExpectedReply::Frame { incarnation: sender.incarnation, frame: frame.number };
        let who = ReplyTarget::peer(sender, record, wanted);
        let command = Command::Complete {
            worker: sender.node,
            incarnation: sender.incarnation,
            frame: frame.number,
            ranges: frame.ranges,
            segments: frame.segments,
        };
        self.invoke(now, command, Some(sender), who, effects);
    }

    fn on_join(
        &mut self,
        now: Instant,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let (join, [address]) = record.open::<MemberJoin, 1>()?;
        if ClusterId::from(join.cluster_uuid) != self.cluster_uuid {
            let text = format!("this is cluster {}", self.cluster_uuid);
            let refusal = Output::refused(ErrorCode::OtherCluster, text);
            self.refuse(sender, record, &refusal, effects);
            return Ok(());
        }
        if !self.leads() {
            self.refuse_follower(sender.peer, record.request_id(), MemberJoin::TYPE, effects);
            return Ok(());
        }
        let format = self.cluster().format;
        if join.format < format {
            let text = format!("this cluster has data format {format}: upgrade the new master");
            tracing::warn!(node = %sender.node, "{text}");
            self.refuse(sender, record, &Output::refused(ErrorCode::OtherVersion, text), effects);
            return Ok(());
        }
        tracing::info!(member = { join.member }, node = %sender.node, "a master asks for its place");
        let change = MemberChange::AddLearner {
            member: MemberId(join.member),
            address: String::from_utf8_lossy(address).into_owned(),
        };
        self.change_members(
            now,
            change,
            ReplyTarget::peer(sender, record, ExpectedReply::Place),
            effects,
        );
        Ok(())
    }
}

pub(super) fn client_command(
    sender: &Sender,
    record: &Record<'_>,
    change: ClientChange,
) -> Command {
    let session_index = LogIndex(record.number("session_index"));
    Command::Client(
        RequestKey { client: sender.node, request: record.request_id(), session_index },
        change,
    )
}

fn shares_a_name(change: &ClientChange) -> bool {
    let ClientChange::Transaction { writes, .. } = change else { return false };
    writes.iter().any(|write| write.key.starts_with(proto::name::SHARED_PREFIX))
}

fn too_large(record: &Record<'_>, limit: usize) -> Output {
    let name = record.layout().name;
    let length = record.length();
    Output::refused(ErrorCode::TooLarge, format!("{name} has {length} bytes, the limit is {limit}"))
}

/// Decodes the changes that the log holds as commands of their own.
fn client_change(record: &Record<'_>) -> Result<ClientChange, RecordError> {
    let message_type = record.message_type();
    Ok(match message_type {
        JobCancel::TYPE => {
            ClientChange::Cancel { job: record.read::<JobCancel>()?.job_uuid.into() }
        }
        JobChange::TYPE => {
            let asked = record.read::<JobChange>()?;
            let change =
                change_of(&asked).ok_or(RecordError::Value { message_type, field: "change" })?;
            ClientChange::Change { job: asked.job_uuid.into(), change }
        }
        KeyTransaction::TYPE => {
            let (transaction, parts) = record.open::<KeyTransaction, 3>()?;
            let change = transaction_of(parts, transaction.stored_round);
            change.ok_or(RecordError::Part { message_type, part: "bytes" })?
        }
        SegmentMerge::TYPE => {
            let merged = record.read::<SegmentMerge>()?;
            ClientChange::Merge {
                job: merged.job_uuid.into(),
                merge: merged.merge,
                file: merged.segment_uuid.into(),
                segment_count: merged.segment_count,
                worker: merged.worker_uuid.into(),
                incarnation: Incarnation(merged.worker_incarnation),
                stored_round: merged.stored_round,
            }
        }
        _ => {
            let forget = record.read::<NodeForget>()?;
            let incarnation = Incarnation(forget.incarnation);
            ClientChange::ForgetNode { node: forget.entry_uuid.into(), incarnation }
        }
    })
}

/// Converts a `job_change` to its command. Returns `None` for an unknown kind of change.
fn change_of(asked: &JobChange) -> Option<commands::JobChange> {
    Some(match JobChangeKind::from_wire(asked.change)? {
        JobChangeKind::Hold => commands::JobChange::Hold,
        JobChangeKind::Release => commands::JobChange::Release,
        JobChangeKind::Priority => commands::JobChange::Priority(asked.priority),
        JobChangeKind::Forget => commands::JobChange::Forget,
    })
}

/// Decodes the conditions and writes of a `key_transaction`. Returns `None` if the lengths are
/// inconsistent.
fn transaction_of(
    [compares, writes, bytes]: [&[u8]; 3],
    stored_round: u64,
) -> Option<ClientChange> {
    let mut rest = bytes;
    let mut take = |length: u64| -> Option<Vec<u8>> {
        let (taken, behind) = rest.split_at_checked(usize::try_from(length).ok()?)?;
        rest = behind;
        Some(taken.to_vec())
    };
    let compares: Option<Vec<Compare>> = items_of::<KeyCompare>(compares)?
        .iter()
        .map(|item| Some(Compare { key: take(item.key_length)?, version: LogIndex(item.version) }))
        .collect();
    let writes: Option<Vec<Write>> = items_of::<KeyWrite>(writes)?
        .iter()
        .map(|item| {
            let key = take(item.key_length)?;
            let value = take(item.value_length)?;
            Some(Write { key, value: (item.is_delete == 0).then_some(value) })
        })
        .collect();
    Some(ClientChange::Transaction { compares: compares?, writes: writes?, stored_round })
}

impl Master {
    /// Returns true if the record fits into its client's window. Otherwise refuses it as busy and
    /// keeps no state for it.
    pub(crate) fn has_window(
        &self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let is_client = matches!(sender.role, Role::Client | Role::Gateway);
        if !is_client
            || !self.windows.is_full(sender.peer)
            || record.message_type() == ErrorReply::TYPE
        {
            return true;
        }
        let text = format!(
            "{OPEN_REQUESTS} requests of this client are not answered yet, {CLIENT_WINDOW} are \
             its window: wait for answers"
        );
        self.refuse(sender, record, &Output::refused(ErrorCode::Busy, text), effects);
        false
    }

    /// Stores the waiter for a command or a read.
    pub(crate) fn wait(&mut self, ticket: Ticket, who: ReplyTarget) {
        if let ReplyTarget::Peer(waiter) = &who {
            self.windows.opened(waiter.peer);
        }
        self.waiting.insert(ticket, who);
    }

    /// Removes and returns the waiter for a command or a read.
    pub(crate) fn waited(&mut self, ticket: Ticket) -> Option<ReplyTarget> {
        let who = self.waiting.remove(&ticket)?;
        if let ReplyTarget::Peer(waiter) = &who {
            self.windows.closed(waiter.peer);
        }
        Some(who)
    }
}
