//! The uploads that go on behind a worker's slots, and the check that no outcome overtakes them (invariant 7).

use std::collections::BTreeMap;

use proto::messages::task::WorkerStatus;
use proto::record::{Message, Record};
use proto::status::TaskState;
use proto::time::{Duration, Instant};
use worker::logic::CrashedTask;

use crate::checkers::{Violation, check};
use crate::injected_bugs::InjectedBug;

/// The time for which some tasks with outputs go on storing them after their end.
const UPLOAD_TIME: Duration = Duration::from_millis(15);

#[derive(Debug, Default)]
pub(super) struct Uploads {
    /// The end and the attempt of each upload that may still go on.
    open: BTreeMap<u64, (Instant, CrashedTask)>,
    count: u64,
}

impl Uploads {
    /// Begins the upload of an attempt, and returns its number.
    pub(super) fn begin(&mut self, now: Instant, attempt: CrashedTask) -> u64 {
        while self.open.first_entry().filter(|it| it.get().0 <= now).map(|it| it.remove()).is_some()
        {
        }
        self.count += 1;
        self.open.insert(self.count, (now + UPLOAD_TIME, attempt));
        self.count
    }

    /// Returns the time from which the worker takes an upload for finished.
    pub(super) fn end(&self, upload: u64, planted: Option<InjectedBug>) -> Instant {
        let open = self.open.get(&upload).filter(|_| planted != Some(InjectedBug::EarlyUpload));
        open.map_or(Instant(0), |it| it.0)
    }

    /// Checks a record that the worker sends.
    pub(super) fn sends(&self, now: Instant, record: &[u8]) -> Result<(), Violation> {
        let status =
            Record::first(record).ok().filter(|it| it.message_type() == WorkerStatus::TYPE);
        let Some(Ok(status)) = status.map(|it| it.read::<WorkerStatus>()) else { return Ok(()) };
        let early = self.open.values().find(|(end, it)| {
            (it.job.to_wire(), it.attempt, TaskState::Done.to_wire())
                == (status.job_uuid, status.attempt, status.state)
                && (status.first_task..status.first_task + status.task_count).contains(&it.task.0)
                && now < *end
        });
        let promise =
            "invariant 7: no task is reported as done before its large outputs are stored";
        check(early.is_none(), promise, || format!("{early:?}"))
    }
}
