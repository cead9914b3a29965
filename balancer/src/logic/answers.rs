//! Handles the masters' replies: registration, lease, feed, task outcomes and refusals.

use node::logic::masters::Advice;
use node::logic::network::NetworkEffect;
use node::logic::ranges::range_of;
use node::logic::refusal::Refusal;
use proto::ids::{JobId, LogIndex, NodeId, RequestId};
use proto::messages::node::{FeedBatch, FeedItem, LeaseReply, NodeRegistered, RangesUnfinished};
use proto::messages::session::ErrorReply;
use proto::messages::task::AttemptRange;
use proto::record::{Message, Record, RecordError};
use proto::status::{ErrorCode, FeedKind, Order, Verdict};
use proto::time::{Duration, Instant};
use proto::wire::items_of;

use super::balancer::{Balancer, Registering, Replan};
use super::feed;
use super::feed::Feed;
use super::group_role::{GroupRole, Renewed};
use super::outcome_query::{OutcomeQuery, QueriedOutcome};
use super::owners::Shares;
use super::tasks::Tasks;
use super::workers::WORKER_TIMEOUT;

/// The wait before a balancer registers again after a later incarnation has replaced it.
const REPLACED_WAIT: Duration = Duration::from_secs(2);

impl Balancer {
    pub(super) fn on_master_record(
        &mut self,
        now: Instant,
        record: &Record<'_>,
        effects: &mut Vec<NetworkEffect>,
    ) -> Result<(), RecordError> {
        let request = record.request_id();
        match record.message_type() {
            NodeRegistered::TYPE => {
                let (registered, [_]) = record.open::<NodeRegistered, 1>()?;
                if matches!(self.registering, Registering::Sent(sent, _) if sent == request) {
                    self.registering = Registering::Done;
                    self.masters.answered(now);
                    let role = GroupRole::given(now, &registered, self.role.as_ref());
                    let is_new_group =
                        self.role.as_ref().is_some_and(|it| it.number != role.number);
                    if is_new_group {
                        self.reset_for_new_group();
                    } else if !role.is_primary() {
                        self.tasks.drop_doubt();
                    }
                    self.workers.set_group(role.group, is_new_group);
                    self.role = Some(role);
                }
            }
            LeaseReply::TYPE => {
                let reply = record.read::<LeaseReply>()?;
                self.on_lease(now, request, &reply);
            }
            FeedBatch::TYPE => {
                let (batch, [items, jobs]) = record.open::<FeedBatch, 2>()?;
                if self.feed.is_pulled_by(request) {
                    self.on_feed(now, &batch, items_of(items).unwrap_or_default(), jobs, effects);
                }
            }
            RangesUnfinished::TYPE => {
                let (_, [ranges]) = record.open::<RangesUnfinished, 1>()?;
                self.on_ranges_unfinished(request, items_of(ranges).unwrap_or_default());
            }
            ErrorReply::TYPE => {
                self.on_refusal(now, request, &Refusal::from_record(record)?, effects);
            }
            _ => {}
        }
        Ok(())
    }

    /// Resets the state after the masters assigned a new seat. The seat may be in another group,
    /// and the old state belongs to the old group.
    fn reset_for_new_group(&mut self) {
        self.tasks = Tasks::default();
        self.queue = Default::default();
        self.feed = Feed::default();
        self.lost = OutcomeQuery::default();
        self.replan = Replan::Everyone;
    }

    fn on_lease(&mut self, now: Instant, request: RequestId, reply: &LeaseReply) {
        let Some(role) = &mut self.role else { return };
        match role.renewed(request, reply) {
            Renewed::NotAsked => return,
            Renewed::Held => {}
            Renewed::Began(doubt) => {
                self.counters.promotions += 1;
                match doubt {
                    Some(index) => self.tasks.begin_doubt(index),
                    // Doubt that came from rereading the feed would otherwise never end.
                    None => self.tasks.drop_doubt(),
                }
                self.replan = Replan::Everyone;
            }
            Renewed::Ended => self.tasks.drop_doubt(),
        }
        self.masters.answered(now);
        self.feed.note_leader_index(now, LogIndex(reply.feed_index));
        self.has_auxiliary = reply.is_primary == 1 && !NodeId::from(reply.auxiliary_uuid).is_nil();
    }

    fn on_feed(
        &mut self,
        now: Instant,
        batch: &FeedBatch,
        items: &[FeedItem],
        jobs: &[u8],
        effects: &mut Vec<NetworkEffect>,
    ) {
        let Some(role) = &mut self.role else { return };
        if self.feed.starts_complete_feed(batch) {
            self.workers.doubt_foreign();
        }
        if self.feed.starts_complete_feed(batch) && self.tasks.jobs().next().is_some() {
            // The workers' next inventories show which tasks were dispatched.
            self.tasks.clear();
            self.tasks.index.changed.extend(self.workers.nodes());
            if role.is_primary() {
                // A lagging master omits grants that were known here and may have been dispatched.
                let known = self.feed.after().max(role.held_back());
                let index = LogIndex(batch.up_to_index).max(known);
                role.begin_grace(index);
                self.tasks.begin_doubt(index);
            }
        }
        let mut cancelled = Vec::new();
        for item in items {
            if !self.feed.is_new(batch, item) {
                continue;
            }
            match FeedKind::from_wire(item.kind) {
                Some(FeedKind::Grant) => feed::take_grant(item, jobs, &mut self.tasks),
                Some(FeedKind::JobEnded) => self.end_job(now, item.job_uuid.into(), effects),
                Some(FeedKind::TasksCancelled) => {
                    let tasks = item.first_task..item.first_task.saturating_add(item.task_count);
                    cancelled.extend(self.tasks.cancel(item.job_uuid.into(), &tasks));
                }
                Some(FeedKind::MayOverlap) => self.mark_next_overlap(item.job_uuid.into()),
                Some(FeedKind::JobChanged) => {
                    self.tasks.change(item.job_uuid.into(), item.priority, item.is_held == 1);
                    if let Some(job) = self.tasks.jobs.get_mut(&item.job_uuid.into())
                        && item.task_count > 0
                    {
                        job.set_time_limit(Duration(item.task_count));
                    }
                    self.recall_held(now, item.job_uuid.into(), effects);
                }
                Some(FeedKind::Shares) => {
                    let offset = usize::try_from(item.job_offset).unwrap_or(usize::MAX);
                    let shares = Shares::read(jobs.get(offset..).unwrap_or_default());
                    let separates_people = shares.as_ref().is_some_and(|it| it.separates_people);
                    self.tasks.index.changed.extend(self.workers.separate_people(separates_people));
                    self.tasks.set_shares(shares);
                }
                None => {}
            }
        }
        self.kill(now, cancelled, effects);
        self.tasks.set_moved_deadline(now + self.workers.stretch().once(WORKER_TIMEOUT));
        self.feed.advance(batch);
        self.replan = Replan::Everyone;
    }

    /// Forgets a finished job and has its tasks killed.
    fn end_job(&mut self, now: Instant, job: JobId, effects: &mut Vec<NetworkEffect>) {
        let mut busy = self.tasks.end_job(job);
        // Include tasks that another group dispatched, because that group may be gone.
        busy.extend(self.workers.end_foreign(job));
        self.kill(now, busy, effects);
    }

    /// Orders workers to kill ranges. One that misses the order gets it with its next heartbeat.
    fn kill(
        &mut self,
        now: Instant,
        mut busy: Vec<(NodeId, AttemptRange)>,
        effects: &mut Vec<NetworkEffect>,
    ) {
        for (worker, range) in &busy {
            self.stopping.expect(*worker, range.job_uuid.into(), &self.workers);
        }
        busy.sort_by_key(|(worker, _)| *worker);
        let Some(role) = self.role.as_ref().filter(|role| role.holds_lease(now)) else {
            return;
        };
        for of_worker in busy.chunk_by(|(left, _), (right, _)| left == right) {
            let Some(&(worker, _)) = of_worker.first() else { continue };
            let kill = |(_, range): &(_, AttemptRange)| AttemptRange {
                state: Order::Kill.to_wire(),
                ..*range
            };
            let orders: Vec<AttemptRange> = of_worker.iter().map(kill).collect();
            if let Some(worker) = self.workers.get(worker) {
                self.counters.kill_orders += orders.len() as u64;
                effects.push(worker.notice(role.epoch, &orders));
            }
        }
    }

    fn on_ranges_unfinished(&mut self, request: RequestId, again: &[AttemptRange]) {
        let Some((worker, outcomes)) = self.lost.answered(request, again) else { return };
        for range in again {
            let job = range.job_uuid.into();
            match Verdict::from_wire(range.state) {
                Some(Verdict::Larger) => self.tasks.enlarge(job, &range_of(range)),
                Some(Verdict::LostBefore) => self.mark_overlap(job, range_of(range)),
                _ => {}
            }
        }
        for outcome in outcomes {
            match outcome {
                QueriedOutcome::Final(range) => {
                    self.tasks.settle_final(range.job_uuid.into(), &range_of(&range));
                    self.workers.judge(worker, &range, true);
                }
                QueriedOutcome::Unfinished(range) => {
                    let tasks = range_of(&range);
                    self.workers.judge(worker, &range, false);
                    if self.tasks.unfinished(range.job_uuid.into(), &tasks, range.attempt) {
                        self.requeued(range.task_count);
                    }
                }
            }
        }
    }

    /// Counts tasks that returned to the queue, and schedules a new plan.
    pub(super) fn requeued(&mut self, task_count: u64) {
        self.counters.requeued = self.counters.requeued.saturating_add(task_count);
        self.replan = Replan::Everyone;
    }

    /// Handles a master's refusal. Switches to another master if that can help, or retries only the
    /// refused request if waiting can help.
    fn on_refusal(
        &mut self,
        now: Instant,
        request: RequestId,
        refusal: &Refusal,
        effects: &mut Vec<NetworkEffect>,
    ) {
        match self.masters.refused(now, refusal, effects) {
            Advice::Again(at) => self.repeat(request, at),
            Advice::Elsewhere => {}
            Advice::Rejected if refusal.code == ErrorCode::OldEpoch => {
                let again_at = match self.registering {
                    // A later incarnation of this data folder is running. Retrying fails until it
                    // stops.
                    Registering::Sent(sent, _) if sent == request => now + REPLACED_WAIT,
                    _ => now,
                };
                self.step_down(now);
                self.lost.disconnected();
                self.feed.disconnected();
                self.registering = Registering::Due(again_at);
            }
            Advice::Rejected => self.masters.fail(now, effects),
        }
    }

    /// Schedules the retry of a temporarily refused request for `at`.
    fn repeat(&mut self, request: RequestId, at: Instant) {
        match self.registering {
            Registering::Sent(sent, _) if sent == request => {
                self.registering = Registering::Due(at);
                return;
            }
            _ => {}
        }
        if self.role.as_mut().is_some_and(|role| role.refused(request, at)) {
            return;
        }
        if self.feed.is_pulled_by(request) {
            self.feed.refused(at);
        } else if self.lost.is_asked_by(request) {
            self.lost.repeat_at(at);
        }
    }

    /// Stops dispatching until the masters confirm the lease, because another node has seen a newer
    /// epoch.
    pub(super) fn step_down(&mut self, now: Instant) {
        if let Some(role) = &mut self.role {
            self.counters.step_downs += u64::from(role.holds_lease(now));
            role.step_down(now);
        }
    }
}
