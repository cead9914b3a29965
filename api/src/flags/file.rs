//! Reads a job file: a TOML file with one `[[job]]` table per job.
//!
//! Each key is a flag of `remuda submit` without its dashes, and `command` is the part after `--`.

use std::ffi::OsString;
use std::path::Path;

use clap::Args;
use client::Code;
use node::text;
use serde::Deserialize;
use toml::de::{DeTable, DeValue};
use toml::{Spanned, Table, Value};

use super::reading::{standard_input, start_of};
use super::submit::{FlowArgs, Submit};
use crate::command::{Command, Identity};
use crate::error::{Error, Result};
use crate::options::Limits;

/// The maximum size of the file.
const FILE_BYTES: u64 = 16 << 20;

/// The flags that apply to the whole command and not to one job.
const NOT_OF_A_JOB: [&str; 5] = ["file", "wait", "dry-run", "json", "cluster"];

impl Submit {
    /// Returns the path of `--file` if that is a flow, with the limits for all its steps.
    pub fn flow_file(&self) -> Result<Option<(&Path, Limits)>> {
        // Reading a pipe would use it up.
        let is_flow = |path: &&Path| {
            path.is_file()
                && read_text(path, "")
                    .and_then(|text| parse_file(&text, ""))
                    .is_ok_and(|file| file.contains_key("flow"))
        };
        let FlowArgs { set, vars, fresh, until, graph, accept: _ } = &self.flow;
        let wants_flow = set.len() + vars.len() + fresh.len() + until.len() > 0 || *graph;
        let Some(path) = self.file.as_deref().filter(|path| wants_flow || is_flow(path)) else {
            return Ok(None);
        };
        let paths = [&self.each_line, &self.table, &self.image, &self.conda, &self.workdir];
        let counts = [
            self.each_file.len(),
            self.param.len(),
            self.environment.len(),
            self.inputs.len(),
            self.include.len(),
            self.after.len(),
            self.after_any.len(),
            self.after_each.len(),
        ];
        let switches = [
            self.array.is_some(),
            self.stdin.is_some(),
            self.in_place,
            self.upload,
            self.keep_links,
        ];
        let changes_results = self.settings.words().iter().any(|(flag, _)| {
            ["output", "only-changed", "access", "input-paths"].contains(&flag.as_str())
        });
        if changes_results
            || switches.contains(&true)
            || paths.iter().any(|path| path.is_some())
            || counts.iter().any(|count| *count > 0)
        {
            return Err(Error::invalid("the rows, files and software of a flow stand in its file")
                .with_hint("write {var:NAME} in the step, and choose with --set NAME=VALUE"));
        }
        Ok(Some((path, Limits { settings: self.settings.clone() })))
    }
}

impl Command {
    /// Reads the jobs of a file, as `remuda submit --file` does. See
    /// [`Cluster::submit_all`](crate::Cluster::submit_all).
    pub fn from_file(path: impl AsRef<Path>) -> Result<Vec<Command>> {
        Command::default().over_file(path.as_ref(), None)
    }

    /// Returns the jobs of a file. What this command and the flags have counts before the file.
    #[doc(hidden)]
    pub fn over_file(&self, path: &Path, flags: Option<&Submit>) -> Result<Vec<Command>> {
        let name = match path == Path::new("-") {
            true => "standard input".to_owned(),
            false => path.display().to_string(),
        };
        let command = |(number, table): (u64, &Table)| {
            let mut command = self.clone();
            command.origin = match table.get("name").and_then(scalar).unwrap_or_default() {
                own if own.is_empty() => format!("job {number} of {name}"),
                own => format!("job {number} ({own}) of {name}"),
            };
            let own = words(table).and_then(Submit::parse).map_err(Error::invalid);
            let filled =
                own.and_then(|own| command.fill(flags.cloned().into_iter().chain([own]).collect()));
            filled.map_err(|error| error.verbatim().within(&command.origin))?;
            command.apply_own_reuse(table);
            let flags = Submit::augment_args(clap::Command::new("submit"));
            let is_flag = |key: &str| {
                flags.get_arguments().any(|flag| flag.get_long() == Some(&key.replace('_', "-")))
            };
            for (key, _) in
                table.iter().filter(|(key, value)| value.as_bool() == Some(false) && !is_flag(key))
            {
                command.notes.push(
                    Code::IgnoredOption,
                    [format!(
                        "{key} = false means nothing, unless the file begins with flow = \"NAME\""
                    )],
                );
            }
            Ok(command)
        };
        (1..).zip(&jobs(path, &name)?).map(command).collect()
    }

    /// A step knows better than the command line when it must run, so the stricter of the two counts.
    fn apply_own_reuse(&mut self, step: &Table) {
        let own = step.get("reuse");
        let reuses = matches!(self.identity, Identity::OfContent | Identity::OfTasks(_));
        if reuses && own == Some(&Value::Boolean(false)) {
            self.identity = Identity::Random;
            self.accepts = false;
        } else if matches!(self.identity, Identity::OfTasks(_))
            && let Some(unit @ ("job" | "tasks")) = own.and_then(Value::as_str)
        {
            self.reuse_by(unit);
        }
    }
}

pub(crate) fn read_text(path: &Path, name: &str) -> Result<String> {
    let bytes = match path == Path::new("-") {
        true => standard_input("--file", FILE_BYTES)?,
        false => start_of(path, FILE_BYTES + 1)
            .map_err(|error| Error::invalid(format!("cannot read {name}: {error}")))?,
    };
    if bytes.len() as u64 > FILE_BYTES {
        return Err(Error::invalid(format!("{name} has more than 16 MiB"))
            .with_hint("use --table for many tasks"));
    }
    text::decode(&bytes).map_err(|it| Error::invalid(it.sentence(name)).with_hint(it.hint(name)))
}

pub(crate) fn parse_file(content: &str, name: &str) -> Result<Table> {
    explained(parse(content, false), content, name)
}

/// Parses a file that has only variables.
pub(crate) fn parse_variables(content: &str, name: &str) -> Result<Table> {
    explained(parse(content, true), content, name)
}

fn explained(parsed: Result<Table, toml::de::Error>, content: &str, name: &str) -> Result<Table> {
    parsed.map_err(|error| {
        let (line, why) =
            text::explain_syntax(content, error.span().map_or(0, |it| it.start), error.message());
        Error::invalid(format!("line {line} of {name} is not TOML: {why}"))
    })
}

fn jobs(path: &Path, name: &str) -> Result<Vec<Table>> {
    let mut file = parse_file(&read_text(path, name)?, name)?;
    if file.contains_key("flow") {
        return Err(Error::invalid(format!("{name} is a flow"))
            .with_hint("give `remuda submit --file` its path, or call submit_flow"));
    }
    let jobs = file
        .remove("job")
        .and_then(|it| it.try_into::<Vec<Table>>().ok())
        .filter(|it| !it.is_empty());
    let why = match (jobs, file.keys().next()) {
        (Some(jobs), None) => return Ok(jobs),
        (_, Some(key)) => format!("{name} has the key {key:?} outside a job"),
        (None, None) => format!("{name} has no job"),
    };
    Err(Error::invalid(why).with_hint("begin each job with a line [[job]]"))
}

/// Parses TOML. A number such as `3.10` in a command or a variable stays as it is written.
fn parse(content: &str, has_only_variables: bool) -> Result<Table, toml::de::Error> {
    fn keep_digits<'a>(value: &mut Spanned<DeValue<'a>>, content: &'a str, is_text: bool) {
        let written = &content[value.span()];
        match value.get_mut() {
            number @ DeValue::Float(_) if is_text => *number = DeValue::String(written.into()),
            DeValue::Array(all) => all.iter_mut().for_each(|it| keep_digits(it, content, is_text)),
            DeValue::Table(all) => all.iter_mut().for_each(|(key, it)| {
                keep_digits(
                    it,
                    content,
                    is_text
                        || [
                            "command",
                            "env",
                            "name",
                            "param",
                            "when",
                            "unless",
                            "vars",
                            "where",
                            "where-not",
                            "where_not",
                        ]
                        .contains(&&**key.get_ref()),
                )
            }),
            _ => {}
        }
    }
    let mut file = DeTable::parse(content)?;
    file.get_mut().iter_mut().for_each(|(key, it)| {
        keep_digits(it, content, has_only_variables || key.get_ref() == "vars")
    });
    Table::deserialize(toml::de::Deserializer::from(file))
}

/// Converts a table to the equivalent command line.
pub(crate) fn words(table: &Table) -> Result<Vec<OsString>, String> {
    let mut words = Vec::new();
    let mut command = Vec::new();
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
                    let value = match value {
                        Value::Array(all) if key == "param" => {
                            let escaped = all.iter().map(|it| Ok(text(it)?.replace(',', "\\,")));
                            escaped.collect::<Result<Vec<_>, String>>()?.join(",")
                        }
                        one => text(one)?,
                    };
                    words.push(format!("--{flag}={name}={value}"));
                }
            }
            value => words.push(format!("--{flag}={}", text(value)?)),
        }
    }
    Ok(words.into_iter().chain(["--".to_owned()]).chain(command).map(OsString::from).collect())
}

pub(crate) fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Integer(_) | Value::Float(_) => Some(value.to_string()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_in_a_command_or_a_variable_keep_their_digits() {
        let file =
            parse("[[job]]\ncpus = 0.50\nenv = { V = 3.10 }\ncommand = ['echo', 1.10]", false)
                .unwrap();
        let found = words(file["job"][0].as_table().unwrap()).unwrap();
        assert_eq!(found, ["--cpus=0.5", "--env=V=3.10", "--", "echo", "1.10"]);
    }
}
