//! Turns the flags of one job into a checked command.

use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use proto::description::{ALL_CPUS, Noop, STDIN_INPUT};
use proto::ids::JobId;
use proto::time::Duration;
use remuda::remote::{ImageSource, Import};
use remuda::{CheckedCommand, Command, Input, Limits, Source};
use terminal::failure::{Context, Failure};

use super::array::Numbers;
use super::inputs::Origin;
use super::layers::{claim_input, read_all, standard_input};
use super::needed::Finder;
use super::{inputs, notes};
use crate::commands::files::is_source;
use crate::flags::{self, Submit};

/// The maximum size of a list read from standard input or a pipe.
const INPUT_BYTES: u64 = 1 << 30;

/// A job that is ready to be uploaded.
#[derive(Debug)]
pub(super) struct Planned {
    pub(super) flags: Submit,
    pub(super) command: CheckedCommand,
    pub(super) notes: Vec<String>,
    /// Keeps the temporary file for `--stdin -` open.
    pub(super) _stdin: Option<File>,
}

/// Checks one job. `script` is the content of `--script`.
pub(super) fn plan(
    flags: Submit,
    script: Option<Vec<u8>>,
    finder: &mut Finder<'_>,
) -> Result<Planned, Failure> {
    let mut notes = Vec::new();
    let mut command = program(&flags, script, &mut notes)?;
    set_fields(&flags, &mut command)?;
    set_tasks(&flags, &mut command)?;
    let stdin = set_inputs(&flags, &mut command, finder)?;
    set_software(&flags, &mut command, finder)?;
    let mut command = command.check()?;
    // The script was checked under its own name.
    let is_new = |note: &&String| flags.script.is_none() || !note.contains(" of SCRIPT");
    notes.extend(command.notes().iter().filter(is_new).cloned());
    notes.extend(notes::about_job(&flags, command.draft())?);
    Ok(Planned { flags, command, notes, _stdin: stdin })
}

/// Returns the resources and limits that the flags give.
pub(crate) fn limits(flags: &flags::Limits) -> Result<Limits, Failure> {
    for (flag, values) in [("--resource", &flags.resources), ("--at-most", &flags.at_most)] {
        if let Some(name) = repeated(values.iter().map(|(name, _)| name.as_str())) {
            return Err(Failure::usage(format!(
                "{} is there twice",
                format!("{flag} {name}").trim_end()
            )));
        }
    }
    let mut limits = Limits::new();
    flags.cpus.map(|milli| match milli {
        ALL_CPUS => limits.all_cpus(),
        milli => limits.cpus(f64::from(milli) / 1_000.0),
    });
    flags.mem.map(|bytes| limits.memory(bytes));
    flags.time_limit.map(|time| limits.time_limit(time.to_std()));
    flags.time_request.map(|time| limits.time_request(time.to_std()));
    flags.grace.map(|time| limits.grace(time.to_std()));
    flags.retries.map(|count| limits.retries(count));
    flags.duplicate_after.map(|factor| limits.duplicate_after(factor));
    flags.resources.iter().for_each(|(name, amount)| _ = limits.resource(name, *amount));
    flags.at_most.iter().for_each(|(name, count)| _ = limits.at_most_named(name, *count));
    Ok(limits)
}

fn repeated<'a>(names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = std::collections::BTreeSet::new();
    names.into_iter().find(|name| !seen.insert(*name))
}

fn program(
    flags: &Submit,
    script: Option<Vec<u8>>,
    notes: &mut Vec<String>,
) -> Result<Command, Failure> {
    if let Some(seed) = flags.noop {
        return Ok(Command::noop(Noop {
            seed,
            shortest: Duration::from_micros(flags.noop_shortest),
            longest: Duration::from_micros(flags.noop_longest.max(flags.noop_shortest)),
            failed_per_million: flags.noop_failed,
            output_bytes: flags.noop_printed,
        }));
    }
    let (mut command, arguments) =
        match (flags.script.as_ref().zip(script), flags.command.split_first()) {
            (Some(_), _) if flags.upload => {
                return Err(Failure::usage("--upload goes with a program, not with --script")
                    .hint("a script is always uploaded: leave --upload out"));
            }
            (Some((path, script)), _) => {
                let name = if path == Path::new("-") {
                    "SCRIPT".into()
                } else {
                    path.display().to_string()
                };
                notes.extend(client::check_script(&script, &name).map_err(remuda::Error::from)?);
                (Command::script(script), &flags.command[..])
            }
            (None, Some((program, arguments))) => (Command::new(program), arguments),
            (None, None) => {
                return Err(Failure::usage("the job has no program").hint(
                    "name a program and its arguments: remuda submit [FLAGS] -- PROGRAM [ARGS]",
                ));
            }
        };
    command.args(arguments).upload_program(flags.upload);
    Ok(command)
}

fn set_fields(flags: &Submit, command: &mut Command) -> Result<(), Failure> {
    command.limits(&limits(&flags.limits)?).hold(flags.hold).replicas(flags.replicas.unwrap_or(0));
    command.keep_links(flags.keep_links).keep_scratch(flags.keep_scratch);
    command.writable_inputs(flags.writable_inputs).access(flags.access);
    flags.secrets.iter().for_each(|name| _ = command.secret(name));
    flags.name.as_ref().map(|name| command.name(name));
    flags.job.map(|job| command.id(job.to_uuid()));
    flags.reuse.then(|| command.reuse());
    flags.max_crashes.map(|count| command.max_crashes(count));
    flags.max_fails.map(|count| command.max_fails(count));
    flags.priority.map(|priority| command.priority(priority));
    flags.in_place.then(|| command.in_place());
    flags.workdir.as_ref().map(|folder| command.workdir(folder));
    flags.registers.iter().for_each(|address| _ = command.near_register(*address));
    flags.outputs.iter().for_each(|pattern| _ = command.output(pattern));
    command.only_changed(flags.only_changed);
    flags
        .script
        .as_ref()
        .filter(|it| *it != Path::new("-"))
        .map(|it| command.script_name(it.to_string_lossy()));
    variables(&flags.environment)?
        .into_iter()
        .for_each(|(name, value)| _ = command.env(name, value));
    Ok(())
}

/// Parses the values of `--env`.
pub(crate) fn variables(texts: &[OsString]) -> Result<Vec<(String, OsString)>, Failure> {
    let variables: Vec<_> = texts.iter().map(|it| variable(it)).collect::<Result<_, _>>()?;
    if let Some(name) = repeated(variables.iter().map(|(name, _)| name.as_str())) {
        return Err(Failure::usage(format!("--env {name} is given twice")));
    }
    Ok(variables)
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

fn set_tasks(flags: &Submit, command: &mut Command) -> Result<(), Failure> {
    let numbers = flags.array.as_deref().map(Numbers::parse).transpose()?;
    if let Some(most) = numbers.as_ref().and_then(|it| it.at_most)
        && flags.limits.at_most.iter().all(|(name, _)| !name.is_empty())
    {
        command.limits(Limits::new().at_most(most));
    }
    match (&flags.table, &flags.each_line) {
        (Some(path), _) => match piped("--table", path)? {
            Some(text) => command.table_in(text),
            None => command.table(path),
        },
        (None, Some(path)) => match piped("--each-line", path)? {
            Some(text) => command.each_line_in(text),
            None => command.each_line(path),
        },
        (None, None) => command,
    };
    let Some(numbers) = numbers else { return Ok(()) };
    let first = numbers.lowest();
    if flags.table.is_some() || flags.each_line.is_some() {
        command.only(numbers.runs(0)?);
    } else if let Some((array, count)) = numbers.as_array() {
        command.array(first..=first + (count - 1) * array.step).step(array.step);
    } else {
        let runs = numbers.runs(first)?;
        command.array(first..=first + runs.last().map_or(0, |run| run.end - 1)).only(runs);
    }
    Ok(())
}

/// Reads a list that comes from standard input or a pipe. Returns `None` for a file.
fn piped(flag: &str, path: &Path) -> Result<Option<Vec<u8>>, Failure> {
    if path == Path::new("-") {
        return standard_input(flag, INPUT_BYTES).map(Some);
    }
    // Read the pipe of `<(find …)`, which has a writer. A named pipe may have none.
    if ["/dev/fd", "/proc/self/fd", "/dev/stdin"].iter().any(|it| path.starts_with(it)) {
        let file = File::open(path).context(|| format!("open {}", path.display()))?;
        return read_all(file, flag, INPUT_BYTES).map(Some);
    }
    Ok(None)
}

/// Sets the inputs and dependencies. Returns the temporary file for `--stdin -`, if any.
fn set_inputs(
    flags: &Submit,
    command: &mut Command,
    finder: &mut Finder<'_>,
) -> Result<Option<File>, Failure> {
    for text in &flags.after_any {
        let needed = finder.find(text)?;
        command.after_any(needed.job).read_partly(needed.original);
        // Masters before 0.4.0 do not wait for retries by themselves.
        needed.newest_retry.map(|retry| command.after_any(retry));
    }
    for text in &flags.after {
        let needed = finder.find(text)?;
        command.after(if text.parse::<JobId>().is_ok() { needed.job } else { needed.original });
    }
    let mut read = |text: &OsStr| -> Result<(String, Input), Failure> {
        let (name, origin) = inputs::read(text, flags.table.is_some())?;
        Ok(match origin {
            Origin::Known(input) => (name, input),
            Origin::Remote(location, entry) => {
                (name, finder.import_later(Import::Data(location), flags).join(entry).into())
            }
            Origin::Job { job, path } => {
                (name, Source::job(finder.find(&job)?.original).join(path).into())
            }
        })
    };
    for text in &flags.inputs {
        let (name, input) = read(text)?;
        command.input(name, input);
    }
    let Some(value) = &flags.stdin else { return Ok(None) };
    let held = (value == "-").then(saved_input).transpose()?;
    let value = held
        .as_ref()
        .map_or(value.clone(), |it| format!("/proc/self/fd/{}", it.as_raw_fd()).into());
    command.stdin(read(&[OsStr::new(STDIN_INPUT), &value].join(OsStr::new("=")))?.1);
    Ok(held)
}

fn set_software(
    flags: &Submit,
    command: &mut Command,
    finder: &mut Finder<'_>,
) -> Result<(), Failure> {
    if let Some(image) = &flags.image {
        command.image(match is_source(image.as_os_str()) {
            true => Source::parse(image)?,
            false => finder.import_later(Import::Image(ImageSource::parse(image)?), flags),
        });
    }
    if let Some(file) = &flags.conda {
        command.conda(match is_source(file.as_os_str()) {
            true => Source::parse(file)?,
            false if file.is_file() => {
                let sees_cuda = std::env::var_os("CONDA_OVERRIDE_CUDA").is_some()
                    || std::path::Path::new("/proc/driver/nvidia").exists();
                if !sees_cuda && flags.limits.resources.iter().any(|it| it.0 == "gpu") {
                    terminal::output::note(
                        "this machine has no NVIDIA driver, so conda may choose builds without \
                         CUDA; set CONDA_OVERRIDE_CUDA to the workers' version, such as 12.6",
                    );
                }
                finder.import_later(Import::Conda(file.clone()), flags)
            }
            false => {
                return Err(Failure::usage(format!("--conda {} is not a file", file.display()))
                    .hint("describe the environment: conda env export >environment.yml"));
            }
        });
    }
    Ok(())
}

/// Copies standard input into an anonymous temporary file.
fn saved_input() -> Result<File, Failure> {
    let failed = || "save standard input in a temporary file".to_owned();
    let mut file = tempfile::tempfile().context(failed)?;
    std::io::copy(&mut claim_input("--stdin")?, &mut file).context(failed)?;
    Ok(file)
}
