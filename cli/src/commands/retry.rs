//! `remuda retry`: creates a new job from the failed or cancelled tasks of another job.

use client::logic::jobs::JobSelector;
use proto::description::{DEFAULT_CPU_MILLI, JobDescription, Options};
use proto::status::TaskState;
use serde::Serialize;

use super::connect::{OrFail, connect};
use super::jobs::selector;
use super::submit::apply_limits;
use super::waiting::wait_for;
use crate::failure::Failure;
use crate::flags::Retry;
use crate::output::{self, json};

/// The JSON form of the new job.
#[derive(Debug, Serialize)]
struct RetryJson {
    job: String,
    tasks: u64,
    /// The original job of the tasks. When a retry is retried, this is still the first job.
    retry_of: String,
}

/// Submits the new job and prints its UUID on standard output.
pub(super) fn run(flags: &Retry) -> Result<(), Failure> {
    let client = connect(&flags.listing.cluster_args)?;
    let other = client.status(selector(&flags.job)).or_fail()?;
    let failed = flags.failed.then_some(TaskState::Failed);
    let cancelled = flags.cancelled.then_some(TaskState::Cancelled);
    let states: Vec<TaskState> = failed.into_iter().chain(cancelled).collect();
    let job = client::new_job_id().or_fail()?;
    let mut applied = Ok(());
    let change = |settings: &mut JobDescription, options: &mut Options| {
        // `--cpus 1` set this variable. For any other number of CPUs, the workers set it.
        if settings.cpu_milli == DEFAULT_CPU_MILLI
            && flags.limits.cpus.is_some_and(|it| it != DEFAULT_CPU_MILLI)
        {
            settings
                .environment
                .retain(|(name, value)| (&**name, &**value) != ("OMP_NUM_THREADS", "1"));
        }
        applied = apply_limits(&flags.limits, settings, options);
        settings.owner = client::owner::of_this_process();
        if let Some(name) = &flags.name {
            settings.name.clone_from(name);
        }
    };
    let Some(retried) = client.retry_with(other.job, &states, job, change).or_fail()? else {
        let states = states.iter().map(|state| state.name()).collect::<Vec<_>>().join(" or ");
        return Err(Failure::usage(format!("job {} has no {states} tasks", other.job))
            .hint(format!("list its tasks: remuda tasks {}", other.job)));
    };
    applied?;
    let tasks = retried.submission.task_count;
    client.submit(retried.submission).or_fail()?;
    if flags.listing.json {
        let retry_of = retried.of.to_string();
        json::print(&RetryJson { job: job.to_string(), tasks, retry_of })?;
    } else {
        output::print(&format!("{job}\n"))?;
    }
    if !other.state.is_final() {
        output::note(&format!(
            "job {} is still {}; tasks that fail from now on are not retried",
            other.job, other.state
        ));
    }
    if flags.wait {
        wait_for(&client, &[JobSelector::Id(job)])?;
    }
    Ok(())
}
