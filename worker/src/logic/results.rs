//! Queues outcomes for the masters until they are acknowledged.
//!
//! Equal outcomes of consecutive tasks are merged into ranges. They are sent in numbered status
//! frames, with one frame in flight at a time.

use std::collections::VecDeque;
use std::ops::Range;

use proto::access::OwnerId;
use proto::ids::{FileId, Incarnation, JobId, RequestId, TaskIndex};
use proto::messages::task::{AttemptRange, WorkerSegment, WorkerStatus};
use proto::record::{Envelope, encode};
use proto::segment::AccountingEntry;
use proto::status::{Cause, TaskState};
use proto::wire::bytes_of;

/// The maximum size of the records in a status frame. A single larger record gets its own frame.
const FRAME_BYTES: usize = 60 << 10;

/// The bytes of undelivered results at which the worker stops accepting tasks.
///
/// This counts unacknowledged outcomes, and outputs and accounting that are not durable. A task
/// without outputs takes 64 bytes and a range about 100, so a million tasks fit while the masters are
/// unreachable.
pub const RESULT_BYTES: usize = 64 << 20;

/// One attempt of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AttemptId {
    pub job: JobId,
    pub task: TaskIndex,
    pub attempt: u64,
}

/// The common outcome of consecutive tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub job: JobId,
    pub owner: OwnerId,
    pub tasks: Range<u64>,
    /// The attempt that ran.
    pub attempt: u64,
    /// Done, failed, crashed, lost or returned.
    pub state: TaskState,
    /// The exit code, or the negated signal number if a signal ended the tasks.
    pub exit_code: i32,
    /// The reason, if the state alone does not explain it.
    pub cause: Cause,
    /// True if the worker has added a notice to the standard error of a done task.
    pub has_notice: bool,
    /// The segment that holds the outputs; nil if there is none yet.
    pub segment: FileId,
    /// The lowest stamp of the segment and the files that it refers to; `u64::MAX` if nothing is
    /// stored.
    pub stored_round: u64,
    /// The number of replicas of the tasks' segment; 0 for the cluster's default.
    pub replica_count: u8,
    /// The accounting of each task, in task order. Empty for tasks that could not start.
    pub entries: Vec<AccountingEntry>,
}

/// What the tasks in one segment have in common.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Lane {
    /// Whoever has the address of a segment reads all of it.
    pub owner: OwnerId,
    /// Storage may take two replicas while a third node is away.
    pub replica_count: u8,
}

impl Outcome {
    pub(super) fn lane(&self) -> Lane {
        Lane { owner: self.owner, replica_count: self.replica_count }
    }

    /// Returns the attempt of the first task.
    pub(super) fn first_attempt(&self) -> AttemptId {
        AttemptId { job: self.job, task: TaskIndex(self.tasks.start), attempt: self.attempt }
    }

    fn extends(&self, before: &Outcome) -> bool {
        before.tasks.end == self.tasks.start
            && (before.job, before.attempt, before.state) == (self.job, self.attempt, self.state)
            && (before.exit_code, before.cause) == (self.exit_code, self.cause)
            && before.has_notice == self.has_notice
            && (before.segment, before.stored_round) == (self.segment, self.stored_round)
    }
}

/// A durable segment with the accounting of tasks that were already reported.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StoredSegment {
    pub file: FileId,
    /// The tasks whose entries the segment holds.
    pub ranges: Vec<AttemptRange>,
    /// The segment's lowest stamp; 0 until it is durable.
    pub stored_round: u64,
}

impl StoredSegment {
    fn bytes(&self) -> usize {
        size_of::<WorkerSegment>() + self.ranges.len() * size_of::<AttemptRange>()
    }
}

/// A status frame that waits for its acknowledgement.
#[derive(Clone, Debug, Default)]
pub struct StatusFrame {
    pub number: u64,
    pub outcomes: Vec<Outcome>,
    pub segments: Vec<StoredSegment>,
}

/// The waiting outcomes and the frame in flight.
#[derive(Clone, Debug, Default)]
pub struct Results {
    waiting: VecDeque<Outcome>,
    segments: VecDeque<StoredSegment>,
    under_way: Option<StatusFrame>,
    last_number: u64,
    /// The number of accounting entries in all unacknowledged outcomes.
    entry_count: usize,
    /// The number of crashed tasks in all unacknowledged outcomes.
    crash_count: u64,
}

/// Returns the number of crashed tasks in an outcome.
fn crashes_of(outcome: &Outcome) -> u64 {
    match outcome.state {
        TaskState::Crashed => outcome.tasks.end - outcome.tasks.start,
        _ => 0,
    }
}

impl Results {
    /// Queues an outcome.
    pub fn add(&mut self, mut outcome: Outcome) {
        self.entry_count += outcome.entries.len();
        self.crash_count += crashes_of(&outcome);
        if let Some(before) = self.waiting.back_mut()
            && outcome.extends(before)
        {
            before.tasks.end = outcome.tasks.end;
            before.entries.append(&mut outcome.entries);
            return;
        }
        self.waiting.push_back(outcome);
    }

    /// Queues the report of a durable segment.
    pub fn add_segment(&mut self, segment: StoredSegment) {
        self.segments.push_back(segment);
    }

    /// Returns the bytes of all unacknowledged results.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let frame = self.under_way.as_ref();
        let outcomes = self.waiting.len() + frame.map_or(0, |frame| frame.outcomes.len());
        let segments = frame.into_iter().flat_map(|frame| &frame.segments).chain(&self.segments);
        let segments: usize = segments.map(StoredSegment::bytes).sum();
        outcomes * size_of::<Outcome>() + self.entry_count * size_of::<AccountingEntry>() + segments
    }

    /// Returns true if nothing is waiting or in flight.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.segments.is_empty() && self.under_way.is_none()
    }

    /// Returns the frame in flight.
    #[must_use]
    pub fn under_way(&self) -> Option<&StatusFrame> {
        self.under_way.as_ref()
    }

    /// Returns true if the waiting outcomes would fill a frame.
    #[must_use]
    pub fn fills_a_frame(&self) -> bool {
        self.waiting.len() >= FRAME_BYTES / size_of::<WorkerStatus>()
    }

    /// Builds the next frame from as many waiting results as fit, unless a frame is in flight.
    pub fn next_frame(&mut self) -> Option<&StatusFrame> {
        if self.under_way.is_some() || (self.waiting.is_empty() && self.segments.is_empty()) {
            return None;
        }
        let count = self.waiting.len().min(FRAME_BYTES / size_of::<WorkerStatus>());
        let mut left = FRAME_BYTES - count * size_of::<WorkerStatus>();
        let outcomes: Vec<Outcome> = self.waiting.drain(..count).collect();
        let mut segments = Vec::new();
        while let Some(segment) = self.segments.front()
            && (segment.bytes() <= left || (outcomes.is_empty() && segments.is_empty()))
        {
            left = left.saturating_sub(segment.bytes());
            segments.extend(self.segments.pop_front());
        }
        self.last_number += 1;
        let number = self.last_number;
        self.under_way = Some(StatusFrame { number, outcomes, segments });
        self.under_way.as_ref()
    }

    /// Handles an acknowledgement. Returns the frame in flight if it has this number.
    pub fn acknowledge(&mut self, number: u64) -> Option<StatusFrame> {
        let frame = self.under_way.take_if(|frame| frame.number == number)?;
        self.entry_count -=
            frame.outcomes.iter().map(|outcome| outcome.entries.len()).sum::<usize>();
        self.crash_count -= frame.outcomes.iter().map(crashes_of).sum::<u64>();
        Some(frame)
    }

    /// Returns the number of tasks whose crash is not acknowledged yet.
    #[must_use]
    pub fn crash_count(&self) -> u64 {
        self.crash_count
    }

    /// Checks the whole state and panics if an invariant is broken.
    pub fn check_invariants(&self) {
        let under_way = self.under_way.iter().flat_map(|frame| &frame.outcomes);
        let all = self.waiting.iter().chain(under_way);
        assert_eq!(all.clone().map(crashes_of).sum::<u64>(), self.crash_count, "crashes");
        let entries: usize = all.map(|outcome| outcome.entries.len()).sum();
        assert_eq!(entries, self.entry_count, "the count of entries");
        for outcome in &self.waiting {
            let tasks = outcome.tasks.end - outcome.tasks.start;
            let entries = outcome.entries.len() as u64;
            assert!(entries == 0 || entries == tasks, "an entry for each task, or none");
        }
    }
}

impl StatusFrame {
    /// Encodes the frame as a sequence of records.
    #[must_use]
    pub fn records(&self, incarnation: Incarnation, request: RequestId) -> Vec<Vec<u8>> {
        let count = self.outcomes.len() + self.segments.len();
        let frame_count = u32::try_from(count).unwrap_or(u32::MAX);
        let envelope = Envelope { request_id: request.0, ..Envelope::default() };
        let outcomes = self.outcomes.iter().zip(0u32..).map(|(outcome, frame_position)| {
            // A done task needs no cause, so any stands for a notice.
            let is_noticed = outcome.state == TaskState::Done && outcome.has_notice;
            let cause = if is_noticed { Cause::OutputFailed } else { outcome.cause };
            let status = WorkerStatus {
                envelope,
                job_uuid: outcome.job.to_wire(),
                state: outcome.state.to_wire(),
                first_task: outcome.tasks.start,
                task_count: outcome.tasks.end - outcome.tasks.start,
                attempt: outcome.attempt,
                exit_code: outcome.exit_code,
                cause: cause.to_wire(),
                worker_incarnation: incarnation.0,
                frame: self.number,
                frame_position,
                frame_count,
                segment_uuid: outcome.segment.to_wire(),
                stored_round: outcome.stored_round,
                format: proto::FORMAT,
                ..WorkerStatus::default()
            };
            encode(&status, &[])
        });
        let first_segment = u32::try_from(self.outcomes.len()).unwrap_or(u32::MAX);
        let segments =
            self.segments.iter().zip(first_segment..).map(|(segment, frame_position)| {
                let message = WorkerSegment {
                    envelope,
                    worker_incarnation: incarnation.0,
                    frame: self.number,
                    frame_position,
                    frame_count,
                    segment_uuid: segment.file.to_wire(),
                    stored_round: segment.stored_round,
                    ..WorkerSegment::default()
                };
                encode(&message, &[bytes_of(&segment.ranges)])
            });
        outcomes.chain(segments).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(tasks: Range<u64>, exit_code: i32) -> Outcome {
        let entry = |task_index| AccountingEntry { task_index, ..Default::default() };
        Outcome {
            job: JobId(1),
            entries: tasks.clone().map(entry).collect(),
            tasks,
            attempt: 7,
            state: if exit_code == 0 { TaskState::Done } else { TaskState::Failed },
            exit_code,
            cause: Cause::None,
            has_notice: false,
            segment: FileId(0),
            stored_round: u64::MAX,
            owner: OwnerId::NONE,
            replica_count: 0,
        }
    }

    #[test]
    fn equal_outcomes_of_consecutive_tasks_are_one_range() {
        let mut results = Results::default();
        for task in 0..10 {
            results.add(outcome(task..task + 1, i32::from(task == 5)));
            results.check_invariants();
        }
        let frame = results.next_frame().expect("something waits").clone();
        let ranges: Vec<_> = frame.outcomes.iter().map(|range| range.tasks.clone()).collect();
        assert_eq!(ranges, [0..5, 5..6, 6..10]);
        assert_eq!(frame.records(Incarnation(1), RequestId(1)).len(), 3);
        let entries = frame.outcomes.iter().flat_map(|range| &range.entries);
        assert!(entries.map(|entry| entry.task_index).eq(0..10));
    }

    #[test]
    fn a_crash_counts_until_it_is_acknowledged() {
        let mut results = Results::default();
        for task in 0..3 {
            let crashed = Outcome { entries: Vec::new(), ..outcome(task..task + 1, 0) };
            results.add(Outcome { state: TaskState::Crashed, ..crashed });
        }
        results.add(outcome(3..4, 0));
        let number = results.next_frame().expect("something waits").number;
        assert_eq!(results.crash_count(), 3);
        results.check_invariants();
        assert!(results.acknowledge(number).is_some());
        assert_eq!(results.crash_count(), 0);
        results.check_invariants();
    }

    #[test]
    fn one_frame_is_in_flight_and_kept_until_acknowledged() {
        let mut results = Results::default();
        results.add(outcome(0..1, 0));
        assert_eq!(results.next_frame().map(|frame| frame.number), Some(1));
        results.add(outcome(1..2, 0));
        assert!(results.next_frame().is_none());
        assert!(results.acknowledge(2).is_none(), "an acknowledgement of nothing");
        assert!(results.acknowledge(1).is_some());
        assert!(results.acknowledge(1).is_none(), "a second acknowledgement");
        assert_eq!(results.next_frame().map(|frame| frame.number), Some(2));
        results.check_invariants();
    }

    #[test]
    fn a_frame_stays_within_its_size_limit() {
        let mut results = Results::default();
        for task in 0..2_000 {
            results.add(outcome(2 * task..2 * task + 1, 0));
        }
        for file in 1..40 {
            let range = AttemptRange { task_count: 1, ..AttemptRange::default() };
            let file = FileId(file);
            let ranges = vec![range; 700];
            results.add_segment(StoredSegment { file, ranges, stored_round: 1 });
        }
        let mut outcomes = 0;
        let mut segments = 0;
        while let Some(frame) = results.next_frame().cloned() {
            let records = frame.records(Incarnation(1), RequestId(1));
            assert!(records.iter().map(Vec::len).sum::<usize>() <= FRAME_BYTES);
            outcomes += frame.outcomes.len();
            segments += frame.segments.len();
            assert!(results.acknowledge(frame.number).is_some());
        }
        assert_eq!((outcomes, segments), (2_000, 39));
        assert!(results.is_empty());
        assert_eq!(results.bytes(), 0);
    }
}
