//! Lets a task report its progress, and lists the running tasks with their progress.

use client::logic::jobs::JobSelector;
use client::{Activities, Client};
use node::clock::time_of_day;
use proto::time::Duration;
use serde::Serialize;
use worker::progress::{Progress as Told, VARIABLE};

use super::connect::OrFail;
use super::roster::listed;
use crate::failure::{Context, Failure};
use crate::flags::Progress;
use crate::output::human::Table;
use crate::output::{self, json};

/// Runs `remuda progress` inside a task. The worker reads the report on demand.
pub(crate) fn tell(flags: &Progress) -> Result<(), Failure> {
    let told = Told::new(&flags.part, &flags.text.join(" "))
        .map_err(|error| Failure::usage(error.to_string()))?;
    let Some(file) = std::env::var_os(VARIABLE) else {
        return Err(Failure::usage(format!("${VARIABLE} is not set: this is not inside a task"))
            .hint(
                "call it inside a task; to see the progress of tasks: remuda tasks \
                --running",
            ));
    };
    told.write(file.as_ref()).context(|| format!("write {}", file.display()))
}

/// The JSON form of a running task.
#[derive(Debug, Serialize)]
struct RunningTaskJson {
    task: u64,
    attempt: u64,
    worker: String,
    worker_name: String,
    start_unix_us: u64,
    /// The progress from 0 to 1, or `None` if the task has not reported any.
    progress: Option<f64>,
    text: String,
}

/// Lists a job's running tasks. Queries all workers, because only they know which tasks run.
pub(crate) fn list_running(
    client: &Client,
    job: JobSelector,
    as_json: bool,
) -> Result<(), Failure> {
    let (job, roster) = (client.status(job).or_fail()?, client.roster().or_fail()?);
    let Activities { mut tasks, silent } =
        client.workers().or_fail()?.activities(Some(job.job)).or_fail()?;
    if !silent.is_empty() {
        let (count, names) = (silent.len(), listed(&roster, silent.iter().map(|it| it.node)));
        output::note(&format!(
            "{count} workers do not respond; their tasks are not listed: {names}"
        ));
    }
    tasks.sort_by_key(|(_, activity)| (activity.task, activity.attempt));
    let shown = tasks.into_iter().map(|(place, activity)| RunningTaskJson {
        task: activity.task.0,
        attempt: activity.attempt,
        worker: place.node.to_string(),
        worker_name: roster.name(place.node),
        start_unix_us: activity.start_unix_us,
        progress: activity.progress.map(|thousandths| f64::from(thousandths) / 1_000.0),
        text: activity.text,
    });
    let shown: Vec<RunningTaskJson> = shown.collect();
    if as_json {
        return json::print(&shown);
    }
    let mut table = Table::new(&["task", "worker", "runs for", "progress", "text"]);
    let now = time_of_day();
    for it in shown {
        // Clock skew between machines can put the start in the future.
        let since = now.as_micros().saturating_sub(it.start_unix_us);
        let seconds = Duration::from_micros(since).as_secs_f64();
        let progress = it.progress.map(|part| format!("{:.1} %", part * 100.0));
        table.row(vec![
            it.task.to_string(),
            it.worker_name,
            format!("{seconds:.1} s"),
            progress.unwrap_or_default(),
            it.text,
        ]);
    }
    output::print(&table.render())
}
