//! `remuda forget`: for one job, for a flow, or for the user's jobs that a rule selects.

use std::collections::{BTreeMap, BTreeSet};

use client::Code;
use node::display::span;
use node::text::first_few;
use remuda::blocking::Cluster;
use remuda::view::{JobFilter, JobState, JobStatus};
use remuda::{ErrorKind, Uuid};
use runner::flow::LastRun;
use terminal::connect::{cluster, job_to_change};
use terminal::failure::Failure;
use terminal::output::{self, human::Table};

use super::basic::show;
use crate::flags::Forget;

/// Runs `remuda forget`.
pub(crate) fn run(flags: &Forget) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return LastRun::find(path, &flags.listing.cluster_args)?.forget(flags.older);
    }
    let has_rule = flags.older_than.is_some() || flags.keep.is_some();
    let single = if has_rule { None } else { flags.job.as_ref() };
    if single.is_some() && flags.dry_run {
        return Err(Failure::usage("--dry-run needs --all, --older-than or --keep"));
    }
    let cluster = cluster(&flags.listing.cluster_args)?;
    let Some(text) = single else {
        let jobs = select(&cluster, flags)?;
        let as_json = flags.listing.json;
        return if flags.dry_run {
            list(&jobs, as_json)
        } else {
            forget_all(&cluster, jobs, as_json)
        };
    };
    let job = job_to_change(&cluster, text)?;
    let before = job.whole_job()?.status()?;
    // The note is no reason to fail.
    let readers = unsuccessful_readers(&cluster, before.job).unwrap_or_default();
    show(&job.forget()?, flags.listing.json)?;
    if !readers.is_empty() && cluster.job_with_id(before.job).status().is_err() {
        let text = format!(
            "a retry of job {} needs this job, also to go on from a checkpoint; to bring it back: \
             remuda undo job:{}",
            first_few(readers),
            before.job
        );
        output::note(Code::NextStep, &text);
    }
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

/// Returns the jobs that need this one, and have ended with tasks that are not done.
fn unsuccessful_readers(cluster: &Cluster, job: Uuid) -> remuda::Result<Vec<String>> {
    let mut flow = cluster.job_with_id(job).flow()?;
    flow.retain(|it| it.needs.contains(&job) && it.status.state.is_final() && !it.status.success());
    Ok(flow.iter().map(|it| it.status.job.to_string()).collect())
}

/// Returns the user's finished jobs that meet all rules, the newest first.
fn select(cluster: &Cluster, flags: &Forget) -> Result<Vec<JobStatus>, Failure> {
    let own_name = cluster.own_name()?;
    let mut jobs = cluster.jobs(JobFilter::All, usize::MAX)?.jobs;
    // A finished retry holds results of its whole job, and goes only with that.
    let retries = BTreeSet::from_iter(jobs.iter().flat_map(|job| job.retries.clone()));
    let mut in_use = BTreeSet::from_iter(runner::jobs_in_use()?.iter().map(|job| job.to_uuid()));
    for flow in cluster.flows()?.into_iter().filter(|flow| !flow.state.is_final()) {
        in_use.extend(flow.steps.into_iter().flat_map(|step| step.jobs));
    }
    let since_end = |job: &JobStatus| job.age.saturating_sub(job.duration.unwrap_or(job.age));
    let ages = BTreeMap::from_iter(jobs.iter().map(|job| (job.job, since_end(job))));
    // Unlike reuse, this compares the host too: people on other machines may have the same login name.
    jobs.retain(|job| job.owner == own_name && !retries.contains(&job.job));
    if let Some(name) = &flags.job {
        jobs.retain(|job| job.name == *name);
        if jobs.is_empty() {
            return Err(Failure::usage(format!("none of your jobs has the name {name:?}")));
        }
    }
    if flags.keep.is_some() || flags.older_than.is_some() {
        in_use.extend(reused_behind_newer(cluster, &jobs));
    }
    if let Some(kept_count) = flags.keep {
        // Failed runs must not push out the last good one.
        let mut done_counts = BTreeMap::<String, u32>::new();
        jobs.retain(|job| {
            let newer_count = done_counts.entry(job.name.clone()).or_default();
            let is_surplus = *newer_count >= kept_count;
            *newer_count += u32::from(job.state == JobState::Done);
            is_surplus
        });
    }
    if let Some(least) = flags.older_than {
        let is_old = |part| ages.get(part).is_none_or(|age| *age > least.to_std());
        let old = jobs.iter().filter(|job| is_old(&job.job) && job.retries.iter().all(is_old));
        jobs = old.cloned().collect();
    }
    jobs.retain(|job| job.state.is_final() && !in_use.contains(&job.job));
    Ok(jobs)
}

/// Returns the jobs that a name means, because they were reused after a newer job got that name. Without
/// them, the name would lead to other results.
fn reused_behind_newer(cluster: &Cluster, newest_first: &[JobStatus]) -> Vec<Uuid> {
    let mut names = BTreeSet::from([""]);
    let newest = newest_first.iter().filter(|job| names.insert(&job.name));
    let reused = newest.filter_map(|job| {
        let meant = cluster.job(&job.name).and_then(|meant| meant.whole_job()).ok()?.id();
        (meant != job.job).then_some(meant)
    });
    reused.collect()
}

fn list(jobs: &[JobStatus], as_json: bool) -> Result<(), Failure> {
    if as_json {
        return output::json::print(&jobs);
    }
    let mut table = Table::new(&["would forget", "name", "state", "age"]);
    for job in jobs {
        let age = span(proto::time::Duration::from_secs(job.age.as_secs()));
        table.row(vec![job.job.to_string(), job.name.clone(), job.label().to_owned(), age]);
    }
    output::print(&table.render())
}

/// The masters refuse the jobs that an unfinished one still needs.
fn forget_all(cluster: &Cluster, jobs: Vec<JobStatus>, as_json: bool) -> Result<(), Failure> {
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
