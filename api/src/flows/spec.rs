//! One step as its file has it, before any other step or any row is known.

use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use proto::sentence::Sentence;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use super::keys;
use super::variables::{Variables, joined, text_of};
use crate::command::{Command, Role, Start};
use crate::error::{Error, Result};
use crate::flags::Submit;
use crate::flags::file::words;
use crate::front_end::FrontEnd;
use crate::rows::with_path_of_file;

/// The names of a flow and a step must fit into that of a job.
const NAME_BYTES: usize = 50;

const SHELL: [&str; 5] = ["bash", "-eu", "-o", "pipefail", "-c"];

/// A table of a file.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Keys {
    /// A planner on a worker lacks it.
    #[serde(skip)]
    pub(super) table: Table,
    /// The line and the file of each key. The empty key has those of the table.
    places: BTreeMap<String, String>,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct StepSpec {
    pub(super) name: String,
    pub(super) keys: Keys,
    /// Those of its own file.
    pub(super) variables: Arc<Variables>,
    /// What to put before the name of another step to find it, the innermost import first.
    pub(super) prefixes: Vec<String>,
    /// The program and its arguments.
    pub(super) words: Vec<String>,
    /// Its job, without tasks and inputs.
    #[serde(skip)]
    pub(super) template: Command,
    /// The input that takes the place of each output, if the step is off.
    pub(super) otherwise: Vec<(String, String)>,
    pub(super) outputs: Vec<String>,
    pub(super) optional_outputs: Vec<String>,
    pub(super) skip_codes: Vec<i32>,
    pub(super) skips_failures: bool,
    pub(super) is_on: bool,
    pub(super) is_temporary: bool,
    pub(super) reuses: bool,
    pub(super) links_inputs: bool,
    pub(super) keeps_times: bool,
}

pub(super) fn check_name(name: &str) -> Result<()> {
    let is_plain = name.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter));
    if is_plain && (1..=NAME_BYTES).contains(&name.len()) {
        return Ok(());
    }
    Err(Error::invalid(format!(
        "{name:?} is no name: use up to {NAME_BYTES} letters, digits, - and _"
    )))
}

pub(super) fn tidy(path: &str) -> String {
    String::from_utf8_lossy(&node::text::tidy_path(path.as_bytes())).into_owned()
}

impl Keys {
    pub(super) fn new(table: Table, file: &str, lines: &BTreeMap<String, usize>) -> Keys {
        let first = (String::new(), *lines.values().min().unwrap_or(&1));
        let lines = lines.clone().into_iter().chain([first]);
        Keys {
            table,
            places: lines.map(|(key, line)| (key, format!("line {line} of {file}"))).collect(),
        }
    }

    /// Adds the keys that it lacks, and the variables of `env` that it lacks.
    pub(super) fn inherit(&mut self, lower: &Keys) -> Result<()> {
        if self.has("env") && lower.has("env") {
            let name_of = |text: &String| text.split('=').next().map(str::to_owned);
            let own = self.list("env")?;
            let mut all = lower.list("env")?;
            all.retain(|text| own.iter().all(|other| name_of(other) != name_of(text)));
            all.extend(own);
            self.table.insert("env".to_owned(), all.into());
        }
        for (key, value) in &lower.table {
            if !self.has(key) {
                self.table.insert(key.clone(), value.clone());
                self.places.extend(lower.places.get(key).map(|place| (key.clone(), place.clone())));
            }
        }
        Ok(())
    }

    /// Adds the line of a key to an error, or else the table's first.
    pub(super) fn locate(&self, key: &str, error: Error) -> Error {
        error
            .verbatim()
            .within(self.places.get(key).or(self.places.get("")).map_or("", String::as_str))
    }

    pub(super) fn wrong(&self, key: &str, text: impl Into<Sentence>) -> Error {
        self.locate(key, Error::invalid(text))
    }

    pub(super) fn has(&self, key: &str) -> bool {
        self.table.contains_key(key)
    }

    fn text_of(&self, key: &str, value: &Value) -> Result<String> {
        text_of(value)
            .ok_or_else(|| self.wrong(key, format!("{key} takes texts or numbers, not {value}")))
    }

    pub(super) fn text(&self, key: &str) -> Result<Option<String>> {
        self.table.get(key).map(|value| self.text_of(key, value)).transpose()
    }

    /// One text counts as a list, and a table gives `NAME=VALUE`.
    pub(super) fn list(&self, key: &str) -> Result<Vec<String>> {
        match self.table.get(key) {
            Some(Value::Array(all)) => all.iter().map(|value| self.text_of(key, value)).collect(),
            Some(Value::Table(_)) => {
                Ok(self.pairs(key)?.iter().map(|(name, value)| format!("{name}={value}")).collect())
            }
            _ => Ok(Vec::from_iter(self.text(key)?)),
        }
    }

    /// Returns the table at a key, which is empty if that is absent.
    pub(super) fn inner(&self, key: &str) -> Result<Table> {
        match self.table.get(key) {
            None => Ok(Table::new()),
            Some(Value::Table(table)) => Ok(table.clone()),
            Some(_) => Err(self.wrong(key, format!("{key} is a table, such as {{ a = \"b\" }}"))),
        }
    }

    /// Returns each name in a table with its one or several values.
    pub(super) fn choices(&self, key: &str) -> Result<Vec<(String, Vec<String>)>> {
        let choice = |(name, value): (String, Value)| {
            let members = value.as_array().map_or(std::slice::from_ref(&value), Vec::as_slice);
            Ok((
                name,
                members.iter().map(|member| self.text_of(key, member)).collect::<Result<_>>()?,
            ))
        };
        self.inner(key)?.into_iter().map(choice).collect()
    }

    /// A list in the table becomes one text, as `--param` reads it.
    pub(super) fn pairs(&self, key: &str) -> Result<Vec<(String, String)>> {
        let table = self.inner(key)?;
        let pair = |(name, members): (String, Vec<String>)| {
            let text = if table[&name].is_array() { joined(&members) } else { members.concat() };
            (name, text)
        };
        Ok(self.choices(key)?.into_iter().map(pair).collect())
    }

    pub(super) fn count(&self, key: &str) -> Result<Option<u32>> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        let count = text.parse().ok().filter(|count| *count > 0);
        count
            .map(Some)
            .ok_or_else(|| self.wrong(key, format!("{key} is a number from 1, not {text:?}")))
    }

    fn flag(&self, key: &str) -> Result<Option<bool>> {
        let Some(text) = self.text(key)? else { return Ok(None) };
        text.to_lowercase()
            .parse()
            .map(Some)
            .map_err(|_| self.wrong(key, format!("{key} is true or false, not {text:?}")))
    }

    fn condition(&self, key: &str, variables: &Variables) -> Result<Option<bool>> {
        if !self.table.get(key).is_some_and(Value::is_table) {
            return self.flag(key);
        }
        let mut holds = true;
        for (name, wanted) in self.choices(key)? {
            let variable = variables
                .named(&name)
                .ok_or_else(|| self.wrong(key, format!("{name:?} is not among the [vars]")))?;
            holds &= variable.members().iter().any(|member| wanted.contains(member));
        }
        Ok(Some(holds))
    }

    /// Returns what `when` and `unless` say.
    pub(super) fn is_on(&self, variables: &Variables) -> Result<bool> {
        Ok(self.condition("when", variables)?.unwrap_or(true)
            & !self.condition("unless", variables)?.unwrap_or(false))
    }
}

impl StepSpec {
    pub(super) fn read(name: String, keys: Keys, is_on: bool, folder: &Path) -> Result<StepSpec> {
        let mut skips = keys.list("skip-on")?;
        let skips_failures = skips.extract_if(.., |text| text == "failure").count() > 0;
        let skip_codes: Option<_> = skips
            .iter()
            .map(|text| text.parse().ok().filter(|code| (1..=255).contains(code)))
            .collect();
        let patterns =
            |key| keys.list(key).map(|all| Vec::from_iter(all.iter().map(|path| tidy(path))));
        let mut step = StepSpec {
            name,
            words: words_of(&keys)?,
            template: Command::default(),
            otherwise: keys.pairs("otherwise")?,
            outputs: patterns("output")?,
            optional_outputs: patterns("optional-output")?,
            skip_codes: skip_codes.ok_or_else(|| {
                keys.wrong("skip-on", "skip-on takes exit codes from 1 to 255, and \"failure\"")
            })?,
            skips_failures,
            is_on,
            variables: Arc::default(),
            prefixes: Vec::new(),
            is_temporary: keys.flag("temporary")?.unwrap_or(false),
            reuses: keys.flag("reuse")?.unwrap_or(true),
            links_inputs: keys.flag("link-inputs")?.unwrap_or(false),
            keeps_times: keys.flag("keep-times")?.unwrap_or(false),
            keys,
        };
        // The streams are always kept.
        step.outputs.retain(|pattern| pattern != "stdout" && pattern != "stderr");
        if step.is_on {
            step.template = step.make_template(folder)?;
        }
        Ok(step)
    }

    /// Finds a step that it names: first in its own file, and then in those that import that.
    pub(super) fn find(&self, name: &str, above: &[impl Borrow<StepSpec>]) -> Option<usize> {
        let with_prefix = |prefix: &String| {
            above.iter().position(|other| other.borrow().name.strip_prefix(prefix) == Some(name))
        };
        self.prefixes.iter().find_map(with_prefix)
    }

    /// Returns the key that has its command.
    pub(super) fn command_key(&self) -> &'static str {
        ["shell", "command"].into_iter().find(|key| self.keys.has(key)).unwrap_or("script")
    }

    /// Returns its command as the file has it.
    pub(super) fn written_command(&self) -> String {
        let shell = self.keys.table.get("shell").and_then(Value::as_str).map(str::to_owned);
        shell.unwrap_or_else(|| {
            Vec::from_iter(self.words.iter().map(|word| node::text::quoted(word))).join(" ")
        })
    }

    /// Returns the texts in braces in its arguments.
    pub(super) fn slots(&self, is_known: &dyn Fn(&str) -> bool) -> Vec<template::Slot> {
        template::command::slots(&self.byte_words(), is_known)
    }

    pub(super) fn byte_words(&self) -> Vec<Vec<u8>> {
        self.words.iter().map(|word| word.clone().into_bytes()).collect()
    }

    pub(super) fn all_outputs(&self) -> impl Iterator<Item = &String> {
        self.outputs.iter().chain(&self.optional_outputs)
    }

    fn make_template(&self, folder: &Path) -> Result<Command> {
        let in_project = |path: &str| folder.join(path).display().to_string();
        let mut table = Table::new();
        for (key, value) in
            self.keys.table.iter().filter(|(key, _)| !keys::is_own(key) || *key == "script")
        {
            let is_path = |text: &str| {
                ["script", "image", "conda"].contains(&key.as_str()) && folder.join(text).exists()
            };
            let value = value
                .as_str()
                .filter(|text| is_path(text))
                .map_or(value.clone(), |path| in_project(path).into());
            table.insert(key.clone(), value);
            // The keys before it have passed, so an error belongs to its line.
            flags_of(&table).map_err(|error| self.keys.locate(key, error))?;
        }
        let mut words = self.words.clone();
        if self.keys.has("script") {
            words.remove(0);
        } else if words[0].contains('/') && !words[0].starts_with('/') {
            words[0] = in_project(&words[0]);
            table.insert("upload".into(), true.into());
        }
        table.insert("command".into(), words.into());
        table.insert("output".into(), Vec::from_iter(self.all_outputs().cloned()).into());
        let mut command =
            Command { front_end: FrontEnd::Flags, role: Role::Step, ..Command::default() };
        flags_of(&table)
            .and_then(|flags| command.fill(vec![flags]))
            .map_err(|error| self.keys.locate(self.command_key(), error))?;
        if command.has_own_tasks()
            || !command.inputs.is_empty()
            || command.stdin.is_some()
            || command.start != Start::Scratch
        {
            return Err(self.keys.wrong(
                self.command_key(),
                "in a flow, the #REMUDA lines of a script cannot give tasks or inputs",
            ));
        }
        // This makes workers record what its tasks read.
        command.reuse();
        Ok(command)
    }
}

fn flags_of(table: &Table) -> Result<Submit> {
    words(table).and_then(Submit::parse).map_err(Error::invalid)
}

fn words_of(keys: &Keys) -> Result<Vec<String>> {
    if keys.table.get("command").is_some_and(|command| !command.is_array()) {
        return Err(keys
            .wrong("command", "command is a list of words")
            .with_hint("write one text as shell = \"…\""));
    }
    let mut words = Vec::from_iter(keys.text("script")?);
    words.extend(keys.list("command")?);
    match keys.text("shell")? {
        Some(text) if words.is_empty() => {
            template::shell::check_depth(text.as_bytes())
                .map_err(|why| keys.wrong("shell", &why))?;
            let script = template::shell::with_checked_lists(&text.replace("\r\n", "\n"));
            words.extend(SHELL.map(String::from).into_iter().chain([script]));
        }
        None if !words.is_empty() => {}
        _ => {
            return Err(
                keys.wrong("shell", "a step has either shell, or command and perhaps script")
            );
        }
    }
    if keys.has("each-file") {
        for word in &mut words {
            *word = String::from_utf8_lossy(&with_path_of_file(word.as_bytes())).into_owned();
        }
    }
    Ok(words)
}
