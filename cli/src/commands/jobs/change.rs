//! The commands that change a submitted job: `hold`, `release`, `priority` and `update`.

use client::Code;
use proto::messages::owner::JobRank;
use remuda::blocking::Job;
use remuda::flags::{Numbers, OutputArgs};
use remuda::view::{JobState, JobStatus};
use terminal::connect::{OrFail, cluster, job_to_change};
use terminal::failure::Failure;
use terminal::output;

use super::basic::show;
use crate::flags::{ChangeJob, Priority, Update};

/// Runs `remuda hold`.
pub(crate) fn hold(flags: &ChangeJob) -> Result<(), Failure> {
    change(&flags.job, Job::hold, &flags.listing)
}

/// Runs `remuda release`.
pub(crate) fn release(flags: &ChangeJob) -> Result<(), Failure> {
    change(&flags.job, Job::release, &flags.listing)
}

/// Runs `remuda priority`.
pub(crate) fn priority(flags: &Priority) -> Result<(), Failure> {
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

/// Runs `remuda update`.
pub(crate) fn update(flags: &Update) -> Result<(), Failure> {
    let tasks = flags.tasks.as_deref().map(Numbers::tasks).transpose()?;
    let update = |job: &Job| {
        if let Some(limit) = flags.time_limit {
            job.set_time_limit(limit.to_std())?;
        }
        if flags.requeue {
            let count =
                job.requeue(tasks.unwrap_or_else(|| std::iter::once(0..u64::MAX).collect()))?;
            output::note(
                Code::TaskState,
                &format!("running tasks that stop and queue again: {count}"),
            );
        }
        job.status()
    };
    change(&flags.job, update, &flags.listing)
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
