//! The commands that change a submitted job: `hold`, `release`, `priority` and `forget`.

use node::text::first_few;
use proto::messages::owner::JobRank;
use remuda::blocking::Job;
use remuda::flags::OutputArgs;
use remuda::view::{JobState, JobStatus};
use terminal::connect::{OrFail, cluster, job_to_change};
use terminal::failure::Failure;
use terminal::output;

use super::jobs::show;
use crate::flags::{ChangeJob, Forget, Priority};

/// Runs `remuda hold`.
pub(super) fn hold(flags: &ChangeJob) -> Result<(), Failure> {
    change(&flags.job, Job::hold, &flags.listing)
}

/// Runs `remuda release`.
pub(super) fn release(flags: &ChangeJob) -> Result<(), Failure> {
    change(&flags.job, Job::release, &flags.listing)
}

/// Runs `remuda priority`.
pub(super) fn priority(flags: &Priority) -> Result<(), Failure> {
    if flags.across_owners {
        let cluster = cluster(&flags.listing.cluster_args)?;
        if cluster.client().credentials().is_some() {
            for part in cluster.job(&flags.job)?.whole()?.open_parts() {
                let rank = JobRank {
                    job_uuid: part.id().to_wire(),
                    rank: flags.priority,
                    ..JobRank::default()
                };
                cluster.client().ask(&rank, &[]).or_fail()?;
            }
        }
    }
    change(&flags.job, |job| job.set_priority(flags.priority), &flags.listing)
}

/// Runs `remuda forget`.
pub(super) fn forget(flags: &Forget) -> Result<(), Failure> {
    let cluster = cluster(&flags.listing.cluster_args)?;
    let job = job_to_change(&cluster, &flags.job)?;
    let before = job.whole_job()?.status()?;
    show(&job.forget()?, flags.listing.json)?;
    let parts = [before.job].into_iter().chain(before.retries);
    let left: Vec<_> = parts.filter_map(|part| cluster.job_with_id(part).status().ok()).collect();
    if let Some(JobStatus { job, done, tasks, .. }) = left.first() {
        let rest = first_few(left.iter().skip(1).map(|it| it.job.to_string()).collect::<Vec<_>>());
        let rest = if rest.is_empty() { rest } else { format!(", and so are the retries {rest}") };
        output::note(&format!("job {job} is left, with {done} of {tasks} tasks done{rest}"));
    } else if flags.job == before.name
        && let Ok(older) = cluster.job(&flags.job)
    {
        output::note(&format!("the older job {} is left, and has the name now", older.id()));
    }
    Ok(())
}

/// Changes a job and prints its new state.
fn change(
    job: &str,
    change: impl FnOnce(&Job) -> remuda::Result<JobStatus>,
    flags: &OutputArgs,
) -> Result<(), Failure> {
    let job = job_to_change(&cluster(&flags.cluster_args)?, job)?;
    let mut changed = change(&job)?;
    if !flags.json && changed.state == JobState::Queued {
        let now = job.status()?;
        (changed.after, changed.is_waiting) = (now.after, now.is_waiting);
    }
    show(&changed, flags.json)
}
