//! Keeps an attempt that a stop signal interrupted from counting as done or failed.
//!
//! A batch system or a service manager signals the worker and its tasks one after the other. A task
//! may therefore exit, with any code, before the worker gets its own signal. The worker waits a
//! moment before it reports an outcome. If its signal comes meanwhile, the attempt is lost. The slot
//! is free at once, so the wait costs no throughput.
//!
//! A failure also waits here while the balancer orders that, because an older attempt may succeed.

use std::collections::BTreeMap;

use node::logic::ranges::range_of;
use proto::ids::JobId;
use proto::messages::task::AttemptRange;
use proto::status::{Cause, TaskState};
use proto::time::{Duration, Instant};

use super::packing::Written;

/// The exit codes of a process killed by SIGTERM, and of a shell that reports such a child.
const TERMINATED: [i32; 2] = [-15, 143];

/// The wait in an allocation, and after SIGTERM. Slurm needs milliseconds to signal a job.
const LONG_WAIT: Duration = Duration::from_secs(1);

/// Elsewhere, the wait is this part of the task's time, within the next two limits.
const PART: u64 = 20;

const LONGEST_PART: Duration = Duration::from_millis(500);

/// Shorter waits are skipped.
const SHORTEST_WAIT: Duration = Duration::from_millis(5);

/// How long an order to wait holds. The balancer repeats it every second.
const ORDERED_WAIT: Duration = Duration::from_secs(5);

/// The most orders that are kept, and the most failures that wait for one.
const ORDERS: usize = 1_024;

/// The outcomes that are not reported yet.
#[derive(Debug, Default)]
pub(super) struct Interruptions {
    /// The outcomes by the end of their wait, and by a serial number.
    waiting: BTreeMap<(Instant, u64), Written>,
    serial: u64,
    /// The end of each order to wait, by job, attempt, and the bounds of its tasks.
    orders: BTreeMap<(JobId, u64, u64, u64), Instant>,
    /// True once the worker has got a stop signal.
    is_signalled: bool,
}

/// The setting in which a worker runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Tenure {
    /// The worker runs as a service, or was started by hand.
    #[default]
    Own,
    /// A batch system may signal all processes at any time.
    Allocation,
}

impl Interruptions {
    /// Keeps the outcome of a process that ran for `wall`, or returns it if it needs no wait.
    pub(super) fn hold(
        &mut self,
        now: Instant,
        wall: Duration,
        tenure: Tenure,
        written: Written,
    ) -> Option<Written> {
        let wait = match tenure {
            _ if !may_be_interrupted(&written) || self.is_signalled => Duration::ZERO,
            _ if TERMINATED.contains(&written.outcome.exit_code) => LONG_WAIT,
            Tenure::Allocation => wall.min(LONG_WAIT),
            Tenure::Own => Duration(wall.0 / PART).min(LONGEST_PART),
        };
        let ordered =
            if self.waiting.len() < ORDERS { self.ordered_until(now, &written) } else { None };
        let wait = ordered.map_or(wait, |until| wait.max(until.since(now)));
        if wait < SHORTEST_WAIT {
            return Some(self.judged(written));
        }
        self.serial += 1;
        self.waiting.insert((now + wait, self.serial), written);
        None
    }

    /// Makes the failures of these ranges wait.
    pub(super) fn order_wait<'a>(
        &mut self,
        now: Instant,
        ranges: impl Iterator<Item = &'a AttemptRange>,
    ) {
        self.orders.retain(|_, until| now < *until);
        for range in ranges {
            let key = (range.job_uuid.into(), range.attempt, range.first_task, range_of(range).end);
            if self.orders.len() < ORDERS || self.orders.contains_key(&key) {
                self.orders.insert(key, now + ORDERED_WAIT);
            }
        }
    }

    fn ordered_until(&self, now: Instant, Written { outcome, .. }: &Written) -> Option<Instant> {
        if outcome.state != TaskState::Failed || self.is_signalled {
            return None;
        }
        let job = outcome.job;
        let attempt = outcome.attempt;
        let task = outcome.tasks.start;
        let orders = self.orders.range((job, attempt, 0, 0)..=(job, attempt, task, u64::MAX));
        orders.filter(|(key, until)| task < key.3 && now < **until).map(|it| *it.1).max()
    }

    /// Records that the worker has got a stop signal.
    pub(super) fn signalled(&mut self) {
        self.is_signalled = true;
    }

    /// Takes the next outcome whose wait has ended.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Written> {
        loop {
            let due =
                self.waiting.first_entry().filter(|it| self.is_signalled || it.key().0 <= now)?;
            let ((_, serial), written) = due.remove_entry();
            let Some(until) = self.ordered_until(now, &written) else {
                return Some(self.judged(written));
            };
            self.waiting.insert((until, serial), written);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.waiting.first_key_value().map(|((due, _), _)| *due)
    }

    fn judged(&self, mut written: Written) -> Written {
        if self.is_signalled && may_be_interrupted(&written) {
            (written.outcome.state, written.outcome.cause) = (TaskState::Lost, Cause::Shutdown);
        }
        written
    }
}

/// Returns true if the task ended by itself or by a signal that Remuda did not send.
fn may_be_interrupted(written: &Written) -> bool {
    matches!(written.outcome.state, TaskState::Done | TaskState::Failed)
        && matches!(written.outcome.cause, Cause::None | Cause::Signal)
}
