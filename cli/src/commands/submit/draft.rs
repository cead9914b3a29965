//! Turns the flags of one job into a checked draft.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Component, Path, PathBuf};

use client::{
    CheckedDraft, Draft, DraftError, DraftInput, DraftProgram, Extras, InputFrom, LinesFrom, Tasks,
    Work,
};
use proto::description::{
    After, Array, DEFAULT_CPU_MILLI, DEFAULT_UMASK, IN_START_FOLDER, JobDescription, Noop, Options,
    ResultsInput, Retry, STDIN_INPUT, Start, UMASK_VARIABLE, WORKDIR_INPUT,
};
use proto::ids::JobId;
use proto::time::Duration;

use super::array::Numbers;
use super::inputs::Input;
use super::layers::{claim_input, read_all, standard_input};
use super::needed::Cluster;
use super::{inputs, layers, notes};
use crate::commands::source::tidy_path;
use crate::failure::{Context, Failure};
use crate::flags::{Limits, Submit};

/// The maximum size of a list read from standard input or a pipe.
const INPUT_BYTES: u64 = 1 << 30;

const THREADS_VARIABLE: &str = "OMP_NUM_THREADS";

/// A job that is ready to be uploaded.
#[derive(Debug)]
pub(super) struct Planned {
    pub(super) flags: Submit,
    pub(super) draft: CheckedDraft,
    pub(super) notes: Vec<String>,
    /// The variables that were added without an `--env` flag.
    pub(super) implied: Vec<&'static str>,
    /// Keeps the temporary file for `--stdin -` open.
    _stdin: Option<File>,
}

/// Checks one job. `script` is the content of `--script`.
pub(super) fn plan(
    flags: Submit,
    script: Option<Vec<u8>>,
    cluster: &mut Cluster<'_>,
) -> Result<Planned, Failure> {
    let mut notes = Vec::new();
    let mut draft = Draft::new(work(&flags, script, &mut notes)?);
    let mut extras = Extras::default();
    (extras.is_table, extras.keeps_links) = (flags.table.is_some(), flags.keep_links);
    let options = &mut extras.options;
    let implied = set_fields(&flags, &mut draft.settings, options)?;
    set_tasks(&flags, &mut draft, options)?;
    let stdin = set_inputs(&flags, &mut draft, options, cluster)?;
    let draft = draft.check_with(extras).map_err(|error| refused(&error))?;
    // The script was checked under its own name.
    notes.extend(
        draft
            .notes()
            .iter()
            .filter(|it| flags.script.is_none() || !it.contains(" of SCRIPT"))
            .cloned(),
    );
    notes.extend(notes::about_job(&flags, &draft)?);
    Ok(Planned { flags, draft, notes, implied, _stdin: stdin })
}

/// Applies the resources and limits given by flags, and keeps the others.
pub(crate) fn apply_limits(
    limits: &Limits,
    job: &mut JobDescription,
    options: &mut Options,
) -> Result<(), Failure> {
    for (flag, values) in [("--resource", &limits.resources), ("--at-most", &limits.at_most)] {
        if let Some(name) = repeated(values.iter().map(|(name, _)| name.as_str())) {
            return Err(Failure::usage(format!(
                "{} is there twice",
                format!("{flag} {name}").trim_end()
            )));
        }
    }
    job.cpu_milli = limits.cpus.unwrap_or(job.cpu_milli);
    job.memory_bytes = limits.mem.unwrap_or(job.memory_bytes);
    job.resources.extend(limits.resources.iter().cloned());
    job.time_limit = limits.time_limit.or(job.time_limit);
    job.retries = limits.retries.unwrap_or(job.retries);
    options.time_request = limits.time_request.or(options.time_request);
    options.grace = limits.grace.or(options.grace);
    options.at_most.retain(|(name, _)| limits.at_most.iter().all(|(new, _)| new != name));
    options.at_most.extend(limits.at_most.iter().cloned());
    Ok(())
}

fn repeated<'a>(names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = std::collections::BTreeSet::new();
    names.into_iter().find(|name| !seen.insert(*name))
}

/// Applies the flags to the description. Returns the names of the variables that it added
/// implicitly.
fn set_fields(
    flags: &Submit,
    job: &mut JobDescription,
    options: &mut Options,
) -> Result<Vec<&'static str>, Failure> {
    apply_limits(&flags.limits, job, options)?;
    job.name = flags.name.clone().unwrap_or_default();
    job.registers = flags.registers.clone();
    let pattern = |text: &String| String::from_utf8_lossy(&tidy_path(text.as_bytes())).into_owned();
    job.outputs = flags
        .outputs
        .iter()
        .map(|it| if Path::new(it) == Path::new(".") { "*".into() } else { pattern(it) })
        .collect();
    job.max_crashes = flags.max_crashes.unwrap_or(job.max_crashes);
    job.max_fails = flags.max_fails;
    job.priority = flags.priority.unwrap_or(job.priority);
    job.is_held = flags.hold;
    job.owner = client::owner::of_this_process();
    job.replica_count = flags.replicas.unwrap_or(0);
    job.keep_scratch = flags.keep_scratch;
    job.writable_inputs = flags.writable_inputs;

    let variables: Vec<_> =
        flags.environment.iter().map(|it| variable(it)).collect::<Result<_, _>>()?;
    if let Some(name) = repeated(variables.iter().map(|(name, _)| name.as_str())) {
        return Err(Failure::usage(format!("--env {name} is given twice")));
    }
    let mask = client::owner::umask();
    // Workers derive the thread count from any other number of CPUs, but cannot tell 1 from the
    // default.
    let implied = [
        (THREADS_VARIABLE, flags.limits.cpus == Some(DEFAULT_CPU_MILLI), "1".to_owned()),
        (UMASK_VARIABLE, mask != DEFAULT_UMASK, format!("{mask:03o}")),
    ];
    let is_free = |name| flags.noop.is_none() && variables.iter().all(|(given, _)| given != name);
    let implied: Vec<_> =
        implied.into_iter().filter(|(name, is_due, _)| *is_due && is_free(*name)).collect();
    for (name, value) in variables {
        match value.into_string() {
            Ok(value) => job.environment.push((name, value)),
            Err(value) => options.byte_variables.push((name, value.into_vec())),
        }
    }
    job.environment
        .extend(implied.iter().map(|(name, _, value)| ((*name).to_owned(), value.clone())));
    Ok(implied.into_iter().map(|(name, ..)| name).collect())
}

/// Parses `NAME=VALUE`, or `NAME` to take the value from this process's environment.
fn variable(text: &OsStr) -> Result<(String, OsString), Failure> {
    let mut parts = text.as_bytes().splitn(2, |it| *it == b'=');
    let name = str::from_utf8(parts.next().unwrap_or_default());
    let name =
        name.map_err(|_| Failure::usage(format!("--env {text:?}: the name is not UTF-8")))?;
    let value =
        parts.next().map(|it| OsStr::from_bytes(it).to_owned()).or_else(|| std::env::var_os(name));
    let value = value.ok_or_else(|| {
        Failure::usage(format!("--env {name}: the variable is not set here"))
            .hint(format!("export it, or write --env {name}=VALUE"))
    })?;
    Ok((name.to_owned(), value))
}

fn set_tasks(flags: &Submit, draft: &mut Draft, options: &mut Options) -> Result<(), Failure> {
    let numbers = flags.array.as_deref().map(Numbers::parse).transpose()?;
    if let Some(most) = numbers.as_ref().and_then(|it| it.at_most)
        && options.at_most.iter().all(|(name, _)| !name.is_empty())
    {
        options.at_most.push((String::new(), most));
    }
    let list = flags
        .table
        .as_ref()
        .map(|it| ("--table", it))
        .or(flags.each_line.as_ref().map(|it| ("--each-line", it)));
    let mut chosen = None;
    draft.tasks = match (list, &numbers) {
        (Some((flag, path)), _) => {
            chosen = numbers.as_ref().map(|it| it.runs(0)).transpose()?;
            Tasks::EachLine(lines(flag, path)?)
        }
        (None, None) => Tasks::Array { array: Array::default(), count: 1 },
        (None, Some(numbers)) if let Some((array, count)) = numbers.as_array() => {
            Tasks::Array { array, count }
        }
        (None, Some(numbers)) => {
            let runs = numbers.runs(numbers.lowest())?;
            let count = runs.last().map_or(1, |run| run.end);
            chosen = Some(runs);
            Tasks::Array { array: Array { first: numbers.lowest(), step: 1 }, count }
        }
    };
    draft.settings.retry = chosen.map(|tasks| Retry { job: JobId(0), tasks });
    Ok(())
}

fn lines(flag: &str, path: &Path) -> Result<LinesFrom, Failure> {
    if path == Path::new("-") {
        return standard_input(flag, INPUT_BYTES).map(LinesFrom::Memory);
    }
    // Read the pipe of `<(find …)`, which has a writer. A named pipe may have none.
    if path.starts_with("/dev/fd")
        || path.starts_with("/proc/self/fd")
        || path == Path::new("/dev/stdin")
    {
        let file = File::open(path).context(|| format!("open {}", path.display()))?;
        return read_all(file, flag, INPUT_BYTES).map(LinesFrom::Memory);
    }
    Ok(LinesFrom::Local(path.to_owned()))
}

/// Sets the inputs, dependencies and start folder. Returns the temporary file for `--stdin -`, if
/// any.
fn set_inputs(
    flags: &Submit,
    draft: &mut Draft,
    options: &mut Options,
    cluster: &mut Cluster<'_>,
) -> Result<Option<File>, Failure> {
    let mut texts = flags.inputs.clone();
    let mut held = None;
    if let Some(value) = &flags.stdin {
        let mut value = value.clone();
        if value == "-" {
            let file = held.insert(saved_input()?);
            value = format!("/proc/self/fd/{}", file.as_raw_fd()).into();
        } else if Path::new(&value).is_dir() {
            return Err(Failure::usage(format!(
                "--stdin {} is a folder, not a file",
                value.display()
            )));
        }
        texts.push([OsStr::new(STDIN_INPUT), &value].join(OsStr::new("=")));
        options.has_stdin = true;
    }
    let mut any_end = Vec::new();
    for text in &flags.after_any {
        let needed = cluster.find(text)?;
        options.after.push(After { job: needed.job, is_any_end: true });
        any_end.push(needed.original);
    }
    for text in &flags.after {
        let needed = cluster.find(text)?;
        let is_exact = text.parse::<JobId>().is_ok();
        options.after.push(After {
            job: if is_exact { needed.job } else { needed.original },
            is_any_end: false,
        });
    }
    for text in texts {
        match inputs::read_for(&text, &|word| flags.table.is_some() && !word.is_empty())? {
            Input::Files(input) => draft.inputs.push(input),
            Input::Results { name, job, path } => {
                let job = cluster.find(&job)?.original;
                options
                    .after
                    .extend((!any_end.contains(&job)).then_some(After { job, is_any_end: false }));
                options.results.push(ResultsInput { name, job, path });
            }
        }
    }
    options.after.sort();
    options.after.dedup();
    if let Some(folder) = &flags.workdir {
        if !folder.is_dir() {
            return Err(Failure::usage(format!("--workdir {} is not a folder", folder.display())));
        }
        let from = InputFrom::Local(folder.clone());
        draft.inputs.push(DraftInput { name: WORKDIR_INPUT.into(), from, entry: String::new() });
        options.start = Start::Workdir;
    } else if flags.in_place {
        options.start = Start::InPlace(current_folder()?.into_os_string().into_vec());
    }
    Ok(held)
}

/// Returns the current folder as the shell names it, because the target of a link such as `/home`
/// differs between machines.
fn current_folder() -> Result<PathBuf, Failure> {
    let real = std::env::current_dir().context(|| "find the current folder".into())?;
    let named = std::env::var_os("PWD").map(PathBuf::from);
    Ok(named
        .filter(|it| it.is_absolute() && it.canonicalize().is_ok_and(|it| it == real))
        .unwrap_or(real))
}

fn work(flags: &Submit, script: Option<Vec<u8>>, notes: &mut Vec<String>) -> Result<Work, Failure> {
    if let Some(seed) = flags.noop {
        return Ok(Work::Noop(Noop {
            seed,
            shortest: Duration::from_micros(flags.noop_shortest),
            longest: Duration::from_micros(flags.noop_longest.max(flags.noop_shortest)),
            failed_per_million: flags.noop_failed,
            output_bytes: flags.noop_printed,
        }));
    }
    let bytes = |it: &OsString| it.as_bytes().to_vec();
    if let (Some(path), Some(script)) = (&flags.script, script) {
        if flags.upload {
            return Err(Failure::usage("--upload goes with a program, not with --script")
                .hint("a script is always uploaded: leave --upload out"));
        }
        let name =
            if path == Path::new("-") { "SCRIPT".into() } else { path.display().to_string() };
        notes.extend(client::check_script(&script, &name).map_err(|error| refused(&error))?);
        return Ok(Work::Command {
            program: DraftProgram::Script(script),
            arguments: flags.command.iter().map(bytes).collect(),
        });
    }
    let Some((program, arguments)) = flags.command.split_first() else {
        return Err(Failure::usage("the job has no program")
            .hint("name a program and its arguments: remuda submit [FLAGS] -- PROGRAM [ARGS]"));
    };
    let is_outside = Path::new(program).components().any(|it| it == Component::ParentDir);
    let is_in_start_folder =
        !flags.upload && (flags.in_place || (flags.workdir.is_some() && !is_outside));
    let program = match layers::local_program(flags) {
        Some(path) if is_in_start_folder => {
            // A job that this one waits for may still create the program in a shared folder.
            if path.exists()
                || !flags.in_place
                || (flags.after.is_empty() && flags.after_any.is_empty())
            {
                notes.extend(client::check_program(&path).map_err(|error| refused(&error))?);
            }
            DraftProgram::Installed([IN_START_FOLDER, &tidy_path(program.as_bytes())].concat())
        }
        Some(path) => DraftProgram::Local(path),
        None if flags.upload => DraftProgram::Local(look_up(program)?),
        None => DraftProgram::Installed(bytes(program)),
    };
    Ok(Work::Command { program, arguments: arguments.iter().map(bytes).collect() })
}

/// Searches `PATH` for a local program, as a shell would.
fn look_up(program: &OsStr) -> Result<PathBuf, Failure> {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    let mut found = std::env::split_paths(&paths).map(|folder| folder.join(program));
    found.find(|path| path.is_file()).ok_or_else(|| {
        Failure::usage(format!("there is no program {program:?} on this machine's PATH"))
            .hint("without --upload, each worker searches its own PATH")
    })
}

/// Copies standard input into an anonymous temporary file.
fn saved_input() -> Result<File, Failure> {
    let failed = || "save standard input in a temporary file".to_owned();
    let mut file = tempfile::tempfile().context(failed)?;
    std::io::copy(&mut claim_input("--stdin")?, &mut file).context(failed)?;
    Ok(file)
}

/// Converts a draft error to a failure with a hint.
fn refused(error: &DraftError) -> Failure {
    let failure = Failure::usage(node::log::chain(error));
    match error {
        DraftError::Unreadable { what: "program", .. } => {
            failure.hint("for a program on the workers, give an absolute path or a bare name")
        }
        DraftError::Unreadable { what: "input", .. } => failure
            .hint("for data on the cluster, write name:N or file:UUID; list it with: remuda ls"),
        DraftError::OtherKind { what: "file of lines", found: "not an ordinary file", .. } => {
            failure.hint("pipe the lines into it: COMMAND | remuda submit --each-line - ...")
        }
        DraftError::NotExecutable(path) => {
            failure.hint(format!("chmod +x {}", node::text::quoted(&path.to_string_lossy())))
        }
        DraftError::NotAProgram(_) => {
            failure.hint("begin a script with its interpreter, such as #!/bin/sh")
        }
        DraftError::NoInterpreter => failure.hint("begin it with a line such as #!/bin/sh"),
        DraftError::TooManyLines => failure.hint("split it into several jobs"),
        DraftError::NoLineForInput { .. } => failure.hint("add --each-line FILE, or use {index}"),
        DraftError::Invalid(invalid) if let Some(hint) = invalid.hint() => failure.hint(hint),
        _ => failure,
    }
}
