//! `remuda accounting`: prints the accounting of each task of a job, and a summary.
//!
//! Rows are printed as they are read, so a job of a hundred million tasks needs no more memory than
//! a small one.

use std::time::UNIX_EPOCH;

use client::Code;
use node::display::{format_bytes, format_time, utc};
use proto::time::Duration;
use remuda::view::{TaskUsage, UsageSummary, csv_text};
use terminal::failure::Failure;
use terminal::output::{self, json};

use super::selection::Selection;
use crate::flags;

/// The number of output bytes buffered before printing.
const PRINTED: usize = 64 << 10;

const HEAD: [&str; 9] =
    ["TASK", "STATE", "ATTEMPTS", "WALL", "CPU", "MEMORY", "STARTED", "WORKER", "ROW"];

const CSV_HEAD: &str = "task,state,exit_code,attempts,attempt,node,start_unix_us,wall_us,cpu_us,\
                        peak_memory_bytes,row,version\n";

/// Runs `remuda accounting`.
pub(crate) fn run(flags: &flags::Accounting) -> Result<(), Failure> {
    let selection = Selection::open(flags.file.as_deref(), &flags.cluster_args)?;
    let job = selection.job(&flags.job)?;
    let status = job.status()?;
    let id = job.id();
    let task_width = status.tasks.saturating_sub(1).to_string().len().max(4);
    let is_json = flags.json && !flags.csv;
    let mut comma = "";
    let mut text = match flags.csv {
        true => CSV_HEAD.to_owned(),
        false if is_json => format!("{{\"job\":\"{id}\",\"tasks\":["),
        false => line(task_width, HEAD),
    };
    let summary = job.accounting_with(|task| {
        text += &match flags.csv {
            true => csv_row(&task),
            false if is_json => std::mem::replace(&mut comma, ",").to_owned() + &json::text(&task)?,
            false => table_row(task_width, &task),
        };
        if text.len() < PRINTED { Ok(()) } else { output::print(&std::mem::take(&mut text)) }
    })?;
    output::print(&match flags.csv {
        true => text,
        false if is_json => format!("{text}],\"summary\":{}}}\n", json::text(&summary)?),
        false => text + &table(&summary),
    })?;
    if status.reused > 0 && !is_json {
        output::note(
            Code::Reused,
            &format!("{} tasks are reused and used nothing; see `remuda results`", status.reused),
        );
    }
    if let count @ 1.. = summary.without_accounting
        && !is_json
    {
        let why = match status.state.is_final() {
            true => "a worker that dies loses the accounting of its last two seconds",
            false => "it arrives within two seconds of the outcome, unless the worker dies",
        };
        let tasks = if count == 1 { "task" } else { "tasks" };
        output::note(
            Code::Incomplete,
            &format!("no accounting for {count} finished {tasks} of job {id}: {why}"),
        );
    }
    Ok(())
}

fn csv_row(row: &TaskUsage) -> String {
    let TaskUsage { task, state, exit_code, attempts, attempt, node, peak_memory_bytes, .. } = row;
    let started = row.started.duration_since(UNIX_EPOCH).unwrap_or_default();
    let [start, wall, cpu] = [started, row.wall, row.cpu].map(|it| it.as_micros());
    format!(
        "{task},{state},{exit_code},{attempts},{attempt},{node},{start},{wall},{cpu},{peak_memory_bytes},{},{}\n",
        row.row.as_deref().map(csv_text).unwrap_or_default(),
        row.version
    )
}

fn table_row(task_width: usize, row: &TaskUsage) -> String {
    let [task, attempts] = [row.task, row.attempts].map(|it| it.to_string());
    let [wall, cpu] = [row.wall, row.cpu].map(|it| format_time(Duration::from_std(it)));
    let memory = format_bytes(row.peak_memory_bytes);
    let started = utc(row.started);
    let version =
        if row.version > 1 { format!(" (version {})", row.version) } else { String::new() };
    let shown = row.row.clone().unwrap_or_default() + &version;
    line(
        task_width,
        [
            &task,
            row.state.name(),
            &attempts,
            &wall,
            &cpu,
            &memory,
            &started,
            &row.node_name,
            shown.trim_start(),
        ],
    )
}

/// Formats a table row. The widths are fixed, so that rows can be printed as they arrive.
fn line(task_width: usize, cells: [&str; 9]) -> String {
    let widths = [task_width, 9, 8, 13, 13, 10, 19, 12, 0];
    let cells = cells.iter().zip(widths).map(|(cell, width)| format!("{cell:width$}"));
    cells.collect::<Vec<_>>().join("  ").trim_end().to_owned() + "\n"
}

fn table(summary: &UsageSummary) -> String {
    let time = |us| format_time(Duration::from_micros(us));
    let all = format!("{} tasks", summary.tasks);
    let mut table = output::human::Table::new(&[&all, "sum", "mean", "p50", "p95", "max"]);
    for (name, it) in [("wall", summary.wall_us), ("CPU", summary.cpu_us)] {
        let cells = [it.sum, it.mean, it.p50, it.p95, it.max].map(time);
        table.row([vec![name.to_owned()], cells.to_vec()].concat());
    }
    let it = summary.peak_memory_bytes;
    let cells = [it.mean, it.p50, it.p95, it.max].map(format_bytes);
    // A sum of peaks from different moments would be meaningless.
    table.row([vec!["memory".to_owned(), String::new()], cells.to_vec()].concat());
    format!("\n{}", table.render())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cells_are_aligned_with_their_headers() {
        let cells = ["7", "done", "1", "1.0 s", "2 µs", "1.0 MiB", "1970-01-01 00:00:00", "w", ""];
        let head = line(4, HEAD);
        let row = line(4, cells);
        for (name, cell) in [("STATE", "done"), ("CPU", "2 µs"), ("WORKER", "w\n")] {
            assert_eq!(head.find(name), row.find(cell).map(|at| row[..at].chars().count()));
        }
    }
}
