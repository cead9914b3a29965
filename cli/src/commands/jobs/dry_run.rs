//! `remuda submit --dry-run`: prints the job that would be submitted.

use remuda::view::{Plan, ProgramOrigin};
use terminal::failure::Failure;
use terminal::output::{self, json};

/// The plain options that have a line in words. Each other one that is set is shown as its flag.
const IN_WORDS: [&str; 17] = [
    "access",
    "at-most",
    "cpus",
    "hold",
    "keep-scratch",
    "max-crashes",
    "max-fails",
    "mem",
    "only-changed",
    "output",
    "priority",
    "register",
    "resource",
    "retries",
    "secret",
    "time-limit",
    "writable-inputs",
];

pub(crate) fn print(plan: &Plan, as_json: bool) -> Result<(), Failure> {
    if as_json { json::print(plan) } else { output::print(&text(plan)) }
}

fn text(shown: &Plan) -> String {
    let mut lines: Vec<(&str, String)> = Vec::new();
    if !shown.name.is_empty() {
        lines.push(("name", shown.name.clone()));
    }
    lines.push(("tasks", tasks(shown)));
    lines.push(("program", program(shown)));
    lines.extend(shown.arguments.iter().map(|argument| ("argument", argument.clone())));
    lines.extend(shown.first_commands.iter().map(|command| ("example", command.clone())));
    for input in &shown.inputs {
        let extent = match (input.files, input.bytes) {
            (Some(files), Some(bytes)) => amount(files, bytes),
            _ if node::text::is_url(input.source.as_bytes()) => {
                "to be imported; not checked".to_owned()
            }
            _ => "the cluster has it".to_owned(),
        };
        lines.push(("input", format!("{} = {} ({extent})", input.name, input.source)));
    }
    lines.extend(shown.registers.iter().map(|address| ("register", address.to_string())));
    lines.extend(shown.outputs.iter().map(|pattern| ("output", pattern.clone())));
    lines.extend(shown.environment.iter().map(|(name, value)| ("env", format!("{name}={value}"))));
    let others = shown.options.words();
    let sizes = others.iter().find(|it| it.0 == "mem");
    let or_none = |limit: Option<String>| limit.unwrap_or_else(|| "no limit".to_owned());
    lines.extend([
        ("cpus", if shown.cpus == 0.0 { "all".to_owned() } else { shown.cpus.to_string() }),
        (
            "memory",
            or_none(sizes.map(|it| format!("{} bytes", it.1.replace(',', " bytes, then ")))),
        ),
        ("time", or_none(shown.time_limit.map(|it| format!("{} s per attempt", it.as_secs_f64())))),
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
    let how = |job| if shown.after_each.contains(job) { ", task by task" } else { "" };
    lines.extend(shown.after.iter().map(|job| ("after", format!("{job}{}", how(job)))));
    lines.extend(shown.after_any.iter().map(|job| ("after", format!("{job}, however it ends"))));
    lines.extend(shown.at_most.iter().map(|(name, most)| ("at most", format!("{most} {name}"))));
    lines.extend(shown.image.clone().map(|it| ("image", it)));
    lines.extend(shown.conda.clone().map(|it| ("conda", it)));
    lines.extend(shown.secrets.iter().map(|name| ("secret", name.clone())));
    lines.extend(shown.access.then(|| ("access", "tasks act in your name".to_owned())));
    lines.extend(
        shown.only_changed.then(|| ("outputs", "only what a task makes or changes".to_owned())),
    );
    if shown.held {
        lines.push(("held", "until it is released".to_owned()));
    }
    if shown.keep_scratch {
        lines.push(("scratch", "stays on the worker".to_owned()));
    }
    if shown.writable_inputs {
        lines.push(("inputs", "each task may modify its own copy".to_owned()));
    }
    let others = others.iter().filter(|(flag, _)| !IN_WORDS.contains(&flag.as_str()));
    lines.extend(others.map(|(flag, value)| (flag.as_str(), value.clone())));
    let upload = match shown.upload_files {
        0 => "nothing".to_owned(),
        files => format!("at most {}", amount(files, shown.upload_bytes)),
    };
    lines.push(("upload", upload));
    let lines = lines.iter().map(|(name, value)| format!("{name:8} {value}").trim_end().to_owned());
    lines.collect::<Vec<_>>().join("\n") + "\n"
}

fn tasks(shown: &Plan) -> String {
    let count = shown.tasks;
    match (&shown.lines_file, shown.first_index, shown.step) {
        _ if shown.columns.is_some() => format!("{count}, a row of the table each"),
        (_, Some(_), _) if shown.numbers.is_some() => count.to_string(),
        (Some(path), ..) => format!("{count}, one for each line of {}", path.display()),
        (None, None, _) => format!("{count}, a line of the list each"),
        (_, Some(first), Some(step)) if count > 1 => {
            let last = first.saturating_add(step.saturating_mul(count - 1));
            let step = if step > 1 { format!(" in steps of {step}") } else { String::new() };
            format!("{count}, numbered {first} to {last}{step}")
        }
        _ => count.to_string(),
    }
}

fn program(shown: &Plan) -> String {
    let size = shown.program_bytes.map(|it| format!("{it} bytes")).unwrap_or_default();
    match (&shown.program, shown.program_from) {
        (Some(_), Some(ProgramOrigin::Script)) => format!("a script of {size}"),
        (Some(program), Some(ProgramOrigin::Upload)) => {
            format!("{program}, {size}, uploaded from this machine")
        }
        (Some(program), _) if program.starts_with("./") => {
            format!("{program}, in the folder where tasks start")
        }
        (Some(program), _) if shown.image.is_some() || shown.conda.is_some() => {
            format!("{program}, as installed in the job's software")
        }
        (Some(program), _) => format!("{program}, as installed on the workers"),
        (None, _) => "none: the tasks do nothing".to_owned(),
    }
}

fn amount(files: u64, bytes: u64) -> String {
    let files = if files == 1 { "1 file".to_owned() } else { format!("{files} files") };
    format!("{files}, {bytes} bytes")
}
