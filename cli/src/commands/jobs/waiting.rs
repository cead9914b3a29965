//! Waits for jobs to finish, with a progress bar and an eye on Ctrl-C.

use std::sync::mpsc::RecvTimeoutError;

use client::logic::answers::JobSummary;
use client::logic::jobs::JobSelector;
use client::{Client, Code, Interest, JobUpdate, WholeJob};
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

/// The interval of the progress bar, and the maximum delay in noticing Ctrl-C.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

const EXAMPLES_TIMEOUT: Duration = Duration::from_secs(5);

/// Waits for each job in turn, with a progress bar on a terminal. Fails if one does not succeed or
/// depends on a failed job.
pub(crate) fn wait_for(cluster: &Cluster, jobs: &[Job]) -> Result<(), Failure> {
    wait_for_outcome(cluster, jobs)?
}

/// Works like [`wait_for`]. The inner failure is that of the first job that has not succeeded. After it,
/// the others are awaited as long as they can go on.
pub(crate) fn wait_for_outcome(
    cluster: &Cluster,
    jobs: &[Job],
) -> Result<Result<(), Failure>, Failure> {
    let client = cluster.client();
    let wholes: Vec<WholeJob> = jobs.iter().map(Job::whole).collect::<Result<_, _>>()?;
    let stop = Stop::on_signals().context(|| "watch for signals".into())?;
    let mut outcome = Ok(());
    for (job, whole) in jobs.iter().zip(wholes) {
        match wait_with_progress(cluster, job, &whole, &stop)? {
            Ok(()) => {}
            Err(stuck) if stuck.kind() == ErrorKind::Unsuccessful => {
                outcome = outcome.and(Err(stuck.into()));
                continue;
            }
            Err(error) => return Err(error.into()),
        }
        let whole = job.whole()?;
        let summary = whole.summary();
        let of_job = if jobs.len() > 1 { format!("{}: ", summary.name) } else { String::new() };
        match client.coded_notices(&whole) {
            Ok(notices) => notices
                .coded()
                .for_each(|(code, text)| output::note(code, &format!("{of_job}{text}"))),
            Err(error) if error.is_private() => {}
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

/// Runs [`Job::wait`] on another thread, and keeps the user informed. Fails itself at Ctrl-C.
fn wait_with_progress(
    cluster: &Cluster,
    handle: &Job,
    whole: &WholeJob,
    stop: &Stop,
) -> Result<remuda::Result<()>, Failure> {
    let job = whole.id();
    let patient = handle.without_timeout();
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::Builder::new()
        .spawn(move || _ = sender.send(patient.wait().map(drop)))
        .context(|| "start a thread".into())?;
    let mut shown = whole.open_parts().last().unwrap_or(whole.newest()).summary.clone();
    let mut progress = Progress::tasks(shown.task_count);
    let interest = if progress.is_visible() { Interest::Counts } else { Interest::End };
    let mut counts = cluster.client().watch(&[shown.job], interest).or_fail()?;
    let clock = Clock::start();
    let mut lookout = Lookout::new(clock.now());
    while !stop.is_requested() {
        let news = counts.next_news(Duration::ZERO).or_fail()?.pop();
        if let Some(news) = news {
            shown = news.summary.unwrap_or(shown);
            // The wait goes on if a retry is open.
            if news.is_last
                && let Ok(whole) = handle.whole()
                && let Some(retry) = whole.open_parts().last()
            {
                shown = retry.summary.clone();
                progress = Progress::tasks(shown.task_count);
                counts = cluster.client().watch(&[shown.job], interest).or_fail()?;
            }
        }
        progress.show_tasks(
            shown.done_count + shown.failed_count,
            shown.failed_count,
            shown.running_count,
        );
        match receiver.recv_timeout(PROGRESS_INTERVAL.to_std()) {
            Ok(ended) => return Ok(ended),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => panic!("the thread that waits has panicked"),
        }
        for finding in lookout.look(clock.now(), cluster, shown.job) {
            output::note(finding.code, &finding.text);
        }
    }
    drop(progress);
    let text = format!(
        "job {job} continues; wait again: remuda wait {job}; cancel it: remuda cancel {job}"
    );
    output::note(Code::Continues, &text);
    Err(Failure::interrupted(stop))
}

/// Returns the state of a watched job. If the job is gone, fails with the masters' reason.
pub(crate) fn summary(client: &Client, news: &JobUpdate) -> Result<JobSummary, Failure> {
    news.summary.clone().map_or_else(|| client.status(JobSelector::Id(news.job)).or_fail(), Ok)
}
