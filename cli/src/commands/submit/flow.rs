//! Reads `--file`, a TOML file with one `[[job]]` table per job.
//!
//! Each key is a flag of `remuda submit` without its dashes, and `command` is the part after `--`.

use std::ffi::OsString;
use std::path::Path;

use node::text;
use terminal::failure::Failure;
use toml::{Table, Value};

use super::draft::Planned;
use super::layers::standard_input;
use super::needed::Finder;
use super::{draft, layers};
use crate::flags::Submit;

/// The maximum size of the file.
const FILE_BYTES: u64 = 16 << 20;

/// The flags that apply to the whole command and not to one job.
const NOT_OF_A_JOB: [&str; 5] = ["file", "wait", "dry-run", "json", "cluster"];

/// Reads and checks every job of the file.
pub(super) fn plan(
    path: &Path,
    flags: &Submit,
    finder: &mut Finder<'_>,
) -> Result<Vec<Planned>, Failure> {
    let name = if path == Path::new("-") {
        "standard input".to_owned()
    } else {
        path.display().to_string()
    };
    let tables = jobs(path, &name)?;
    let name_of = |table: &Table| {
        table.get("name").map(|it| scalar(it).unwrap_or_default()).unwrap_or_default()
    };
    finder.names = tables.iter().map(name_of).collect();
    let mut all = Vec::new();
    for (at, table) in tables.iter().enumerate() {
        finder.above = at;
        let label = match finder.names[at].as_str() {
            "" => format!("job {} of {name}", at + 1),
            own => format!("job {} ({own}) of {name}", at + 1),
        };
        let mut plan = || {
            let own = words(table).and_then(layers::parse).map_err(Failure::usage)?;
            let (script, flags) = layers::with_script(layers::over(flags.clone(), own))?;
            draft::plan(flags, script, finder)
        };
        let mut planned = plan().map_err(|failure| failure.within(&label))?;
        planned.notes.iter_mut().for_each(|note| *note = format!("{label}: {note}"));
        all.push(planned);
    }
    Ok(all)
}

fn jobs(path: &Path, name: &str) -> Result<Vec<Table>, Failure> {
    let bytes = match path == Path::new("-") {
        true => standard_input("--file", FILE_BYTES)?,
        false => layers::start_of(path, FILE_BYTES + 1)
            .map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))?,
    };
    if bytes.len() as u64 > FILE_BYTES {
        return Err(Failure::usage(format!("{name} has more than 16 MiB"))
            .hint("use --table for many tasks"));
    }
    let content =
        text::decode(&bytes).map_err(|it| Failure::usage(it.sentence(name)).hint(it.hint(name)))?;
    let mut file: Table = content.parse().map_err(|error: toml::de::Error| {
        let (line, why) =
            text::explain_syntax(&content, error.span().map_or(0, |it| it.start), error.message());
        Failure::usage(format!("line {line} of {name} is not TOML: {why}"))
    })?;
    let jobs = file
        .remove("job")
        .and_then(|it| it.try_into::<Vec<Table>>().ok())
        .filter(|it| !it.is_empty());
    let why = match (jobs, file.keys().next()) {
        (Some(jobs), None) => return Ok(jobs),
        (_, Some(key)) => format!("{name} has the key {key:?} outside a job"),
        (None, None) => format!("{name} has no job"),
    };
    Err(Failure::usage(why).hint("begin each job with a line [[job]]"))
}

/// Converts a table to the equivalent command line.
fn words(table: &Table) -> Result<Vec<OsString>, String> {
    let (mut words, mut command) = (Vec::new(), Vec::new());
    for (key, value) in table {
        let flag = key.replace('_', "-");
        let text = |value| scalar(value).ok_or_else(|| format!("{key} takes a text or a number"));
        match value {
            _ if NOT_OF_A_JOB.contains(&&*flag) => {
                return Err(format!("--{flag} belongs on the command line"));
            }
            Value::Array(values) if key == "command" => {
                command = values.iter().map(text).collect::<Result<_, _>>()?
            }
            _ if key == "command" => {
                return Err(r#"command is a list, such as ["sh", "-c", "echo hello"]"#.into());
            }
            Value::Boolean(is_set) => words.extend(is_set.then(|| format!("--{flag}"))),
            Value::Array(values) => {
                for value in values {
                    words.push(format!("--{flag}={}", text(value)?));
                }
            }
            Value::Table(values) => {
                for (name, value) in values {
                    words.push(format!("--{flag}={name}={}", text(value)?));
                }
            }
            value => words.push(format!("--{flag}={}", text(value)?)),
        }
    }
    Ok(words.into_iter().chain(["--".to_owned()]).chain(command).map(OsString::from).collect())
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(_) | Value::Float(_) => Some(value.to_string()),
        _ => None,
    }
}
