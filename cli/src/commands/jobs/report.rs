//! `remuda report`: prints the failures of a job, its use of resources, and advice.

use std::collections::BTreeMap;

use node::display::{format_bytes, format_time, span};
use proto::time::Duration;
use remuda::FlowStatus;
use remuda::view::{Distribution, Extreme, FailureGroup, Report, Usage, plain_text};
use terminal::failure::{Context, Failure};
use terminal::output::human::Table;
use terminal::output::{self, json};

use super::selection::Selection;
use crate::flags;

pub(crate) fn run(flags: &flags::Report) -> Result<(), Failure> {
    let selection = Selection::open(flags.file.as_deref(), &flags.listing.cluster_args)?;
    if let Some(flow) = selection.whole_flow(&flags.job) {
        return report_steps(&selection, &flow.run().status()?, flags);
    }
    let job = selection.job(&flags.job)?;
    let report = if flags.all { job.full_report()? } else { job.report()? };
    match &flags.html {
        Some(path) => {
            let page = gateway::report_page(&report, &job.map(0..u64::MAX)?);
            std::fs::write(path, page).context(|| format!("write {}", path.display()))
        }
        None if flags.listing.json => json::print(&report),
        None => output::print(&text(&report)),
    }
}

/// Prints the time and memory of each step of a flow, and its failures.
fn report_steps(
    selection: &Selection,
    status: &FlowStatus,
    flags: &flags::Report,
) -> Result<(), Failure> {
    if flags.html.is_some() {
        return Err(Failure::usage("--html shows one step").hint("name it"));
    }
    let mut reports = Vec::new();
    for step in status.steps.iter().filter(|step| !step.jobs.is_empty()) {
        let job = selection.job(&step.name)?;
        reports.push((step, if flags.all { job.full_report()? } else { job.report()? }));
    }
    if flags.listing.json {
        return json::print(&BTreeMap::from_iter(
            reports.iter().map(|(step, report)| (&step.name, report)),
        ));
    }
    let mut table = Table::new(&[
        "step",
        "done",
        "failed",
        "blocked",
        "measured",
        "median time",
        "most time",
        "all time",
        "most memory",
    ]);
    let mut failed = String::new();
    for (step, report) in &reports {
        let Usage { tasks, wall_us, peak_memory_bytes, .. } = &report.usage;
        let mut cells = vec![step.name.clone()];
        cells.extend([step.done, step.failed, step.blocked, *tasks].map(|count| count.to_string()));
        // A blocked task starts no program.
        if *tasks > step.blocked {
            let times = [wall_us.statistics.p50, wall_us.statistics.max, wall_us.statistics.sum];
            cells.extend(times.map(|us| format_time(Duration::from_micros(us))));
            cells.push(format_bytes(peak_memory_bytes.statistics.max));
        } else {
            cells.extend(["-"; 4].map(String::from));
        }
        table.row(cells);
        if step.failed > 0 {
            failed += &format!("\n{}: {}", step.name, failures(report));
        }
    }
    output::print(&format!(
        "flow {}, run {}: {}\n{}{failed}",
        status.flow,
        status.run,
        status.state,
        table.render()
    ))
}

pub(crate) fn text(report: &Report) -> String {
    let notices = report.notices.iter().map(|it| format!("note: {it}\n")).collect();
    let parts =
        [head(report), notices, failures(report), usage(report), extremes(report), advice(report)];
    parts.into_iter().filter(|it| !it.is_empty()).collect::<Vec<_>>().join("\n")
}

fn head(Report { status, description, .. }: &Report) -> String {
    let name = plain_text(status.name.as_bytes());
    let name = if name.is_empty() { name } else { format!(" ({name})") };
    let time = span(Duration::from_std(status.run_time));
    let cancelled = if status.cancelled > 0 {
        format!(", {} cancelled", status.cancelled)
    } else {
        String::new()
    };
    format!(
        "job {}{name} is {} after {time}: {} done and {} failed of {} tasks{cancelled}\n{}\n",
        status.job,
        status.label(),
        status.done,
        status.failed,
        status.tasks,
        description.command
    )
}

fn failures(report: &Report) -> String {
    let group = |group: &FailureGroup| {
        let worker =
            group.worker.as_ref().map(|it| format!(", mostly on {it}")).unwrap_or_default();
        let mut text = format!("{} failed with {}{worker}\n", group.tasks, group.text);
        for message in &group.messages {
            let part = if group.sampled < group.tasks {
                format!(" of {} sampled", group.sampled)
            } else {
                String::new()
            };
            let line = message.row.as_ref().map(|it| format!(" ({it})")).unwrap_or_default();
            let said = if message.text.is_empty() { "(nothing on stderr)" } else { &message.text };
            text += &format!(
                "  {}{part}, such as task {}{line}: {said}\n",
                message.tasks, message.task
            );
        }
        text.extend(group.debug.as_ref().map(|line| format!("  try it here: {line}\n")));
        text
    };
    report.failures.iter().map(group).collect()
}

fn usage(Report { status, description, usage, .. }: &Report) -> String {
    let ended = status.done + status.failed;
    let coverage = match usage.is_complete {
        _ if usage.tasks >= ended => String::new(),
        true => format!(
            "from {} of {ended} finished tasks; the accounting of the others is late or lost\n",
            usage.tasks
        ),
        false => {
            format!(
                "from {} of {ended} finished tasks; `remuda report --all` reads the others\n",
                usage.tasks
            )
        }
    };
    if usage.tasks == 0 {
        return coverage;
    }
    let time = |us| format_time(Duration::from_micros(us));
    let mut table =
        Table::new(&["use", "median", "95 %", "most", "requested", "from", "histogram"]);
    let mut row = |name: &str,
                   values: &Distribution,
                   text: &dyn Fn(u64) -> String,
                   requested: Option<String>| {
        let all = values.statistics;
        let numbers = [all.p50, all.p95, all.max].map(text);
        let rest = [requested.unwrap_or_default(), text(values.bounds[0]), bars(&values.counts)];
        if values.counts.iter().any(|it| *it > 0) {
            table.row([name.to_owned()].into_iter().chain(numbers).chain(rest).collect());
        }
    };
    row(
        "time",
        &usage.wall_us,
        &time,
        description.time_limit.map(|it| format_time(Duration::from_std(it))),
    );
    row(
        "memory",
        &usage.peak_memory_bytes,
        &format_bytes,
        description.memory_bytes.map(|first| {
            let second =
                description.second_memory_bytes.map(|it| format!(", then {}", format_bytes(it)));
            format_bytes(first) + &second.unwrap_or_default()
        }),
    );
    row(
        "CPUs",
        &usage.cpu_milli,
        &|it| format!("{:.2}", it as f64 / 1e3),
        description.cpus.map(|it| it.to_string()),
    );
    table.render() + &coverage
}

/// Names the rows that needed the most time and memory.
fn extremes(Report { usage, rows, .. }: &Report) -> String {
    let line = |(name, tasks): (&str, &Vec<Extreme>)| {
        let task = tasks.first().filter(|it| it.value > 0)?.task;
        Some(format!("{name}: task {task} ({})\n", rows.get(&task)?))
    };
    [("slowest", &usage.slowest), ("largest", &usage.largest)]
        .into_iter()
        .filter_map(line)
        .collect()
}

fn bars(counts: &[u64]) -> String {
    let most = counts.iter().copied().max().unwrap_or(0).max(1);
    counts
        .iter()
        .map(|it| [' ', '▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'][(it * 8).div_ceil(most) as usize])
        .collect()
}

fn advice(report: &Report) -> String {
    report.advice.iter().map(|it| format!("{} Try: {}\n", it.text, it.flag)).collect()
}
