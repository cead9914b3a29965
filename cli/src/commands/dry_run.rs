//! `remuda submit --dry-run`: runs all checks and prints the job without storing or submitting
//! anything.
//!
//! A cluster is only needed if the draft refers to something in it.

use std::collections::BTreeMap;

use client::{
    CheckedDraft, Draft, DraftInput, DraftProgram, Extent, InputFrom, LinesFrom, Survey, Tasks,
    Work,
};
use proto::description::{
    ALL_CPUS, DEFAULT_GRACE, IN_START_FOLDER, STDIN_INPUT, Start, UMASK_VARIABLE, WORKDIR_INPUT,
};
use proto::ids::JobId;
use serde::Serialize;

use crate::failure::Failure;
use crate::output::{self, json};

/// The JSON form of the job that would be submitted.
#[derive(Debug, Serialize)]
struct DryRunJson {
    name: String,
    tasks: u64,
    /// The number of the first task, or `None` if tasks come from lines. The same holds for `step`.
    first_index: Option<u64>,
    step: Option<u64>,
    /// The program, or `None` for no-op tasks.
    program: Option<String>,
    /// The origin of the program: `worker`, `upload` or `script`.
    program_from: Option<&'static str>,
    arguments: Vec<String>,
    inputs: Vec<InputJson>,
    registers: Vec<u64>,
    outputs: Vec<String>,
    environment: BTreeMap<String, String>,
    /// The CPUs per task, or 0 for all CPUs of a worker.
    cpus: f64,
    resources: BTreeMap<String, u64>,
    memory_bytes: Option<u64>,
    time_limit_seconds: Option<f64>,
    retries: u32,
    max_crashes: u32,
    max_fails: Option<u64>,
    priority: i32,
    held: bool,
    keep_scratch: bool,
    writable_inputs: bool,
    /// The selected task numbers, if only part of the array or lines is selected.
    numbers: Option<String>,
    /// The table columns that the job uses, or `None` without a table.
    columns: Option<Vec<String>>,
    workdir: Option<String>,
    in_place: Option<String>,
    stdin: Option<String>,
    after: Vec<String>,
    after_any: Vec<String>,
    /// The `--at-most` limits. The job's own limit has the empty name.
    at_most: BTreeMap<String, u64>,
    grace_seconds: f64,
    time_request_seconds: Option<f64>,
    /// An upper bound, because data that the cluster already has is not sent again.
    upload_files: u64,
    upload_bytes: u64,
}

/// The JSON form of an input.
#[derive(Debug, Serialize)]
struct InputJson {
    name: String,
    source: String,
    /// The number of files, or `None` if the input is already in the cluster.
    files: Option<u64>,
    bytes: Option<u64>,
}

/// Prints a job. `label` names the jobs that it depends on.
pub(super) fn run(
    draft: &CheckedDraft,
    survey: &Survey,
    label: &dyn Fn(JobId) -> String,
    as_json: bool,
) -> Result<(), Failure> {
    let shown = shown(draft, survey, label);
    if as_json { json::print(&shown) } else { output::print(&text(draft.draft(), &shown, survey)) }
}

fn shown(draft: &CheckedDraft, survey: &Survey, label: &dyn Fn(JobId) -> String) -> DryRunJson {
    let options = draft.options();
    let after = |is_any_end| {
        options
            .after
            .iter()
            .filter(|it| it.is_any_end == is_any_end)
            .map(|it| label(it.job))
            .collect()
    };
    let own = |name: &str| draft.draft().inputs.iter().find(|it| it.name == name).map(source);
    let results = options.results.iter().map(|it| InputJson {
        name: it.name.clone(),
        source: format!("job:{}/{}", label(it.job), it.path).trim_end_matches('/').to_owned(),
        files: None,
        bytes: None,
    });
    let settings = draft.settings();
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let (program, program_from, arguments) = match &draft.draft().work {
        Work::Noop(_) => (None, None, Vec::new()),
        Work::Command { program, arguments } => {
            let (name, from) = match program {
                DraftProgram::Installed(path)
                    if let Some(inside) = path.strip_prefix(IN_START_FOLDER) =>
                {
                    (format!("./{}", lossy(inside)), "worker")
                }
                DraftProgram::Installed(path) => (lossy(path), "worker"),
                DraftProgram::Local(path) => (path.display().to_string(), "upload"),
                DraftProgram::Script(_) => ("script".to_owned(), "script"),
            };
            (Some(name), Some(from), arguments.iter().map(|it| lossy(it)).collect())
        }
    };
    let (first_index, step) = match &draft.draft().tasks {
        Tasks::Array { array, .. } => (Some(array.first), Some(array.step)),
        Tasks::EachLine(_) => (None, None),
    };
    let inputs = draft.draft().inputs.iter().zip(&survey.inputs);
    let whole = survey.whole();
    DryRunJson {
        name: settings.name.clone(),
        tasks: draft.task_count(),
        first_index,
        step,
        program,
        program_from,
        arguments,
        inputs: inputs
            .map(|(input, extent)| InputJson {
                name: input.name.clone(),
                source: source(input),
                files: extent.map(|it| it.files),
                bytes: extent.map(|it| it.bytes),
            })
            .filter(|it| ![WORKDIR_INPUT, STDIN_INPUT].contains(&it.name.as_str()))
            .chain(results)
            .collect(),
        registers: settings.registers.clone(),
        outputs: settings.outputs.clone(),
        environment: settings
            .environment
            .iter()
            .filter(|it| it.0 != UMASK_VARIABLE)
            .cloned()
            .chain(options.byte_variables.iter().map(|(name, value)| (name.clone(), lossy(value))))
            .collect(),
        cpus: if settings.cpu_milli == ALL_CPUS {
            0.0
        } else {
            f64::from(settings.cpu_milli) / 1_000.0
        },
        resources: settings.resources.clone(),
        memory_bytes: Some(settings.memory_bytes).filter(|it| *it > 0),
        time_limit_seconds: settings.time_limit.map(|it| it.as_secs_f64()),
        retries: settings.retries,
        max_crashes: settings.max_crashes,
        max_fails: settings.max_fails,
        priority: settings.priority,
        held: settings.is_held,
        keep_scratch: settings.keep_scratch,
        writable_inputs: settings.writable_inputs,
        numbers: settings.retry.as_ref().map(|chosen| {
            let base = first_index.unwrap_or(0);
            let run = |run: &std::ops::Range<u64>| match run.end - run.start {
                1 => (base + run.start).to_string(),
                _ => format!("{}-{}", base + run.start, base + (run.end - 1)),
            };
            chosen.tasks.iter().map(run).collect::<Vec<_>>().join(",")
        }),
        columns: options.columns.as_ref().map(|all| all.iter().map(|it| it.1.clone()).collect()),
        workdir: own(WORKDIR_INPUT),
        in_place: if let Start::InPlace(path) = &options.start { Some(lossy(path)) } else { None },
        stdin: own(STDIN_INPUT)
            .map(|it| if it.starts_with("/proc/self/fd/") { "-".into() } else { it }),
        after: after(false),
        after_any: after(true),
        at_most: options.at_most.iter().cloned().collect(),
        grace_seconds: options.grace.unwrap_or(DEFAULT_GRACE).as_secs_f64(),
        time_request_seconds: options.time_request.map(|it| it.as_secs_f64()),
        upload_files: whole.files,
        upload_bytes: whole.bytes,
    }
}

/// Formats an input's source as the user would write it.
fn source(input: &DraftInput) -> String {
    let inside = |root: String, path: &[u8]| match path {
        [] => root,
        path => format!("{root}/{}", String::from_utf8_lossy(path)),
    };
    let whole = match &input.from {
        InputFrom::Local(path) => path.display().to_string(),
        InputFrom::Name { name, path } => inside(format!("name:{name}"), path),
        InputFrom::File { file, path } => inside(format!("file:{file}"), path),
    };
    inside(whole, input.entry.as_bytes())
}

/// Formats the job as text.
fn text(draft: &Draft, shown: &DryRunJson, survey: &Survey) -> String {
    let mut lines: Vec<(&str, String)> = Vec::new();
    if !shown.name.is_empty() {
        lines.push(("name", shown.name.clone()));
    }
    lines.push(("tasks", tasks(draft, shown)));
    lines.push(("program", program(shown, survey)));
    lines.extend(shown.arguments.iter().map(|argument| ("argument", argument.clone())));
    for input in &shown.inputs {
        let extent = match (input.files, input.bytes) {
            (Some(files), Some(bytes)) => amount(Extent { files, bytes }),
            _ => "the cluster has it".to_owned(),
        };
        lines.push(("input", format!("{} = {} ({extent})", input.name, input.source)));
    }
    lines.extend(shown.registers.iter().map(|address| ("register", address.to_string())));
    lines.extend(shown.outputs.iter().map(|pattern| ("output", pattern.clone())));
    lines.extend(shown.environment.iter().map(|(name, value)| ("env", format!("{name}={value}"))));
    let or_none = |limit: Option<String>| limit.unwrap_or_else(|| "no limit".to_owned());
    lines.extend([
        ("cpus", if shown.cpus == 0.0 { "all".to_owned() } else { shown.cpus.to_string() }),
        ("memory", or_none(shown.memory_bytes.map(|it| format!("{it} bytes")))),
        ("time", or_none(shown.time_limit_seconds.map(|it| format!("{it} s per attempt")))),
        ("retries", shown.retries.to_string()),
        ("crashes", format!("at most {} per task", shown.max_crashes)),
        ("fails", or_none(shown.max_fails.map(|it| format!("at most {it} tasks")))),
        ("priority", shown.priority.to_string()),
    ]);
    lines.extend(shown.resources.iter().map(|(name, it)| ("resource", format!("{name}={it}"))));
    let optional = [
        ("numbers", &shown.numbers),
        ("workdir", &shown.workdir),
        ("in place", &shown.in_place),
        ("stdin", &shown.stdin),
    ];
    lines.extend(optional.into_iter().filter_map(|(name, value)| Some((name, value.clone()?))));
    lines.extend(shown.columns.iter().flatten().map(|name| ("column", name.clone())));
    lines.extend(shown.after.iter().map(|job| ("after", job.clone())));
    lines.extend(shown.after_any.iter().map(|job| ("after", format!("{job}, however it ends"))));
    lines.extend(shown.at_most.iter().map(|(name, most)| ("at most", format!("{most} {name}"))));
    if shown.held {
        lines.push(("held", "until it is released".to_owned()));
    }
    if shown.keep_scratch {
        lines.push(("scratch", "stays on the worker".to_owned()));
    }
    if shown.writable_inputs {
        lines.push(("inputs", "each task may modify its own copy".to_owned()));
    }
    let upload = match survey.whole() {
        Extent { files: 0, .. } => "nothing".to_owned(),
        whole => format!("at most {}", amount(whole)),
    };
    lines.push(("upload", upload));
    let lines = lines.iter().map(|(name, value)| format!("{name:8} {value}").trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n") + "\n"
}

fn tasks(draft: &Draft, shown: &DryRunJson) -> String {
    let count = shown.tasks;
    match (&draft.tasks, shown.first_index, shown.step) {
        _ if shown.columns.is_some() => format!("{count}, a row of the table each"),
        (Tasks::Array { .. }, ..) if shown.numbers.is_some() => count.to_string(),
        (Tasks::EachLine(LinesFrom::Local(path)), ..) => {
            format!("{count}, one for each line of {}", path.display())
        }
        (Tasks::EachLine(LinesFrom::Memory(_)), ..) => {
            format!("{count}, a line of the list each")
        }
        (_, Some(first), Some(step)) if count > 1 => {
            let last = first.saturating_add(step.saturating_mul(count - 1));
            let step = if step > 1 { format!(" in steps of {step}") } else { String::new() };
            format!("{count}, numbered {first} to {last}{step}")
        }
        _ => count.to_string(),
    }
}

fn program(shown: &DryRunJson, survey: &Survey) -> String {
    let size = survey.program.map(|it| format!("{} bytes", it.bytes)).unwrap_or_default();
    match (&shown.program, shown.program_from) {
        (Some(_), Some("script")) => format!("a script of {size}"),
        (Some(program), Some("upload")) => format!("{program}, {size}, uploaded from this machine"),
        (Some(program), _) if program.starts_with("./") => {
            format!("{program}, in the folder where tasks start")
        }
        (Some(program), _) => format!("{program}, as installed on the workers"),
        (None, _) => "none: the tasks do nothing".to_owned(),
    }
}

fn amount(extent: Extent) -> String {
    let Extent { files, bytes } = extent;
    let files = if files == 1 { "1 file".to_owned() } else { format!("{files} files") };
    format!("{files}, {bytes} bytes")
}
