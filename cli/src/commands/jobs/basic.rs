//! The basic job commands: `wait`, `status`, `jobs` and `cancel`.

use client::Code;
use node::clock::time_of_day;
use node::display::{date, span};
use proto::time::Duration;
use remuda::ErrorKind;
use remuda::blocking::Cluster;
use remuda::flags::Numbers;
use remuda::view::{JobFilter, JobStatus};
use runner::flow::LastRun;
use terminal::connect::{cluster, job_to_change, job_to_read};
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::style::Stream;
use terminal::output::{self, json, style};

use crate::flags::{Cancel, Jobs, OneJob, Status};

/// The number of jobs that are listed by default.
const LISTED_JOBS: u32 = 100;

/// The most characters of a command in that list.
const LISTED_CHARACTERS: usize = 60;

/// Runs `remuda wait`.
pub(crate) fn wait(flags: &OneJob) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return LastRun::find(path, &flags.cluster_args)?.wait();
    }
    let cluster = cluster(&flags.cluster_args)?;
    super::waiting::wait_for(&cluster, &[job_to_change(&cluster, &flags.job)?])
}

/// Runs `remuda status`.
pub(crate) fn status(flags: &Status) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return LastRun::find(path, &flags.listing.cluster_args)?.print_status(flags.listing.json);
    }
    let cluster = cluster(&flags.listing.cluster_args)?;
    let mut job = job_to_read(&cluster, &flags.job)?.status()?;
    if !flags.listing.json {
        cluster.add_commands(std::slice::from_mut(&mut job))?;
    }
    show(&job, flags.listing.json)
}

/// Runs `remuda cancel`.
pub(crate) fn cancel(flags: &Cancel) -> Result<(), Failure> {
    if let Some(path) = &flags.file {
        return LastRun::find(path, &flags.listing.cluster_args)?.cancel(flags.listing.json);
    }
    let cluster = cluster(&flags.listing.cluster_args)?;
    let cancel = |job: &str| show(&cancel_one(&cluster, job)?, flags.listing.json);
    // Cancel the other jobs even if one is unknown.
    Failure::last_of(flags.jobs.iter().filter_map(|job| cancel(job).err()).collect())
}

/// Cancels `JOB` or `JOB/TASKS`. A job whose name is the whole text comes first.
fn cancel_one(cluster: &Cluster, text: &str) -> Result<JobStatus, Failure> {
    let is_list = |it: &(&str, &str)| it.1.starts_with(|first: char| first.is_ascii_digit());
    let Some((job, tasks)) = text.rsplit_once('/').filter(is_list) else {
        return Ok(job_to_change(cluster, text)?.cancel()?);
    };
    match (text.len() <= proto::limits::NAME_BYTES).then(|| cluster.job(text)) {
        Some(Ok(named)) => return Ok(named.cancel()?),
        Some(Err(error)) if error.kind() != ErrorKind::NotFound => return Err(error.into()),
        _ => {}
    }
    let job = job_to_read(cluster, job)?;
    let tasks = Numbers::tasks(tasks)?;
    let before = job.status()?;
    let asked = tasks.iter().map(|range| range.end - range.start).sum::<u64>();
    let first = tasks.first().map_or(0, |range| range.start);
    let after = job.cancel_tasks(tasks)?;
    output::notes(Code::TaskState, job.row(first).map(|row| format!("task {first} is {row}")));
    if let ended @ 1.. = (before.cancelled + asked).saturating_sub(after.cancelled) {
        output::note(
            Code::TaskState,
            &format!("{ended} of these {asked} tasks had ended already, and stay as they are"),
        );
    }
    Ok(after)
}

/// Describes how long a job's results are kept, if that is known.
pub(crate) fn kept_text(job: &JobStatus) -> Option<String> {
    let until =
        job.kept.map(|left| format!("until {}", date(time_of_day() + Duration::from_std(left))));
    until.or(job.is_kept_until_removed.then(|| "until you remove it (remuda forget)".to_owned()))
}

/// Prints one job.
pub(crate) fn show(job: &JobStatus, as_json: bool) -> Result<(), Failure> {
    if as_json {
        return json::print(job);
    }
    let or_dash = |text: &str| if text.is_empty() { "-" } else { text }.to_owned();
    let mut lines = vec![
        ("job", job.job.to_string()),
        ("name", or_dash(&job.name)),
        ("owner", or_dash(&job.owner)),
        ("age", span(Duration::from_std(job.age))),
        ("state", Stream::Output.paint(style::state(job.label()), job.label())),
        ("tasks", job.tasks.to_string()),
        ("done", job.done.to_string()),
        ("failed", job.failed.to_string()),
        ("running", job.running.to_string()),
        ("lost", format!("{} attempts", job.lost_attempts)),
        ("crashed", format!("{} attempts", job.crashed_attempts)),
        ("priority", job.priority.to_string()),
    ];
    lines.extend((job.reused > 0).then(|| ("reused", format!("{} of the done tasks", job.reused))));
    lines.extend((job.cancelled > 0).then(|| ("cancelled", job.cancelled.to_string())));
    lines.extend(job.retries.iter().map(|retry| ("retried", format!("by {retry}"))));
    lines.extend(job.after.iter().flatten().map(|job| ("after", job.to_string())));
    let tasks = if job.tasks == 1 { "task" } else { "tasks" };
    lines
        .extend(job.retry_of.map(|it| ("retry", format!("retries {} {tasks} of {it}", job.tasks))));
    lines.extend(job.duration.map(|it| ("time", format!("{:.3} s", it.as_secs_f64()))));
    lines.extend(kept_text(job).map(|text| ("kept", text)));
    lines.extend(job.command.clone().map(|command| ("command", command)));
    let width = lines.iter().map(|it| it.0.len()).max().unwrap_or(0);
    let text =
        lines.iter().map(|(name, value)| format!("{name:width$} {value}").trim_end().to_owned());
    output::print(&(text.collect::<Vec<_>>().join("\n") + "\n"))
}

/// Runs `remuda jobs`.
pub(crate) fn list(flags: &Jobs) -> Result<(), Failure> {
    let (filter, limit) = match flags.unfinished {
        true => (JobFilter::Unfinished, flags.limit.unwrap_or(u32::MAX)),
        false => (JobFilter::All, flags.limit.unwrap_or(LISTED_JOBS)),
    };
    let cluster = cluster(&flags.listing.cluster_args)?;
    let mut list = cluster.jobs(filter, limit as usize)?;
    if list.is_cut {
        output::note(
            Code::MoreEntries,
            &format!("only the newest {limit} jobs are listed; see --limit and --unfinished"),
        );
    }
    if flags.listing.json {
        return json::print(&list.jobs);
    }
    cluster.add_commands(&mut list.jobs)?;
    let mut table = Table::new(&[
        "job", "name", "owner", "age", "state", "tasks", "done", "failed", "running", "command",
    ]);
    for it in list.jobs {
        let counts = [it.tasks, it.done, it.failed, it.running].map(|count| count.to_string());
        let age = span(Duration::from_std(it.age));
        let state = it.label().to_owned();
        let mut command = it.command.unwrap_or_default();
        if let Some((end, _)) = command.char_indices().nth(LISTED_CHARACTERS) {
            command.replace_range(end.., "…");
        }
        table.row(
            [
                vec![it.job.to_string(), it.name, it.owner, age, state],
                counts.to_vec(),
                vec![command],
            ]
            .concat(),
        );
    }
    output::print(&table.render())
}
