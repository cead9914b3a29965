//! The commands that change a submitted job: `hold`, `release`, `priority` and `forget`.

use std::collections::BTreeSet;

use client::internal::Code;
use node::text::first_few;
use proto::messages::owner::JobRank;
use remuda::ErrorKind;
use remuda::blocking::{Cluster, Job};
use remuda::flags::OutputArgs;
use remuda::view::{JobFilter, JobState, JobStatus};
use runner::flow::LastRun;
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
    if let Some(path) = &flags.file {
        return LastRun::find(path, &flags.listing.cluster_args)?.forget(flags.older);
    }
    let cluster = cluster(&flags.listing.cluster_args)?;
    let Some(text) = &flags.job else { return forget_all(&cluster, flags.listing.json) };
    let job = job_to_change(&cluster, text)?;
    let before = job.whole_job()?.status()?;
    show(&job.forget()?, flags.listing.json)?;
    let parts = [before.job].into_iter().chain(before.retries);
    let left: Vec<_> = parts.filter_map(|part| cluster.job_with_id(part).status().ok()).collect();
    if let Some(JobStatus { job, done, tasks, .. }) = left.first() {
        let rest = first_few(left.iter().skip(1).map(|it| it.job.to_string()).collect::<Vec<_>>());
        let rest = if rest.is_empty() { rest } else { format!(", and so are the retries {rest}") };
        output::note(
            Code::PartOfJob,
            &format!("job {job} is left, with {done} of {tasks} tasks done{rest}"),
        );
    } else if *text == before.name
        && let Ok(older) = cluster.job(text)
    {
        output::note(
            Code::PartOfJob,
            &format!("the older job {} is left, and has the name now", older.id()),
        );
    }
    Ok(())
}

/// Forgets the user's finished jobs. The masters refuse those that an unfinished one still needs.
fn forget_all(cluster: &Cluster, as_json: bool) -> Result<(), Failure> {
    let own_name = cluster.own_name()?;
    let mut jobs = cluster.jobs(JobFilter::All, usize::MAX)?.jobs;
    // A finished retry holds results of its whole job, and goes only with that.
    let mut spared = BTreeSet::from_iter(jobs.iter().flat_map(|job| job.retries.clone()));
    spared.extend(runner::jobs_in_use()?.iter().map(|job| job.to_uuid()));
    for flow in cluster.flows()?.into_iter().filter(|flow| !flow.state.is_final()) {
        spared.extend(flow.steps.into_iter().flat_map(|step| step.jobs));
    }
    // Unlike reuse, this compares the host too: people on other machines may have the same login name.
    jobs.retain(|job| job.owner == own_name && job.state.is_final() && !spared.contains(&job.job));
    let mut forgotten = Vec::new();
    let mut failures = Vec::new();
    for job in jobs {
        let forget = |part: &_| match cluster.job_with_id(*part).forget() {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            result => result.map(drop),
        };
        let result = [&job.job].into_iter().chain(&job.retries).try_for_each(forget);
        match result {
            Ok(()) => forgotten.push(job),
            Err(error) => failures.push(Failure::from(error)),
        }
        if failures.last().is_some_and(Failure::is_unreachable) {
            break;
        }
    }
    if as_json {
        output::json::print(&forgotten)?;
    } else {
        output::print(&String::from_iter(forgotten.iter().map(|job| format!("{}\n", job.job))))?;
    }
    Failure::last_of(failures)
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
