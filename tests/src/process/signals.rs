//! Signals a simulated worker and its tasks as a batch system does, and checks that no interrupted
//! attempt is reported as done.

use std::collections::BTreeSet;

use proto::ids::JobId;
use proto::messages::task::WorkerStatus;
use proto::record::{Message, Record};
use proto::status::TaskState;
use proto::time::{Duration, Instant};
use worker::logic::Event;

use crate::checkers::{Violation, check};
use crate::injected_bugs::InjectedBug;

/// The time between the signals to the tasks and the signal to the worker.
const DELAY: Duration = Duration::from_millis(2);

/// The time after which a task has a handler that exits with 0. Before that, the signal kills it.
pub(super) const HANDLER_AFTER: Duration = Duration::from_millis(5);

/// The signals of one life of a worker.
#[derive(Default)]
pub(super) struct Signals {
    /// The time at which the worker gets its own signal.
    pub(super) due: Option<Instant>,
    /// True once the tasks have got theirs.
    pub(super) has_begun: bool,
    /// The interrupted attempts: job, task and attempt.
    interrupted: BTreeSet<(JobId, u64, u64)>,
}

impl Signals {
    /// Records that these attempts get a signal.
    pub(super) fn begin(
        &mut self,
        now: Instant,
        attempts: impl Iterator<Item = (JobId, u64, u64)>,
    ) {
        self.interrupted.extend(attempts);
        (self.due, self.has_begun) = (Some(now + DELAY), true);
    }

    /// Returns the events for the worker's logic, if its signal is due.
    pub(super) fn take(
        &mut self,
        now: Instant,
        planted: Option<InjectedBug>,
    ) -> Vec<Event<'static>> {
        match self.due.take_if(|due| *due <= now) {
            None => Vec::new(),
            Some(_) if planted == Some(InjectedBug::UnheardSignal) => vec![Event::Stop],
            Some(_) => vec![Event::Signalled, Event::Stop],
        }
    }

    /// Checks a record that the worker sends.
    pub(super) fn sends(&self, record: &[u8]) -> Result<(), Violation> {
        let status =
            Record::first(record).ok().filter(|it| it.message_type() == WorkerStatus::TYPE);
        let status = status.and_then(|it| it.read::<WorkerStatus>().ok());
        let Some(done) = status.filter(|it| it.state == TaskState::Done.to_wire()) else {
            return Ok(());
        };
        let job = done.job_uuid.into();
        let first = done.first_task;
        let attempt = done.attempt;
        let mut tasks = self.interrupted.range((job, first, 0)..(job, first + done.task_count, 0));
        let wrong = tasks.find(|it| it.2 == attempt);
        check(wrong.is_none(), "an interrupted attempt is never done", || format!("{wrong:x?}"))
    }
}
