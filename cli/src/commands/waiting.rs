//! Waits for jobs to finish, and explains why a job did not succeed.

use std::collections::BTreeMap;

use client::logic::answers::JobSummary;
use client::logic::jobs::JobSelector;
use client::{Client, Interest, JobUpdate};
use node::clock::Clock;
use node::stop::Stop;
use proto::description::{Program, Runtime, Start};
use proto::ids::JobId;
use proto::status::{Cause, JobState, TaskState};
use proto::time::Duration;

use super::connect::OrFail;
use super::failed_workers::FailedWorkers;
use super::roster::listed;
use crate::failure::{Context, Failure};
use crate::output;
use crate::output::progress::Progress;

/// The maximum delay in noticing Ctrl-C during a wait.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after each update of the progress bar. A busy job changes with every log entry.
const BAR_PAUSE: Duration = Duration::from_millis(50);

/// The interval between checks of a job's dependencies.
const AWAITED_INTERVAL: Duration = Duration::from_secs(1);

/// Waits for each job in turn, with a progress bar on a terminal. Fails at the first job that does
/// not succeed or that depends on a failed job.
pub(crate) fn wait_for(client: &Client, jobs: &[JobSelector]) -> Result<(), Failure> {
    // Resolve the names now, because they may refer to other jobs later.
    let jobs: Vec<JobSummary> =
        jobs.iter().map(|job| client.status(job.clone())).collect::<Result<_, _>>().or_fail()?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    jobs.into_iter().try_for_each(|job| verdict(client, &final_state(client, job, &stop)?))
}

fn final_state(client: &Client, mut shown: JobSummary, stop: &Stop) -> Result<JobSummary, Failure> {
    let (job, clock) = (shown.job, Clock::start());
    let mut progress = Progress::tasks(shown.task_count);
    let interest = if progress.is_visible() { Interest::Counts } else { Interest::End };
    let mut watch = client.watch(&[job], interest).or_fail()?;
    let mut check_due = Some(clock.now() + PROGRESS_INTERVAL);
    while !shown.state.is_final() {
        let count = shown.done_count + shown.failed_count;
        progress.show_tasks(count, shown.failed_count, shown.running_count);
        if stop.is_requested() {
            drop(progress);
            output::note(&format!(
                "job {job} continues; wait again: remuda wait {job}; cancel it: remuda cancel {job}"
            ));
            return Err(Failure::interrupted(stop));
        }
        // Keep waiting if the query fails, as during an outage of the masters.
        if check_due.is_some_and(|due| due <= clock.now())
            && let Ok(awaited) = client.awaited_deeply(job)
        {
            if let Some(stuck) = awaited.iter().find(|it| it.state.is_final()) {
                let (text, hint) = stuck_text(client, job, stuck.job)?;
                return Err(Failure::failed(text).hint(hint));
            }
            check_due = (!awaited.is_empty()).then(|| clock.now() + AWAITED_INTERVAL);
        }
        if let Some(news) = watch.next_news(PROGRESS_INTERVAL).or_fail()?.pop() {
            shown = summary(client, &news)?;
            if !news.is_last && shown.done_count + shown.failed_count > count {
                std::thread::park_timeout(BAR_PAUSE.to_std());
            }
        }
    }
    Ok(shown)
}

/// Prints a note if a job depends on a failed or cancelled job.
pub(super) fn note_if_stuck(client: &Client, job: JobId) -> Result<(), Failure> {
    if let Some(stuck) = client.awaited_deeply(job).or_fail()?.iter().find(|it| it.state.is_final())
    {
        let (text, hint) = stuck_text(client, job, stuck.job)?;
        output::note(&format!("{text}; {hint}"));
    }
    Ok(())
}

fn stuck_text(client: &Client, job: JobId, awaited: JobId) -> Result<(String, String), Failure> {
    let [job, awaited] = [job, awaited].map(|it| client.status(JobSelector::Id(it)).or_fail());
    let (job, awaited) = (job?, awaited?);
    let (missing, all) = (awaited.task_count - awaited.done_count, awaited.task_count);
    let how = if awaited.state == JobState::Failed { "failed" } else { "was cancelled" };
    let [own, other] = [&job, &awaited].map(|it| label(client, it));
    Ok((
        format!("job {own} waits for job {other}, which {how}: {missing} of {all} tasks"),
        format!(
            "remuda retry {other} {}: then it goes on by itself; or remuda release {own}, or remuda cancel {own}",
            retry_flags(&awaited)
        ),
    ))
}

/// Returns the flags of `remuda retry` that select every task that did not succeed.
fn retry_flags(job: &JobSummary) -> &'static str {
    match (job.failed_count, job.task_count - job.done_count - job.failed_count) {
        (_, 0) => "--failed",
        (0, _) => "--cancelled",
        _ => "--failed --cancelled",
    }
}

/// Returns the job's shell-quoted name if the name selects this job, otherwise its UUID.
fn label(client: &Client, job: &JobSummary) -> String {
    let is_meant =
        || client.status(JobSelector::Text(job.name.clone())).is_ok_and(|it| it.job == job.job);
    let is_usable = !job.name.is_empty() && !job.name.contains('/') && !job.name.starts_with('-');
    if is_usable && is_meant() { node::text::quoted(&job.name) } else { job.job.to_string() }
}

/// Describes how a task failed, by its cause, signal or exit code.
pub(super) fn reason(exit_code: i32, cause: Cause) -> String {
    const SIGNALS: [(i32, &str); 9] = [
        (1, "HUP"),
        (2, "INT"),
        (4, "ILL"),
        (6, "ABRT"),
        (7, "BUS"),
        (8, "FPE"),
        (9, "KILL"),
        (11, "SEGV"),
        (15, "TERM"),
    ];
    match cause {
        Cause::None | Cause::Signal if exit_code < 0 => {
            match SIGNALS.iter().find(|it| -it.0 == exit_code) {
                Some((number, name)) => format!("signal {number}, SIG{name}"),
                None => format!("signal {}", exit_code.unsigned_abs()),
            }
        }
        Cause::None | Cause::Signal => format!("exit code {exit_code}"),
        cause => cause.to_string(),
    }
}

fn verdict(client: &Client, job: &JobSummary) -> Result<(), Failure> {
    let JobSummary { job: id, state, task_count, done_count, failed_count, .. } = *job;
    match state {
        JobState::Done => return Ok(()),
        JobState::Failed => {}
        _ => {
            return Err(Failure::failed(format!(
                "job {id} is {state}: {done_count} of {task_count} tasks are done"
            )));
        }
    }
    // The details are optional, so ignore errors while fetching them.
    let (mut runs, mut next) = (Vec::new(), Some(0));
    while let Some(Ok(page)) =
        next.filter(|_| runs.len() < 100).map(|from| client.outcomes(id, from, 1_000))
    {
        runs.extend(page.items.into_iter().filter(|run| run.state == TaskState::Failed));
        next = page.next;
    }
    let mut counts: BTreeMap<String, u64> = BTreeMap::new();
    for run in &runs {
        *counts.entry(reason(run.exit_code, run.cause)).or_default() +=
            run.tasks.end - run.tasks.start;
    }
    let mut counts: Vec<_> = counts.into_iter().collect();
    counts.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
    let reasons: Vec<&str> = counts
        .iter()
        .map(|it| it.0.as_str())
        .take(3)
        .chain((counts.len() > 3).then_some("more"))
        .collect();
    let has = |cause| runs.iter().any(|run| run.cause == cause);
    let change = [(Cause::MemoryLimit, " --mem MORE"), (Cause::TimeLimit, " --time-limit LONGER")];
    let change: String = change.iter().filter(|it| has(it.0)).map(|it| it.1).collect();
    let (name, first) = (label(client, job), runs.first().map_or(0, |run| run.tasks.start));
    let mut hint = format!(
        "see what they printed: remuda logs {name}/{first}\n      see which failed: remuda tasks {name} --failed\n      run them again: remuda retry {name} {}{change}",
        retry_flags(job)
    );
    if done_count == 0 && change.is_empty() && was_sent_alone(client, id) {
        hint += "\n      the program was sent alone; if it needs the files next to it, submit with --workdir .";
    }
    let place = FailedWorkers::of(client, job).and_then(|mut failed| {
        let workers: Vec<_> =
            runs.iter().flat_map(|it| failed.of_tasks(it.tasks.clone())).collect();
        (!workers.is_empty()).then(|| format!(" on {}", listed(&failed.roster, workers)))
    });
    let place = place.unwrap_or_default();
    Err(Failure::failed(format!(
        "job {id} failed: {failed_count} of {task_count} tasks ({}){place}",
        reasons.join("; ")
    ))
    .hint(hint))
}

fn was_sent_alone(client: &Client, job: JobId) -> bool {
    client.describe_fully(job).is_ok_and(|(full, _)| {
        let is_sent = matches!(
            full.description.runtime,
            Runtime::Command { program: Program::File(_) | Program::Inline, .. }
        );
        is_sent && full.options().start == Start::Scratch
    })
}

/// Returns the state of a watched job. If the job is gone, fails with the masters' reason.
pub(super) fn summary(client: &Client, news: &JobUpdate) -> Result<JobSummary, Failure> {
    news.summary.clone().map_or_else(|| client.status(JobSelector::Id(news.job)).or_fail(), Ok)
}
