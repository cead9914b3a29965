//! Holds a retry, or the end of a run, back until the cancelled attempts have stopped.
//!
//! A task counts as cancelled at once, but for its whole grace period it may go on writing into the
//! folder of `--in-place`, or save a checkpoint.

use client::logic::live::Activity;
use client::{Client, WholeJob};
use node::clock::Clock;
use node::logic::pace::IN_PLACE_WAIT;
use proto::description::{DEFAULT_GRACE, LAST_SAVE_TIME, Options, Start};
use proto::sentence;
use proto::sentence::Sentence;
use proto::status::TaskState;
use proto::time::{Duration, Instant};

use super::job::Job;
use crate::error::Result;

const LOOK: Duration = Duration::from_millis(500);

const UNCONFIRMED: &str = "not every worker has confirmed that the cancelled tasks have stopped";
const UNSAVED: &str = "the retry may miss their last save";

impl Job {
    /// Waits until no cancelled task of the whole job runs. Returns a note if that stays unknown.
    #[doc(hidden)]
    pub fn await_cancelled(&self) -> Result<Option<String>> {
        let options = self.client().describe_fully(self.id)?.0.options();
        Ok(await_cancelled(self.client(), &self.whole()?, &options)?.map(|note| note.text))
    }
}

/// Works like [`Job::await_cancelled`], for some parts of a job.
pub(super) fn await_cancelled(
    client: &Client,
    whole: &WholeJob,
    options: &Options,
) -> Result<Option<Sentence>> {
    let doubt = if matches!(options.start, Start::InPlace(_)) {
        sentence!(
            [in_place],
            "two attempts may write into the folder of {in_place} at once: check its files"
        )
    } else {
        UNSAVED.into()
    };
    let is_sure = await_stop(client, whole, options.grace.unwrap_or(DEFAULT_GRACE))?;
    Ok((!is_sure).then(|| Sentence::from(UNCONFIRMED) + ", so " + doubt))
}

/// Returns false if it stays unknown whether a cancelled task runs.
fn await_stop(client: &Client, whole: &WholeJob, grace: Duration) -> Result<bool> {
    let is_cancelled = |running: &Activity| -> Result<bool> {
        if !whole.parts().iter().any(|part| part.id() == running.job) {
            return Ok(false);
        }
        let outcome = client.outcomes(running.job, running.task.0, 1)?.items.pop();
        Ok(outcome.is_some_and(|outcome| outcome.state == TaskState::Cancelled))
    };
    if client.tasks_in(whole, &|range| range.state == TaskState::Cancelled)?.is_empty() {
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
