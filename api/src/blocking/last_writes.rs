//! Holds a retry back until the cancelled attempts have stopped.
//!
//! A task counts as cancelled at once, but for its whole grace period it may go on writing into the
//! folder of `--in-place`, or save a checkpoint.

use client::logic::live::Activity;
use client::{Client, Lineage};
use node::clock::Clock;
use node::logic::pace::IN_PLACE_WAIT;
use proto::description::LAST_SAVE_TIME;
use proto::status::TaskState;
use proto::time::{Duration, Instant};

use crate::error::Result;

const LOOK: Duration = Duration::from_millis(500);

/// Waits until no cancelled task of a job runs. Returns false if that stays unknown.
pub(super) fn await_cancelled(client: &Client, whole: &Lineage, grace: Duration) -> Result<bool> {
    let is_cancelled = |running: &Activity| -> Result<bool> {
        if !whole.parts().iter().any(|part| part.id() == running.job) {
            return Ok(false);
        }
        let outcome = client.outcomes(running.job, running.task.0, 1)?.items.pop();
        Ok(outcome.is_some_and(|outcome| outcome.state == TaskState::Cancelled))
    };
    if client.tasks_in(whole, &|run| run.state == TaskState::Cancelled)?.is_empty() {
        return Ok(true);
    }
    let clock = Clock::start();
    let mut workers = client.workers()?;
    loop {
        let found = workers.activities(None)?;
        let mut is_running = false;
        for (_, running) in &found.tasks {
            is_running = is_running || is_cancelled(running)?;
        }
        if !is_running && found.silent.is_empty() {
            return Ok(true);
        }
        // A firewall may keep this machine from ever reaching the workers.
        if !is_running || clock.now() >= Instant(0) + IN_PLACE_WAIT.max(LAST_SAVE_TIME) + grace {
            return Ok(false);
        }
        workers.wait(LOOK);
    }
}
