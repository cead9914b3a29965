//! Waits for jobs to finish, with a progress bar and an eye on Ctrl-C.

use client::internal::Code;
use client::logic::answers::JobSummary;
use client::logic::jobs::JobSelector;
use client::{Client, Interest, JobUpdate, Lineage};
use node::clock::Clock;
use node::stop::Stop;
use remuda::view::FailureMessage;
use terminal::lookout::Lookout;

use proto::time::Duration;

use remuda::ErrorKind;
use remuda::blocking::{Cluster, Job};
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use terminal::output;
use terminal::output::progress::Progress;

/// The maximum delay in noticing Ctrl-C during a wait.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(250);

/// The pause after each update of the progress bar. A busy job changes with every log entry.
const BAR_PAUSE: Duration = Duration::from_millis(50);

/// The interval between checks of a job's dependencies.
const AWAITED_INTERVAL: Duration = Duration::from_secs(1);

const EXAMPLES_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for each job in turn, with a progress bar on a terminal. Fails if one does not succeed or
/// depends on a failed job.
pub(crate) fn wait_for(cluster: &Cluster, jobs: &[Job]) -> Result<(), Failure> {
    wait_for_outcome(cluster, jobs)?
}

/// Works like [`wait_for`]. The inner failure is that of the first job that has not succeeded. After it,
/// only jobs that follow others task by task are awaited, as long as they can go on.
pub(super) fn wait_for_outcome(
    cluster: &Cluster,
    jobs: &[Job],
) -> Result<Result<(), Failure>, Failure> {
    let client = cluster.client();
    let wholes: Vec<Lineage> = jobs.iter().map(Job::whole).collect::<Result<_, _>>()?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let mut outcome = Ok(());
    'jobs: for (job, mut whole) in jobs.iter().zip(wholes) {
        if outcome.is_err()
            && client.describe_fully(whole.id()).or_fail()?.0.options().after_each.is_empty()
        {
            continue;
        }
        while let Some(part) = awaited_part(&whole) {
            if let Some(stuck) = await_end(cluster, job, part, &stop)? {
                outcome = outcome.and(Err(stuck));
                continue 'jobs;
            }
            whole = job.whole()?;
        }
        let summary = whole.summary();
        let of_job = if jobs.len() > 1 { format!("{}: ", summary.name) } else { String::new() };
        match client.coded_notices(&whole) {
            Ok(notices) => notices
                .coded()
                .for_each(|(code, text)| output::note(code, &format!("{of_job}{text}"))),
            Err(error) => output::note(
                Code::Incomplete,
                &format!("{of_job}cannot read the workers' notices: {error}"),
            ),
        }
        if summary.retry_of.is_some() {
            output::notes(Code::PartOfJob, job.part_note()?);
        }
        if summary.state != proto::status::JobState::Done {
            outcome = outcome.and_then(|()| {
                job.wait_for_success()
                    .map(drop)
                    .map_err(|error| Failure::from(error).followed_by(&examples(job)))
            });
        }
    }
    Ok(outcome)
}

/// Returns the row and the error of a task for each of the commonest failures.
fn examples(job: &Job) -> String {
    let (sender, receiver) = std::sync::mpsc::channel();
    let job = job.clone();
    // Storage may be away, and the failure is known without it.
    _ = std::thread::Builder::new()
        .spawn(move || _ = sender.send(job.failures().unwrap_or_default()));
    let groups = receiver.recv_timeout(EXAMPLES_TIMEOUT.to_std()).unwrap_or_default();
    let messages = groups.iter().filter_map(|group| group.messages.first()).take(3);
    let example = |message: &FailureMessage| {
        let parts = message.row.iter().chain([&message.text]).filter(|part| !part.is_empty());
        Vec::from_iter(parts.map(|part| format!("{part:.200}"))).join(": ")
    };
    messages.map(example).filter(|text| !text.is_empty()).map(|text| format!("; {text}")).collect()
}

fn awaited_part(whole: &Lineage) -> Option<JobSummary> {
    let part = whole.open_parts().last().filter(|_| !whole.summary().state.is_final())?;
    Some(part.summary.clone())
}

/// Unlike [`Job::wait`], this outlasts an outage of the masters. Returns the reason if the job is stuck.
fn await_end(
    cluster: &Cluster,
    handle: &Job,
    mut shown: JobSummary,
    stop: &Stop,
) -> Result<Option<Failure>, Failure> {
    let client = cluster.client();
    let job = handle.id();
    let clock = Clock::start();
    let mut progress = Progress::tasks(shown.task_count);
    let interest = if progress.is_visible() { Interest::Counts } else { Interest::End };
    let mut watch = client.watch(&[shown.job], interest).or_fail()?;
    let mut check_due = Some(clock.now() + PROGRESS_INTERVAL);
    let mut lookout = Lookout::new(clock.now());
    while !shown.state.is_final() {
        let count = shown.done_count + shown.failed_count;
        progress.show_tasks(count, shown.failed_count, shown.running_count);
        if stop.is_requested() {
            drop(progress);
            output::note(
                Code::Continues,
                &format!(
                    "job {job} continues; wait again: remuda wait {job}; cancel it: remuda cancel {job}"
                ),
            );
            return Err(Failure::interrupted(stop));
        }
        // Keep waiting if the query fails, as during an outage of the masters.
        if check_due.is_some_and(|due| due <= clock.now()) {
            match handle.check_dependencies() {
                Ok(is_waiting) => check_due = is_waiting.then(|| clock.now() + AWAITED_INTERVAL),
                Err(stuck) if stuck.kind() == ErrorKind::Unsuccessful => {
                    return Ok(Some(stuck.into()));
                }
                Err(_) => {}
            }
        }
        for finding in lookout.look(clock.now(), cluster, shown.job) {
            output::note(finding.code, &finding.text);
        }
        if let Some(update) = watch.next_news(PROGRESS_INTERVAL).or_fail()?.pop() {
            shown = summary(client, &update)?;
            if !update.is_last && shown.done_count + shown.failed_count > count {
                std::thread::sleep(BAR_PAUSE.to_std());
            }
        }
    }
    Ok(None)
}

/// Returns the state of a watched job. If the job is gone, fails with the masters' reason.
pub(super) fn summary(client: &Client, news: &JobUpdate) -> Result<JobSummary, Failure> {
    news.summary.clone().map_or_else(|| client.status(JobSelector::Id(news.job)).or_fail(), Ok)
}
