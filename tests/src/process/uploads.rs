//! The uploads that go on behind a worker's slots, and the check that no outcome overtakes them (invariant 7).
//! Some meet storage that is away or full for all workers, which must cost no attempt (invariant 19).

use std::collections::BTreeMap;

use proto::messages::task::WorkerStatus;
use proto::record::{Message, Record};
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};
use worker::logic::AttemptId;
use worker::logic::Event;
use worker::logic::patience::{Obstacle, Patience};

use crate::checkers::{Violation, check};
use crate::injected_bugs::InjectedBug;

/// The time for which some tasks with outputs go on storing them after their end.
const UPLOAD_TIME: Duration = Duration::from_millis(15);

/// One upload in so many meets an outage.
const OUTAGE_EVERY: u64 = 16;

#[derive(Debug)]
struct Upload {
    attempt: AttemptId,
    /// The end of the current try.
    due: Instant,
    /// What the next tries meet, the last first.
    obstacles: Vec<Obstacle>,
    patience: Patience,
}

#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// The uploads that storage has not taken.
    open: BTreeMap<u64, Upload>,
    count: u64,
}

impl Uploads {
    /// Begins the upload of an attempt, and returns its number.
    pub(super) fn begin(&mut self, now: Instant, attempt: AttemptId) -> u64 {
        self.count += 1;
        let obstacles = match self.count % OUTAGE_EVERY {
            2 => vec![Obstacle::Full, Obstacle::Away],
            _ => Vec::new(),
        };
        self.open.insert(
            self.count,
            Upload { attempt, due: now + UPLOAD_TIME, obstacles, patience: Patience::default() },
        );
        self.count
    }

    /// Returns the time at which [`Uploads::poll`] has work.
    pub(super) fn due(&self, upload: u64) -> Instant {
        self.open[&upload].due
    }

    /// Returns the end of an upload that the worker waits for.
    pub(super) fn poll(
        &mut self,
        now: Instant,
        upload: u64,
        planted: Option<InjectedBug>,
    ) -> Option<Event<'static>> {
        let ended = |stamp| Some(Event::Uploaded { upload, stamp, outputs: Vec::new() });
        if planted == Some(InjectedBug::EarlyUpload) {
            return ended(Some(u64::MAX));
        }
        let open = self.open.get_mut(&upload).filter(|open| open.due <= now)?;
        let Some(mut obstacle) = open.obstacles.pop() else {
            self.open.remove(&upload);
            return ended(Some(u64::MAX));
        };
        if planted == Some(InjectedBug::ImpatientUpload) {
            obstacle = Obstacle::CutOff;
        }
        let Some(pause) = open.patience.after(obstacle) else { return ended(None) };
        open.due = now + pause + UPLOAD_TIME;
        None
    }

    /// Checks a record that the worker sends.
    pub(super) fn sends(&self, now: Instant, record: &[u8]) -> Result<(), Violation> {
        let status =
            Record::first(record).ok().filter(|it| it.message_type() == WorkerStatus::TYPE);
        let Some(Ok(status)) = status.map(|it| it.read::<WorkerStatus>()) else { return Ok(()) };
        let is_thrown_away = status.state == TaskState::Lost.to_wire()
            && status.cause == Cause::OutputFailed.to_wire();
        let promise =
            "invariant 19: a finished attempt does not run again because storage was away or full";
        check(!is_thrown_away, promise, || format!("{status:?}"))?;
        let early = self.open.values().find(|Upload { attempt: id, due, .. }| {
            (id.job.to_wire(), id.attempt, TaskState::Done.to_wire())
                == (status.job_uuid, status.attempt, status.state)
                && (status.first_task..status.first_task + status.task_count).contains(&id.task.0)
                && now < *due
        });
        let promise =
            "invariant 7: no task is reported as done before its large outputs are stored";
        check(early.is_none(), promise, || format!("{early:?}"))
    }
}
