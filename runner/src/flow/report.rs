//! Puts the plan and the state of a flow into words.

use std::collections::BTreeMap;

use remuda::blocking::Cluster;
use remuda::view::{Stream, error_in};
use remuda::{FlowRow, FlowStatus, PlannedStep};
use terminal::output::human::Table;

/// The most rows that the end of a run names for one reason.
const NAMED_ROWS: usize = 20;

/// The most failures whose error it shows.
const SHOWN_FAILURES: usize = 5;

pub(super) fn planned(step: &PlannedStep) -> String {
    let mut parts = Vec::new();
    if step.new > 0 {
        let more = if step.new > step.examples.len() as u64 { ", …" } else { "" };
        let rows = if step.examples.is_empty() || step.reused + step.continued == 0 {
            String::new()
        } else {
            format!(" ({}{more})", step.examples.join(", "))
        };
        parts.push(format!(
            "{} {}{rows}",
            step.new,
            if step.is_uncertain { "may run" } else { "to run" }
        ));
    }
    for (count, what) in [
        (step.resumed, "of them from a checkpoint"),
        (step.reused, "reused"),
        (step.continued, "under way"),
    ] {
        if count > 0 {
            parts.push(format!("{count} {what}"));
        }
    }
    let unit = if step.is_dynamic { ", with further rows at run time" } else { "" };
    if parts.is_empty() {
        parts.push("no rows".to_owned());
    }
    let separator = if step.reasons.is_empty() { "" } else { "; " };
    format!("{}: {}{unit}{separator}{}", step.name, parts.join(", "), step.reasons.join(", "))
}

pub(super) fn steps(status: &FlowStatus) -> String {
    let mut table = Table::new(&[
        "step",
        "tasks",
        "done",
        "running",
        "skipped",
        "failed",
        "blocked",
        "cancelled",
        "outputs",
        "job",
    ]);
    for step in &status.steps {
        let mut cells =
            vec![step.name.clone(), step.tasks.map_or("?".into(), |count| count.to_string())];
        for count in
            [step.done, step.running, step.skipped, step.failed, step.blocked, step.cancelled]
        {
            cells.push(if count == 0 { String::new() } else { count.to_string() });
        }
        cells.push(if step.is_dropped { "dropped".into() } else { String::new() });
        cells.push(
            Vec::from_iter(step.jobs.iter().map(|job| format!("{:.8}", job.to_string()))).join(" "),
        );
        table.row(cells);
    }
    table.without_empty_from(3).render()
}

pub(super) fn status(status: &FlowStatus) -> String {
    let mut text =
        format!("flow {}, run {}: {}\n{}", status.flow, status.run, status.state, steps(status));
    if status.failed.len() + status.skipped.len() > 0 {
        let mut table = Table::new(&["step", "row", "state", "reason", "task"]);
        for (state, rows) in [("failed", &status.failed), ("skipped", &status.skipped)] {
            for FlowRow { step, row, reason, task, .. } in rows.iter().cloned() {
                table.row(vec![step, row, state.into(), reason, task.unwrap_or_default()]);
            }
        }
        text += &format!("\n{}", table.render());
    }
    text
}

/// Returns a line for each step and reason.
pub(super) fn skipped(status: &FlowStatus) -> Vec<String> {
    let mut groups = BTreeMap::<_, Vec<&str>>::new();
    for FlowRow { step, row, reason, .. } in &status.skipped {
        groups.entry((step, reason)).or_default().push(if row.is_empty() {
            "its task"
        } else {
            row
        });
    }
    let lines = groups.into_iter().map(|((step, reason), rows)| {
        let (named, rest) = rows.split_at(rows.len().min(NAMED_ROWS));
        let more =
            if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
        format!("{step} has skipped {}{more}: {reason}", named.join(", "))
    });
    lines.take(NAMED_ROWS).collect()
}

pub(super) fn failure(cluster: &Cluster, status: &FlowStatus) -> String {
    let examples = status.failed.iter().take(SHOWN_FAILURES).map(|failed| {
        let error = last_error(cluster, failed)
            .filter(|line| !line.is_empty())
            .map(|line| format!(": {line:.300}"));
        let place = format!("{} {}", failed.step, failed.row);
        format!("{}: {}{}", place.trim_end(), failed.reason, error.unwrap_or_default())
    });
    format!(
        "the flow {} has failed in {} of its tasks; {}",
        status.flow,
        status.failed.len(),
        Vec::from_iter(examples).join("; ")
    )
}

fn last_error(cluster: &Cluster, failed: &FlowRow) -> Option<String> {
    let (job, task) = failed.task.as_ref()?.split_once('/')?;
    let tail = cluster
        .job_with_id(job.parse().ok()?)
        .tail(task.parse().ok()?, Stream::Stderr, None)
        .ok()?;
    Some(error_in(&tail.text))
}
