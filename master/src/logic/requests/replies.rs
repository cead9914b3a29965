//! Tracks who waits for each command or read, and sends the replies and refusals.

use consensus::{Failure, HaltReason};
use node::logic::network::{Peer, Sender};
use node::logic::ranges::without;
use proto::ids::{Epoch, LogIndex, NodeId, RequestId};
use proto::limits;
use proto::messages::job::{JobAccepted, SegmentMerged};
use proto::messages::keyspace::KeyResult;
use proto::messages::node::{
    LeaseRenew, LeaseReply, NodeForgotten, NodeRegistered, RangesUnfinished,
};
use proto::messages::raft::{MemberJoin, MemberJoined};
use proto::messages::session::{Done, ErrorReply};
use proto::messages::sweep::SweepMarked;
use proto::messages::task::{AttemptRange, WorkerStatusReply};
use proto::record::{Message, Record, encode};
use proto::status::{ErrorCode, Role, Verdict};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::leases::{LEASE, ProposalOutcome};
use crate::logic::memory::open_queries::PendingQuery;
use crate::logic::memory::reply_target::{ExpectedReply, PendingRenewal, ReplyTarget, WaitingPeer};
use crate::logic::replicated::applying::output::{AnsweredRange, Output};
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::work::job_status::job_status;
use crate::logic::replicated::work::jobs::verdict_range;

/// How long a refused peer waits before it retries, in milliseconds.
const RETRY_MS: u32 = 50;

/// How long a worker waits before it resends a frame that was refused for too many segments, in
/// milliseconds. A merge takes seconds.
const SEGMENTS_RETRY_MS: u32 = 1_000;

/// The error text for a full disk when no other master has room either.
const NO_SPACE: &str = "the masters' disk is full: free space on the leading master's, or forget \
                       finished jobs (remuda forget)";

impl Master {
    /// Delivers the output of an applied command.
    pub(crate) fn on_completed(
        &mut self,
        who: ReplyTarget,
        index: LogIndex,
        output: Output,
        effects: &mut Vec<Effect>,
    ) {
        let WaitingPeer { peer, request, wanted } = match who {
            ReplyTarget::Peer(waiter) => waiter,
            ReplyTarget::OwnRegistration => {
                if matches!(output, Output::Refused { code: ErrorCode::Outdated, .. }) {
                    effects.push(Effect::Halt(HaltReason::RolledBack));
                }
                self.is_registered = true;
                return;
            }
            ReplyTarget::Promotion | ReplyTarget::Discard => return,
            ReplyTarget::Storage(matter) => return self.storage.settled(matter),
            ReplyTarget::Group(group, serial) => {
                return self.leases.settled(group, serial, ProposalOutcome::Applied);
            }
            ReplyTarget::Collection => {
                self.is_collecting = false;
                return;
            }
            ReplyTarget::Retention => {
                self.is_retaining = false;
                if matches!(output, Output::Retained { is_more: true }) {
                    self.retention_due = self.now;
                }
                return;
            }
        };
        match (wanted, output) {
            (_, refusal @ Output::Refused { .. }) => {
                self.send_refusal(peer, request, 0, &refusal, effects);
            }
            (_, Output::Accepted { job, index }) => {
                let accepted = JobAccepted {
                    job_uuid: job.to_wire(),
                    index: index.0,
                    ..JobAccepted::default()
                };
                send(peer, request, encode(&accepted, &[]), effects);
            }
            (_, Output::Cancelled { job } | Output::Changed { job }) => {
                let cluster = self.cluster();
                let Some(state) = cluster.jobs.get(&job) else {
                    // The job was forgotten after the change was applied.
                    let refusal = cluster.no_job(job);
                    return self.send_refusal(peer, request, 0, &refusal, effects);
                };
                let running = self.running_count(job);
                let time = self.log_time_us();
                let record = job_status(cluster, job, state, running, time);
                send(peer, request, record, effects);
            }
            (_, Output::Reply { record }) => send(peer, request, record, effects),
            (_, Output::Transaction { is_applied, index }) => {
                let result = KeyResult {
                    is_applied: u8::from(is_applied),
                    index: index.0,
                    ..KeyResult::default()
                };
                send(peer, request, encode(&result, &[]), effects);
            }
            (_, Output::Merged { index, is_listed }) => {
                let merged = SegmentMerged {
                    index: index.0,
                    is_listed: u8::from(is_listed),
                    ..SegmentMerged::default()
                };
                send(peer, request, encode(&merged, &[]), effects);
            }
            (_, Output::LiveSetPublished { index }) => {
                let published = SweepMarked { index: index.0, ..SweepMarked::default() };
                send(peer, request, encode(&published, &[]), effects);
            }
            (_, Output::NodeForgotten { index }) => {
                let forgotten = NodeForgotten { index: index.0, ..NodeForgotten::default() };
                send(peer, request, encode(&forgotten, &[]), effects);
            }
            (_, Output::RingChanged { version, index }) => {
                Master::reply_ring_changed(peer, request, version, index, effects);
            }
            (_, Output::RegistersActivated { index }) => {
                Master::reply_activated(peer, request, index, effects);
            }
            (ExpectedReply::Registration { node, .. }, Output::Registered { .. }) => {
                self.reply_registered(peer, request, node, effects);
            }
            (
                ExpectedReply::Frame { incarnation, frame },
                Output::Ranges { index, again, refused },
            ) => {
                let pause = self.frames.next_pause(self.now, self.cluster().nodes.worker_count());
                let reply = WorkerStatusReply {
                    pause_ms: u32::try_from(pause.as_millis()).unwrap_or(u32::MAX),
                    worker_incarnation: incarnation.0,
                    frame,
                    index: index.0,
                    ..WorkerStatusReply::default()
                };
                let mut ranges = repeated_ranges(self.cluster(), &again);
                ranges.extend(
                    refused
                        .iter()
                        .map(|it| verdict_range(it.job, &it.tasks, it.attempt, Verdict::Final)),
                );
                send(peer, request, encode(&reply, &[bytes_of(&ranges)]), effects);
            }
            (ExpectedReply::Unfinished, Output::Ranges { again, .. }) => {
                let reply = RangesUnfinished { index: index.0, ..RangesUnfinished::default() };
                let mut ranges = repeated_ranges(self.cluster(), &again);
                ranges.extend(lost_before(self.cluster(), &again));
                send(peer, request, encode(&reply, &[bytes_of(&ranges)]), effects);
            }
            _ => {}
        }
    }

    /// Delivers the result of a Raft membership change.
    pub(crate) fn on_changed(
        &mut self,
        who: &ReplyTarget,
        index: LogIndex,
        effects: &mut Vec<Effect>,
    ) {
        match who {
            ReplyTarget::Peer(WaitingPeer { peer, request, wanted: ExpectedReply::Removal }) => {
                let done = Done { index: self.cluster().applied.0, ..Done::default() };
                send(*peer, *request, encode(&done, &[]), effects);
            }
            ReplyTarget::Peer(WaitingPeer { peer, request, .. }) => {
                let joined = MemberJoined {
                    cluster_uuid: self.cluster_uuid.to_wire(),
                    index: index.0,
                    ..MemberJoined::default()
                };
                send(*peer, *request, encode(&joined, &[]), effects);
            }
            ReplyTarget::Promotion => self.members.promotion_ended(),
            ReplyTarget::OwnRegistration
            | ReplyTarget::Retention
            | ReplyTarget::Collection
            | ReplyTarget::Discard
            | ReplyTarget::Storage(_)
            | ReplyTarget::Group(..) => {}
        }
    }

    /// Handles a command, read or membership change that ended without a result.
    pub(crate) fn on_failed(
        &mut self,
        now: Instant,
        who: &ReplyTarget,
        failure: Failure,
        effects: &mut Vec<Effect>,
    ) {
        let WaitingPeer { peer, request, wanted } = match who {
            ReplyTarget::Peer(waiter) => waiter,
            ReplyTarget::OwnRegistration => {
                self.register_due = now + Duration::from_millis(500);
                return;
            }
            ReplyTarget::Promotion => return self.members.promotion_ended(),
            ReplyTarget::Discard => return,
            ReplyTarget::Storage(matter) => return self.storage.settled(*matter),
            ReplyTarget::Group(group, serial) => {
                let is_over = failure.is_without_effect();
                let fate =
                    if is_over { ProposalOutcome::Nothing } else { ProposalOutcome::Unknown };
                return self.leases.settled(*group, *serial, fate);
            }
            ReplyTarget::Retention => {
                self.is_retaining = false;
                return;
            }
            ReplyTarget::Collection => {
                self.is_collecting = false;
                return;
            }
        };
        let code = match failure {
            Failure::NoLeader | Failure::Dropped => ErrorCode::NoLeader,
            Failure::Busy | Failure::Behind => ErrorCode::Busy,
            Failure::Unknown => ErrorCode::OutcomeUnknown,
            Failure::TooLarge => ErrorCode::TooLarge,
            Failure::Refused => ErrorCode::Invalid,
            // On `Busy`, a worker keeps its outcomes and retries with the same master.
            Failure::NoSpace if matches!(wanted, ExpectedReply::Frame { .. }) => ErrorCode::Busy,
            Failure::NoSpace => ErrorCode::DiskFull,
        };
        let text = match failure {
            Failure::NoSpace => NO_SPACE.to_owned(),
            _ => failure.to_string(),
        };
        let refusal = Output::refused(code, text);
        let refused = if matches!(wanted, ExpectedReply::Place) { MemberJoin::TYPE } else { 0 };
        self.send_refusal(*peer, *request, refused, &refusal, effects);
    }

    /// Completes a read. The state now includes all changes that were acknowledged before the read
    /// began.
    pub(crate) fn on_read_ready(&mut self, who: ReplyTarget, effects: &mut Vec<Effect>) {
        let ReplyTarget::Peer(WaitingPeer { peer, request, wanted }) = who else { return };
        let wanted = match wanted {
            ExpectedReply::Secrets(job, key) => {
                return self.send_secrets(peer, request, job, key, effects);
            }
            ExpectedReply::Answer(record, key) => {
                return self.ask(LogIndex(0), PendingQuery { peer, request, record, key }, effects);
            }
            ExpectedReply::Registration { node, incarnation } => {
                let known = self.cluster().nodes.nodes.get(&node);
                if known.is_none_or(|known| known.has_lost_group()) {
                    // This master was lagging when the request arrived. The node's next request
                    // creates a log entry.
                    let text = "its group was given up, or its seat, or it was forgotten: register \
                                again";
                    let refusal = Output::refused(ErrorCode::Busy, text);
                    return self.send_refusal(peer, request, 0, &refusal, effects);
                }
                if known.is_some_and(|known| known.registration.incarnation == incarnation) {
                    return self.reply_registered(peer, request, node, effects);
                }
                let text = format!("incarnation {incarnation} of node {node} is over");
                let refusal = Output::refused(ErrorCode::OldEpoch, text);
                return self.send_refusal(peer, request, 0, &refusal, effects);
            }
            ExpectedReply::StorageReport(wanted) => {
                return self.reply_to_storage_report(peer, request, &wanted, effects);
            }
            ExpectedReply::Lock(wanted) => {
                return self.reply_to_lock_renewal(peer, request, &wanted, effects);
            }
            ExpectedReply::Members => return self.list_members(peer, request, effects),
            ExpectedReply::Keepers { reader, may_report } => {
                return self.begin_keepers((peer, request), reader, may_report, effects);
            }
            ExpectedReply::Backup => return self.begin_backup(peer, request, effects),
            ExpectedReply::Lease(wanted) => wanted,
            _ => return,
        };
        let PendingRenewal { node, incarnation, epoch, asked_at, term } = wanted;
        let cluster = self.cluster();
        if !self.leads() {
            // The new leader may have promoted another balancer.
            return self.refuse_follower(peer, request, LeaseRenew::TYPE, effects);
        }
        let known = cluster.nodes.nodes.get(&node);
        let Some(known) = known.filter(|known| known.registration.role == Role::Balancer) else {
            let refusal = Output::refused(ErrorCode::OldEpoch, "it has not registered");
            return self.send_refusal(peer, request, LeaseRenew::TYPE, &refusal, effects);
        };
        if known.has_lost_group() {
            let text = "its group was given up, or its seat: it must register again";
            let refusal = Output::refused(ErrorCode::OldEpoch, text);
            return self.send_refusal(peer, request, LeaseRenew::TYPE, &refusal, effects);
        }
        let group = cluster.nodes.groups.get(&known.group).cloned().unwrap_or_default();
        let is_this_one = known.registration.incarnation == incarnation;
        let is_primary = is_this_one
            && group.primary == Some(node)
            && (epoch == group.epoch || epoch == Epoch(0))
            // A renewal from an earlier term does not count for the leases of this term.
            && self.member.term() == term
            && self.leases.may_grant(self.now, known.group, group.epoch, asked_at);
        let (auxiliary_uuid, _) = cluster.nodes.auxiliary_of(&group).unwrap_or_default();
        let reply = LeaseReply {
            epoch: group.epoch.0,
            is_primary: u8::from(is_primary),
            lease_ms: u32::try_from(LEASE.as_millis()).unwrap_or(u32::MAX),
            feed_index: cluster.feed_index().0,
            auxiliary_uuid: auxiliary_uuid.to_wire(),
            group_worker_count: group
                .worker_count
                .saturating_sub(self.stopped_workers.count(known.group, &cluster.nodes)),
            ..LeaseReply::default()
        };
        send(peer, request, encode(&reply, &[]), effects);
    }

    /// Sends a node its group assignment.
    pub(crate) fn reply_registered(
        &self,
        peer: Peer,
        request: RequestId,
        node: NodeId,
        effects: &mut Vec<Effect>,
    ) {
        let nodes = &self.cluster().nodes;
        let Some(known) = nodes.nodes.get(&node) else { return };
        let group = nodes.groups.get(&known.group).cloned().unwrap_or_default();
        let reply = NodeRegistered {
            // For a balancer, this is the index at which it joined the group. A new epoch does not
            // change it.
            index: known.index.0,
            group: known.group,
            epoch: group.epoch.0,
            is_primary: u8::from(group.primary == Some(node)),
            ring_version: self.cluster().rings.newest().0,
            is_drained: self.cluster().profiles.drain(node).is_some().into(),
            worker_count: nodes.worker_count(),
            ..NodeRegistered::default()
        };
        let balancers = nodes.balancer_addresses(known.group);
        send(peer, request, encode(&reply, &[balancers.as_bytes()]), effects);
    }

    /// Refuses a record.
    pub(crate) fn refuse(
        &self,
        sender: &Sender,
        record: &Record<'_>,
        refusal: &Output,
        effects: &mut Vec<Effect>,
    ) {
        let peer = sender.peer;
        let request = record.request_id();
        self.send_refusal(peer, request, record.message_type(), refusal, effects);
    }

    /// Refuses a request that only the leader can handle.
    pub(crate) fn refuse_follower(
        &self,
        peer: Peer,
        request: RequestId,
        refused_type: u8,
        effects: &mut Vec<Effect>,
    ) {
        let leader = self.member.leader();
        let code = if leader.is_some() { ErrorCode::NotLeader } else { ErrorCode::NoLeader };
        let refusal = Output::refused(code, "this master does not lead");
        self.send_refusal(peer, request, refused_type, &refusal, effects);
    }

    /// Sends a refusal. A `NotLeader` refusal includes the leader's address.
    pub(crate) fn send_refusal(
        &self,
        peer: Peer,
        request: RequestId,
        refused_type: u8,
        refusal: &Output,
        effects: &mut Vec<Effect>,
    ) {
        self.send_refusal_for(RETRY_MS, peer, request, refused_type, refusal, effects);
    }

    /// Refuses a status frame with segments because too many are listed. The worker keeps the
    /// frame, and stops accepting tasks if its backlog grows too large.
    pub(crate) fn refuse_segments(
        &self,
        peer: Peer,
        request: RequestId,
        effects: &mut Vec<Effect>,
    ) {
        let listed = self.cluster().merges.listed();
        let text = format!("{listed} segments are listed: wait until some are merged into one");
        let refusal = Output::refused(ErrorCode::Busy, text);
        self.send_refusal_for(SEGMENTS_RETRY_MS, peer, request, 0, &refusal, effects);
    }

    fn send_refusal_for(
        &self,
        retry_ms: u32,
        peer: Peer,
        request: RequestId,
        refused_type: u8,
        refusal: &Output,
        effects: &mut Vec<Effect>,
    ) {
        let Output::Refused { code, text } = refusal else { return };
        let leader = if *code == ErrorCode::NotLeader { self.member.leader() } else { None };
        let instead = leader.and_then(|leader| self.members.address_of(leader)).unwrap_or_default();
        let error = ErrorReply {
            code: code.to_wire(),
            refused_type,
            retry_after_ms: if code.is_retryable() { retry_ms } else { 0 },
            ..ErrorReply::default()
        };
        let cut = text.floor_char_boundary(limits::ERROR_TEXT_BYTES);
        let record = encode(&error, &[&text.as_bytes()[..cut], instead.as_bytes()]);
        send(peer, request, record, effects);
    }
}

/// Returns the verdicts for ranges that need another attempt.
fn repeated_ranges(cluster: &Cluster, ranges: &[AnsweredRange]) -> Vec<AttemptRange> {
    let mut all = Vec::new();
    for AnsweredRange { job, tasks, attempt } in ranges {
        let large =
            cluster.jobs.get(job).into_iter().flat_map(|it| it.added.large.ranges(tasks.clone()));
        let large = Vec::from_iter(large);
        for (verdict, pieces) in
            [(Verdict::Again, without(tasks.clone(), &large)), (Verdict::Larger, large)]
        {
            all.extend(pieces.iter().map(|it| verdict_range(*job, it, *attempt, verdict)));
        }
    }
    all
}

/// Returns the tasks with lost attempts among the ranges of which a balancer knows no attempt.
fn lost_before(cluster: &Cluster, ranges: &[AnsweredRange]) -> Vec<AttemptRange> {
    let mut all = Vec::new();
    for range in ranges.iter().filter(|range| range.attempt == 0) {
        let Some(job) = cluster.jobs.get(&range.job) else { continue };
        for (tasks, attempts) in job.attempts.split(range.tasks.clone()) {
            if attempts.is_some_and(|attempts| !attempts.lost.is_empty()) {
                all.push(verdict_range(range.job, &tasks, range.attempt, Verdict::LostBefore));
            }
        }
    }
    all
}
