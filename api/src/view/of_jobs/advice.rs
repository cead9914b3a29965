//! Compares the resources that a job requested with those that its tasks used.

use node::display::{format_bytes, format_time};
use node::text::quoted;
use proto::ids::TaskIndex;
use proto::time::Duration;
use schemars::JsonSchema;
use serde::Serialize;

use super::description::Description;
use super::failures::FailureGroup;
use super::jobs::JobStatus;
use super::memory_needs::limit_for;
use super::usage::Usage;
use crate::view::words::Cause;

/// Below this run time, starting a process is a notable part of a task (an estimate).
const SHORT_US: u64 = 100_000;

/// A change that would make a job succeed, finish sooner or leave more to others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Advice {
    /// The observation, as sentences.
    pub text: String,
    /// The flag or command to copy.
    pub flag: String,
    /// The cause of the failures that a retry with this flag may avoid.
    pub cause: Option<Cause>,
}

pub(crate) fn advice(
    status: &JobStatus,
    job: &Description,
    failures: &[FailureGroup],
    usage: &Usage,
) -> Vec<Advice> {
    let limit = |cause, limit: Option<(String, String)>| {
        let groups = failures.iter().filter(|it| it.cause == Some(cause));
        let count = Some(groups.map(|it| it.tasks).sum::<u64>()).filter(|it| *it > 0)?;
        let ((limit, flag), tasks) = (limit?, if count == 1 { "task" } else { "tasks" });
        Some(Advice {
            text: format!("{count} {tasks} reached the {limit}."),
            flag,
            cause: Some(cause),
        })
    };
    let memory = job.memory_bytes.max(job.second_memory_bytes).map(|bytes| {
        (format!("memory limit of {}", format_bytes(bytes)), memory_flag(bytes.saturating_mul(2)))
    });
    let time = job.time_limit.map(Duration::from_std).map(|time| {
        (
            format!("time limit of {}", format_time(time)),
            time_flag(time.as_micros().div_ceil(500_000)),
        )
    });
    let memory = limit(Cause::MemoryLimit, memory);
    let sizes = match memory {
        Some(_) => second_size(status, job),
        None if job.has_checkpoints => None,
        None => two_sizes(status, job, usage).or_else(|| less_memory(status, job, usage)),
    };
    let time = limit(Cause::TimeLimit, time);
    let of_usage = [cpus(job, usage), short_tasks(status, job, usage), slow_worker(usage)];
    let of_usage = if job.has_checkpoints { Vec::new() } else { Vec::from(of_usage) };
    [memory, sizes, time].into_iter().chain(of_usage).flatten().collect()
}

fn hint(text: String, flag: String) -> Advice {
    Advice { text, flag, cause: None }
}

/// Advises a pair for a job of which most tasks have kept the limit that others have reached.
fn second_size(status: &JobStatus, job: &Description) -> Option<Advice> {
    if job.second_memory_bytes.is_some() || status.done <= status.tasks / 2 {
        return None;
    }
    let first = job.memory_bytes?;
    let text = "Most tasks kept that limit. With a second size, only the others get more.";
    Some(hint(text.to_owned(), pair_flag([first, first.saturating_mul(4)])))
}

/// Advises the pair that would have reserved least, if the job's own sizes have reserved far more.
fn two_sizes(status: &JobStatus, job: &Description, usage: &Usage) -> Option<Advice> {
    if !status.success() || usage.tasks != status.tasks {
        return None;
    }
    let (pair, large_count) = usage.needs.best_pair()?;
    // A task that has kept the job's first size with little room to spare has not run twice.
    let own = job
        .memory_bytes
        .zip(job.second_memory_bytes)
        .map(|(first, second)| [limit_for(first), second]);
    let is_better =
        own.is_none_or(|own| usage.needs.reserved(pair) * 2.0 < usage.needs.reserved(own));
    let text = format!(
        "Only {large_count} of {} tasks need more than {}.",
        usage.tasks,
        format_bytes(pair[0])
    );
    is_better.then(|| hint(text, pair_flag(pair)))
}

/// A lower limit could kill tasks, so it needs the peak of every task. The peak of a call is that of
/// its interpreter.
fn less_memory(status: &JobStatus, job: &Description, usage: &Usage) -> Option<Advice> {
    let limit = job.memory_bytes?;
    let peak = usage.peak_memory_bytes.statistics.max;
    let is_known = status.success() && usage.tasks == status.tasks && !job.is_python;
    let needed = limit_for(peak);
    let text =
        format!("No task used more than {} of its {}.", format_bytes(peak), format_bytes(limit));
    (is_known && needed < limit / 2).then(|| hint(text, memory_flag(needed)))
}

fn cpus(job: &Description, usage: &Usage) -> Option<Advice> {
    // The CPU time of a short task is mostly that of its start.
    if usage.wall_us.statistics.p50 < SHORT_US {
        return None;
    }
    let requested = job.cpus?;
    let used = usage.cpu_milli.statistics;
    let typical = used.p50 as f64 / 1_000.0;
    let high = used.p95 as f64 / 1_000.0;
    let better = (high - 0.1).ceil().max(1.0);
    let text = match () {
        () if better <= requested / 2.0 => {
            format!("95 % of the tasks kept at most {high:.1} of their {requested} CPUs busy.")
        }
        () if typical > requested.max(1.0) * 1.5 => {
            format!("A typical task kept {typical:.1} CPUs busy, but requested {requested}.")
        }
        () => return None,
    };
    Some(hint(text, format!("--cpus {better}")))
}

fn short_tasks(status: &JobStatus, job: &Description, usage: &Usage) -> Option<Advice> {
    let is_short =
        |typical: &u64| status.done - status.reused >= 1_000 && (1..SHORT_US).contains(typical);
    let array = job.array?;
    let typical = Some(usage.wall_us.statistics.p50).filter(is_short)?;
    let step = if typical < SHORT_US / 10 { 100 } else { 10 };
    let text = format!(
        "A typical task took only {}. Let the program loop over {step} items, and step through them.",
        format_time(Duration::from_micros(typical))
    );
    let last = array.number(TaskIndex(status.tasks - 1));
    Some(hint(text, format!("--array {}-{last}:{}", array.first, array.step.saturating_mul(step))))
}

fn slow_worker(usage: &Usage) -> Option<Advice> {
    if usage.wall_us.statistics.p50 < SHORT_US {
        return None;
    }
    let (worker, factor) = usage.slow_worker.as_ref()?;
    let text = format!("Tasks took {factor:.1} times as long on {worker} as on the other workers.");
    Some(hint(text, format!("remuda nodes drain {}", quoted(worker))))
}

fn memory_flag(bytes: u64) -> String {
    format!("--mem {}", size_word(bytes))
}

fn pair_flag(sizes: [u64; 2]) -> String {
    format!("--mem {}", sizes.map(size_word).join(","))
}

fn size_word(bytes: u64) -> String {
    match bytes.div_ceil(1 << 20) {
        mebibytes if mebibytes > 4_096 || mebibytes % 1_024 == 0 => {
            format!("{}G", mebibytes.div_ceil(1_024))
        }
        mebibytes => format!("{mebibytes}M"),
    }
}

fn time_flag(seconds: u64) -> String {
    match seconds {
        _ if seconds.is_multiple_of(3_600) => format!("--time-limit {}h", seconds / 3_600),
        120.. => format!("--time-limit {}m", seconds.div_ceil(60)),
        _ => format!("--time-limit {seconds}s"),
    }
}

#[cfg(test)]
mod tests;
