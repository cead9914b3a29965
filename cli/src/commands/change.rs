//! The commands that change a submitted job: `hold`, `release`, `priority` and `forget`.

use proto::ids::JobId;
use proto::messages::owner::JobRank;
use remuda::blocking::Job;
use remuda::view::{JobState, JobStatus};

use super::connect::{OrFail, cluster};
use super::jobs::show;
use crate::failure::Failure;
use crate::flags::{ChangeJob, Forget, OutputArgs, Priority};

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
            let job_uuid = JobId(cluster.job(&flags.job)?.id().as_u128()).to_wire();
            let rank = JobRank { job_uuid, rank: flags.priority, ..JobRank::default() };
            cluster.client().ask(&rank, &[]).or_fail()?;
        }
    }
    change(&flags.job, |job| job.set_priority(flags.priority), &flags.listing)
}

/// Runs `remuda forget`.
pub(super) fn forget(flags: &Forget) -> Result<(), Failure> {
    change(&flags.job, Job::forget, &flags.listing)
}

/// Changes a job and prints its new state.
fn change(
    job: &str,
    change: impl FnOnce(&Job) -> remuda::Result<JobStatus>,
    flags: &OutputArgs,
) -> Result<(), Failure> {
    let job = cluster(&flags.cluster_args)?.job(job)?;
    let mut changed = change(&job)?;
    if !flags.json && changed.state == JobState::Queued {
        let now = job.status()?;
        (changed.after, changed.is_waiting) = (now.after, now.is_waiting);
    }
    show(&changed, flags.json)
}
