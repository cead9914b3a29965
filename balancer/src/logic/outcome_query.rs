//! Asks the masters for the outcomes of tasks that the balancer has lost track of.
//!
//! This happens if a worker is unresponsive, if a dispatch was lost in transit, or if another group
//! dispatched tasks of a job that is unknown here. One query is outstanding at a time and is resent
//! until it is answered.
//!
//! `tasks.rs` and `other_group.rs` own the lists of such tasks, so this module cannot lose any.
//! Only the primary sends queries; an auxiliary keeps them until it is promoted.

use node::logic::range_set::RangeSet;
use node::logic::ranges::range_of;
use proto::ids::{Epoch, JobId, NodeId, RequestId};
use proto::messages::node::RangesLost;
use proto::messages::task::AttemptRange;
use proto::record::{encode, set_request_id};
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

/// The maximum number of ranges in one query (about 64 KiB).
const RANGES: usize = 1_000;

/// The interval between resends of a query.
const REPEAT: Duration = Duration::from_millis(1_000);

/// A query about the ranges of one worker.
#[derive(Clone, Debug)]
struct PendingQuery {
    request: RequestId,
    worker: NodeId,
    ranges: Vec<AttemptRange>,
    /// When to resend the query. Due immediately if it was not sent on this connection.
    repeat_at: Instant,
}

/// The outstanding query, if any.
#[derive(Clone, Debug, Default)]
pub(super) struct OutcomeQuery {
    under_way: Option<PendingQuery>,
}

/// The masters' answer for one range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum QueriedOutcome {
    /// The range has an outcome.
    Final(AttemptRange),
    /// The range has no outcome.
    Unfinished(AttemptRange),
}

impl OutcomeQuery {
    pub(super) fn disconnected(&mut self) {
        self.repeat_at(Instant(0));
    }

    /// Schedules the resend of the outstanding query for `at`.
    pub(super) fn repeat_at(&mut self, at: Instant) {
        if let Some(question) = &mut self.under_way {
            question.repeat_at = at;
        }
    }

    /// Returns true if `request` is the outstanding query.
    pub(super) fn is_asked_by(&self, request: RequestId) -> bool {
        self.under_way.as_ref().is_some_and(|question| question.request == request)
    }

    /// Returns when the next query is due. `has_questions` is true if more ranges are waiting for a
    /// query.
    pub(super) fn next_deadline(&self, has_questions: bool) -> Option<Instant> {
        match &self.under_way {
            Some(question) => Some(question.repeat_at),
            None => has_questions.then_some(Instant(0)),
        }
    }

    /// Returns the encoded query that is due: the outstanding one again, or a new one with the ID
    /// `request`. `next` takes a maximum number of ranges and returns the ranges of one worker.
    pub(super) fn ask(
        &mut self,
        now: Instant,
        group: u64,
        epoch: Epoch,
        request: RequestId,
        next: impl FnOnce(usize) -> Option<(NodeId, Vec<AttemptRange>)>,
    ) -> Option<Vec<u8>> {
        if self.under_way.as_ref().is_some_and(|question| now < question.repeat_at) {
            return None;
        }
        if self.under_way.is_none() {
            let (worker, ranges) = next(RANGES)?;
            self.under_way = Some(PendingQuery { request, worker, ranges, repeat_at: now });
        }
        let question = self.under_way.as_mut()?;
        question.repeat_at = now + REPEAT;
        let message = RangesLost {
            group,
            epoch: epoch.0,
            worker_uuid: question.worker.to_wire(),
            ..RangesLost::default()
        };
        let mut record = encode(&message, &[bytes_of(&question.ranges)]);
        set_request_id(&mut record, question.request);
        Some(record)
    }

    /// Handles the reply to the outstanding query. Returns the worker and the answer for each range,
    /// or `None` if the reply is for another query.
    ///
    /// `again` lists the ranges without an outcome. Tasks in it that were not queried are ignored.
    pub(super) fn answered(
        &mut self,
        request: RequestId,
        again: &[AttemptRange],
    ) -> Option<(NodeId, Vec<QueriedOutcome>)> {
        let question = self.under_way.take_if(|question| question.request == request)?;
        let mut outcomes = Vec::new();
        let mut unfinished = std::collections::BTreeMap::<(JobId, u64), RangeSet>::new();
        for range in again {
            let key = (range.job_uuid.into(), range.attempt);
            unfinished.entry(key).or_default().insert(range_of(range));
        }
        for range in question.ranges {
            let tasks = range_of(&range);
            let of = |piece: std::ops::Range<u64>| AttemptRange {
                first_task: piece.start,
                task_count: piece.end - piece.start,
                ..range
            };
            let Some(ranges) = unfinished.get(&(range.job_uuid.into(), range.attempt)) else {
                outcomes.push(QueriedOutcome::Final(range));
                continue;
            };
            outcomes.extend(
                ranges.missing(&tasks).into_iter().map(|piece| QueriedOutcome::Final(of(piece))),
            );
            outcomes.extend(
                ranges.within(&tasks).into_iter().map(|it| QueriedOutcome::Unfinished(of(it))),
            );
        }
        Some((question.worker, outcomes))
    }
}
