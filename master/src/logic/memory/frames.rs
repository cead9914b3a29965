//! Assembles the status frames of workers from their records, and paces them.
//!
//! The records of a frame arrive in order on one connection. If one is lost, the master drops the
//! whole frame and the worker sends it again.

use std::collections::BTreeMap;

use node::logic::network::{Peer, Sender};
use node::logic::pace::{FRAMES_PER_S, paced};
use proto::ids::{FileId, Incarnation};
use proto::limits;
use proto::messages::task::{AttemptRange, WorkerSegment, WorkerStatus};
use proto::record::{Message, Record, RecordError};
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};
use proto::wire::items_of;

use crate::logic::replicated::applying::commands::{ReportedRange, ReportedSegment};
use crate::logic::replicated::applying::notices::Notices;

/// The maximum number of records in one frame.
const FRAME_RECORDS: u32 = 4_096;

/// The time that a burst of frames may book before a worker has to pause.
const BURST: Duration = Duration::from_millis(50);

/// A complete frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct StatusFrame {
    pub(crate) number: u64,
    pub(crate) ranges: Vec<ReportedRange>,
    pub(crate) segments: Vec<ReportedSegment>,
}

/// A frame that still lacks records.
#[derive(Clone, Debug, Default)]
struct Partial {
    frame: StatusFrame,
    count: u32,
    next: u32,
}

/// The incomplete frames, at most one per connection.
#[derive(Clone, Debug, Default)]
pub(crate) struct Frames {
    partial: BTreeMap<Peer, Partial>,
    /// The last time that a worker was given for its next frame.
    booked: Instant,
}

impl Frames {
    /// Adds a record, and returns the frame if it is now complete.
    ///
    /// # Errors
    /// Fails and drops the frame if the record is malformed or has invalid values.
    pub(crate) fn take(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
    ) -> Result<Option<StatusFrame>, RecordError> {
        let before = self.partial.remove(&sender.peer);
        let wrong = |field| RecordError::Value { message_type: record.message_type(), field };
        let mut range = None;
        let mut segment = None;
        let (incarnation, number, position, count) = match record.message_type() {
            WorkerStatus::TYPE => {
                let status = record.read::<WorkerStatus>()?;
                range = Some(reported_range(&status).ok_or_else(|| wrong("state"))?);
                (status.worker_incarnation, status.frame, status.frame_position, status.frame_count)
            }
            _ => {
                let (message, [ranges]) = record.open::<WorkerSegment, 1>()?;
                let ranges = items_of::<AttemptRange>(ranges).ok_or_else(|| wrong("ranges"))?;
                let ranges: Option<Vec<_>> = ranges
                    .iter()
                    .map(|range| Some((range.job_uuid.into(), range_of(range)?)))
                    .collect();
                let file: FileId = message.segment_uuid.into();
                let ranges = ranges.ok_or_else(|| wrong("ranges"))?;
                let stored_round = message.stored_round;
                segment = Some(ReportedSegment { file, ranges, stored_round });
                (
                    message.worker_incarnation,
                    message.frame,
                    message.frame_position,
                    message.frame_count,
                )
            }
        };
        if Incarnation(incarnation) != sender.incarnation {
            return Err(wrong("worker_incarnation"));
        }
        if count > FRAME_RECORDS || position >= count {
            return Err(wrong("frame_count"));
        }
        let mut partial = match before {
            Some(partial) if position != 0 => partial,
            _ => {
                Partial { frame: StatusFrame { number, ..StatusFrame::default() }, count, next: 0 }
            }
        };
        if (partial.frame.number, partial.count, partial.next) != (number, count, position) {
            return Ok(None);
        }
        partial.next += 1;
        partial.frame.ranges.extend(range);
        partial.frame.segments.extend(segment);
        if partial.next == count {
            return Ok(Some(partial.frame));
        }
        self.partial.insert(sender.peer, partial);
        Ok(None)
    }

    /// Books the time of a worker's next frame, and returns the pause until then. It is zero while
    /// fewer than [`FRAMES_PER_S`] arrive.
    pub(crate) fn next_pause(&mut self, now: Instant, worker_count: u64) -> Duration {
        let [one, all] = [1, worker_count].map(|count| paced(Duration::ZERO, count, FRAMES_PER_S));
        // A worker that does not pause must not book ever later times.
        self.booked = (self.booked.max(now) + one).min(now + all);
        self.booked.since(now + BURST)
    }

    /// Drops the incomplete frame of a closed connection.
    pub(crate) fn forget(&mut self, peer: Peer) {
        self.partial.remove(&peer);
    }
}

fn reported_range(status: &WorkerStatus) -> Option<ReportedRange> {
    let state = TaskState::from_wire(status.state)?;
    let is_outcome = matches!(
        state,
        TaskState::Done
            | TaskState::Failed
            | TaskState::Crashed
            | TaskState::Lost
            | TaskState::Returned
    );
    let end = status.first_task.checked_add(status.task_count)?;
    // A done task needs no cause, so any stands for a notice.
    let (cause, notices) = match (state, Cause::from_wire(status.cause)?) {
        (TaskState::Done, Cause::None) => (Cause::None, Notices::Absent),
        (TaskState::Done, _) => (Cause::None, Notices::Present),
        (_, cause) => (cause, Notices::Unknown),
    };
    (is_outcome && end <= limits::TASKS_PER_JOB).then_some(ReportedRange {
        job: status.job_uuid.into(),
        tasks: status.first_task..end,
        attempt: status.attempt,
        state,
        exit_code: status.exit_code,
        cause,
        notices,
        segment: status.segment_uuid.into(),
        stored_round: status.stored_round,
    })
}

fn range_of(range: &AttemptRange) -> Option<std::ops::Range<u64>> {
    let end = range.first_task.checked_add(range.task_count)?;
    (end <= limits::TASKS_PER_JOB).then_some(range.first_task..end)
}

/// Converts a range from a balancer's report. Returns `None` unless the range is valid and is lost or
/// returned.
pub(crate) fn lost_range(range: &AttemptRange) -> Option<ReportedRange> {
    let state = TaskState::from_wire(range.state)?;
    let cause = match state {
        TaskState::Lost => Cause::CutOff,
        TaskState::Returned => Cause::None,
        _ => return None,
    };
    Some(ReportedRange {
        notices: Notices::Unknown,
        job: range.job_uuid.into(),
        tasks: range_of(range)?,
        attempt: range.attempt,
        state,
        exit_code: 0,
        cause,
        segment: FileId(0),
        stored_round: 0,
    })
}
