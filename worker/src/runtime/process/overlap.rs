//! Finds out whether another attempt of a task may have written into the same folder of `--in-place`.
//!
//! Either attempt can give the outcome, so both say it. The second knows it from its dispatch, and the
//! first from the long silence of its worker.

use client::{Code, write_notice};
use node::clock::Clock;
use node::logic::pace::IN_PLACE_WAIT;
use parking_lot::Mutex;
use proto::description::Start;
use proto::time::{Duration, Instant};

use crate::runtime::task::Task;

/// The time for which a worker may still count a balancer as connected that no longer hears it.
const MARGIN: Duration = Duration::from_secs(15);

const NOTICE: &str = "a worker was lost or silent, so two attempts may have \
                      written into the folder of --in-place at once: check its files";

/// The worker's contact with its balancers.
#[derive(Debug, Default)]
pub(crate) struct Contact(Mutex<Times>);

#[derive(Clone, Copy, Debug, Default)]
struct Times {
    last_contact: Option<Instant>,
    end_of_long_silence: Option<Instant>,
}

impl Times {
    fn with_contact(self, now: Instant) -> Times {
        let was_long =
            self.last_contact.is_some_and(|last| now.since(last) + MARGIN >= IN_PLACE_WAIT);
        Times {
            last_contact: Some(now),
            end_of_long_silence: was_long.then_some(now).or(self.end_of_long_silence),
        }
    }
}

impl Contact {
    pub(crate) fn record(&self, now: Instant) {
        let mut times = self.0.lock();
        *times = times.with_contact(now);
    }

    pub(crate) fn last(&self) -> Option<Instant> {
        self.0.lock().last_contact
    }

    /// Returns the notice for an attempt that ends now, if an overlap cannot be ruled out.
    pub(crate) fn notice(&self, clock: Clock, task: &Task<'_>) -> Option<String> {
        if !matches!(task.spec.options.start, Start::InPlace(_)) {
            return None;
        }
        // The silence may still last.
        let times = self.0.lock().with_contact(clock.now());
        let was_silent = times.end_of_long_silence.is_some_and(|end| task.started < end);
        (task.may_overlap || was_silent).then(|| write_notice(Code::Overlap, NOTICE))
    }
}
