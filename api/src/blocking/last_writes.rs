//! Keeps a retry out of the folder of `--in-place` until the cancelled attempts have stopped.
//!
//! A task counts as cancelled at once, but it may go on writing for its whole grace period.

use client::logic::live::Activity;
use client::{Client, Lineage};
use node::clock::Clock;
use node::logic::pace::IN_PLACE_WAIT;
use proto::status::TaskState;
use proto::time::{Duration, Instant};

use crate::error::Result;

const LOOK: Duration = Duration::from_millis(500);

/// Waits until no cancelled task of a job runs. Returns a remark if that stays unknown.
pub(super) fn await_cancelled(
    client: &Client,
    whole: &Lineage,
    grace: Duration,
) -> Result<Option<String>> {
    let is_cancelled = |running: &Activity| -> Result<bool> {
        if !whole.parts().iter().any(|part| part.id() == running.job) {
            return Ok(false);
        }
        let outcome = client.outcomes(running.job, running.task.0, 1)?.items.pop();
        Ok(outcome.is_some_and(|outcome| outcome.state == TaskState::Cancelled))
    };
    if client.tasks_in(whole, &|run| run.state == TaskState::Cancelled)?.is_empty() {
        return Ok(None);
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
            return Ok(None);
        }
        // A firewall may keep this machine from ever reaching the workers.
        if !is_running || clock.now() >= Instant(0) + IN_PLACE_WAIT + grace {
            return Ok(Some("not every worker has confirmed that the cancelled tasks have stopped, so two attempts \
                may write into the folder of --in-place at once: check its files".to_owned()));
        }
        workers.wait(LOOK);
    }
}
