//! `remuda tasks`: lists the outcomes of a job's tasks, or its running tasks.

use std::time::UNIX_EPOCH;

use client::Code;
use node::clock::time_of_day;
use node::display::{format_bytes, span};
use node::text::first_few;
use remuda::blocking::Job;
use remuda::view::{Checkpoint, TaskRun, TaskState};
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

use super::selection::Selection;
use crate::flags::Tasks;

const STATES: [TaskState; 4] =
    [TaskState::Queued, TaskState::Done, TaskState::Failed, TaskState::Cancelled];

/// A job with no more tasks has a line for each row.
const SINGLE_TASKS: u64 = 100;

/// Runs `remuda tasks`.
pub(crate) fn run(flags: &Tasks) -> Result<(), Failure> {
    let selection = Selection::open(flags.file.as_deref(), &flags.listing.cluster_args)?;
    let Some(flow) = selection.whole_flow(&flags.job) else {
        return list(&selection.job(&flags.job)?, flags);
    };
    if flags.listing.json {
        return Err(Failure::usage("--json lists the tasks of one step")
            .hint("name it, or use `remuda status --json`"));
    }
    for step in flow.run().status()?.steps.iter().filter(|step| !step.jobs.is_empty()) {
        output::print(&format!("{}:\n", step.name))?;
        list(&selection.job(&step.name)?, flags)?;
    }
    Ok(())
}

fn list(job: &Job, flags: &Tasks) -> Result<(), Failure> {
    // The masters do not know which dispatched tasks are running.
    if flags.running || flags.state.as_deref() == Some("running") {
        return list_running(job, flags.listing.json);
    }
    let state = STATES.into_iter().find(|it| flags.state.as_deref() == Some(it.name()));
    let state = state.or(flags.failed.then_some(TaskState::Failed));
    let mut runs = job.tasks(state)?;
    if flags.listing.json {
        return json::print(&runs);
    }
    let checkpoints =
        Vec::from_iter(runs.iter_mut().flat_map(|it| std::mem::take(&mut it.checkpoints)));
    let is_short = runs.iter().map(|it| it.task_count).sum::<u64>() <= SINGLE_TASKS;
    let runs = if state.is_some() || is_short {
        runs.into_iter().flat_map(by_row).collect()
    } else {
        runs
    };
    output::print(&table(runs))?;
    if !checkpoints.is_empty() {
        let mut table = Table::new(&["task", "checkpoint", "size", "address"]);
        for it in checkpoints {
            table.row(vec![it.task.to_string(), age(&it), format_bytes(it.size_bytes), it.address]);
        }
        output::print(&format!("\n{}", table.render()))?;
    }
    if state.is_none_or(|it| it == TaskState::Queued)
        && let count @ 1.. = job.status()?.running
    {
        output::note(
            Code::TaskState,
            &format!(
                "{count} of the queued tasks are running now: remuda tasks {} --running",
                job.id()
            ),
        );
    }
    Ok(())
}

fn age(checkpoint: &Checkpoint) -> String {
    format!("{} ago", span(proto::time::Duration::from_std(checkpoint.age)))
}

/// Gives each task that has a row a run of its own. Mere numbers stay together.
fn by_row(mut run: TaskRun) -> Vec<TaskRun> {
    if run
        .rows
        .iter()
        .all(|row| row.strip_prefix("index=").is_some_and(|it| it.parse::<u64>().is_ok()))
    {
        return vec![run];
    }
    let mut all = Vec::new();
    for row in std::mem::take(&mut run.rows) {
        let mut one = run.clone();
        (one.task_count, one.rows) = (1, vec![row]);
        (run.first_task, run.task_count) = (run.first_task + 1, run.task_count - 1);
        all.push(one);
    }
    all.extend((run.task_count > 0).then_some(run));
    all
}

fn table(runs: Vec<TaskRun>) -> String {
    let head = [
        "tasks",
        "count",
        "state",
        "exit code",
        "attempts",
        "cause",
        "failed on",
        "version",
        "row",
    ];
    let mut table = Table::new(&head);
    let is_repaired = runs.iter().any(|it| it.version > 1);
    for run in runs {
        let (exit_code, attempts) = match matches!(run.state, TaskState::Done | TaskState::Failed) {
            true => (run.exit_code.to_string(), run.earlier_attempts.saturating_add(1)),
            false => (String::new(), run.earlier_attempts),
        };
        let tasks = match run.task_count {
            1 => run.first_task.to_string(),
            count => format!("{}-{}", run.first_task, run.first_task + count - 1),
        };
        let cells = [
            tasks,
            run.task_count.to_string(),
            run.state.to_string(),
            exit_code,
            if attempts == 0 { String::new() } else { attempts.to_string() },
            run.cause.map(|it| it.to_string()).unwrap_or_default(),
            first_few(run.failed_on),
            if is_repaired { run.version.to_string() } else { String::new() },
            match &run.rows[..] {
                [first, .., last] if run.rows.len() as u64 == run.task_count => {
                    format!("{first} ... {last}")
                }
                [first, ..] if run.task_count > 1 => format!("{first} ..."),
                rows => rows.concat(),
            },
        ];
        table.row(cells.to_vec());
    }
    table.without_empty_from(6).render()
}

fn list_running(job: &Job, as_json: bool) -> Result<(), Failure> {
    let running = job.running()?;
    if let count @ 1.. = running.unresponsive.len() {
        let names = first_few(running.unresponsive);
        output::note(
            Code::NodeTrouble,
            &format!("{count} workers do not respond; their tasks are not listed: {names}"),
        );
    }
    if as_json {
        return json::print(&running.tasks);
    }
    let mut table = Table::new(&[
        "task",
        "worker",
        "runs for",
        "progress",
        "text",
        "row",
        "memory limit",
        "checkpoint",
    ]);
    let now = UNIX_EPOCH + time_of_day().to_std();
    for it in running.tasks {
        // Clock skew between machines can put the start in the future.
        let seconds = now.duration_since(it.started).unwrap_or_default().as_secs_f64();
        let progress = it.progress.map(|part| format!("{:.1} %", part * 100.0));
        table.row(vec![
            it.task.to_string(),
            it.worker_name,
            format!("{seconds:.1} s"),
            progress.unwrap_or_default(),
            it.text,
            it.row.unwrap_or_default(),
            it.memory_limit_bytes.map(format_bytes).unwrap_or_default(),
            it.checkpoint.as_ref().map(age).unwrap_or_default(),
        ]);
    }
    output::print(&table.without_empty_from(5).render())
}
