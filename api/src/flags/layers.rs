//! Fills a command from layers of flags. What the command has counts first, then the command line,
//! a job file, and the script. Repeatable flags add up; of two with one name, the upper counts.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::OsStrExt;
use std::path::Path;

use client::Code;
use proto::description::Noop;
use proto::sentence;
use proto::time::Duration;

use super::submit::Submit;
use super::{inputs, parameters, reading};
use crate::command::{Command, Directives, Identity, Input, Program, Start, Tasks};
use crate::error::{Error, Result};
use crate::fetch::Layout;
use crate::front_end::FrontEnd;

impl Submit {
    /// Returns the job of the command line, or the jobs of `--file`. The script of a single job may
    /// also say how to submit, for example with `--wait`; these flags take that over.
    pub fn commands(&mut self) -> Result<Vec<Command>> {
        let mut command = Command { front_end: FrontEnd::Flags, ..Command::default() };
        if let Some(path) = &self.file {
            return command.over_file(path, Some(self));
        }
        for Submit { wait, dry_run, listing, get, .. } in command.fill(vec![self.clone()])? {
            self.wait |= wait || !get.is_empty();
            self.dry_run |= dry_run;
            self.listing.json |= listing.json;
            let cluster = &mut self.listing.cluster_args.cluster;
            *cluster = cluster.take().or(listing.cluster_args.cluster);
        }
        Ok(vec![command])
    }
}

impl Command {
    /// Returns this command with the flags of its script, if it wants them.
    pub(crate) fn with_directives(&self) -> Result<Command> {
        self.refuse_local()?;
        let mut command = self.clone();
        match self.directives {
            Directives::Read => {}
            Directives::Wanted => drop(command.fill(Vec::new())?),
            Directives::Ignored => {
                command.notes.push(Code::Directives, self.note_of_unread_directives());
                command.directives = Directives::Read;
            }
        }
        Ok(command)
    }

    /// Takes from the layers, the top one first, and then from the script. Returns all layers.
    pub(crate) fn fill(&mut self, mut layers: Vec<Submit>) -> Result<Vec<Submit>> {
        layers.iter().for_each(|flags| self.fill_place(flags));
        self.fill_program(&layers)?;
        layers.extend(self.read_directives()?);
        self.directives = Directives::Read;
        for flags in &layers {
            self.fill_place(flags);
            self.fill_tasks(flags)?;
        }
        if let Some(noop) = layers.iter().find_map(noop_of) {
            self.program = Program::Noop(noop);
        } else if self.uploads_program && matches!(self.program, Program::Script(_)) {
            return Err(Error::invalid(sentence!(
                [upload, script],
                "{upload} goes with a program, not with {script}"
            ))
            .with_hint(sentence!([upload], "a script is always uploaded: leave {upload} out")));
        }
        // The names of inputs depend on the table, which any layer may give.
        for flags in &layers {
            self.fill_files(flags)?;
            self.fill_rest(flags)?;
        }
        Ok(layers)
    }

    /// Sets what decides where the program is.
    fn fill_place(&mut self, flags: &Submit) {
        self.uploads_program |= flags.upload;
        if self.start == Start::Scratch {
            let in_place = flags.in_place.then_some(Start::InPlace(None));
            self.start = flags.workdir.clone().map(Start::CopyOf).or(in_place).unwrap_or_default();
        }
    }

    fn fill_program(&mut self, layers: &[Submit]) -> Result<()> {
        let words = layers.iter().map(|it| &it.command[..]).find(|it| !it.is_empty());
        let path = layers.iter().find_map(|it| it.script.as_deref());
        self.set_words_and_items(
            path.map(reading::script).transpose()?,
            words.unwrap_or_default(),
        )?;
        if let Some(path) = path.filter(|it| *it != Path::new("-")) {
            self.script_name(path.to_string_lossy());
        }
        Ok(())
    }

    fn fill_tasks(&mut self, flags: &Submit) -> Result<()> {
        if self.numbers.is_none()
            && self.chosen.is_none()
            && !matches!(self.tasks, Tasks::Array { .. })
        {
            self.numbers.clone_from(&flags.array);
        }
        flags.after_each.iter().fold(&mut *self, Command::after_each);
        if matches!(self.tasks, Tasks::One) {
            if self.file_patterns.is_empty() {
                self.file_patterns.clone_from(&flags.each_file);
            }
            let parameters = flags.param.iter().map(|it| parameters::read(it));
            put_below(&mut self.parameters, parameters.collect::<Result<_>>()?);
        }
        match (&self.tasks, &flags.table, &flags.each_line) {
            _ if self.makes_rows() && self.items.is_empty() => {}
            (Tasks::One, Some(path), _) => {
                self.tasks = Tasks::Table(reading::list("--table", path)?)
            }
            (Tasks::One, _, Some(path)) => {
                self.tasks = Tasks::Lines(reading::list("--each-line", path)?)
            }
            _ => {}
        }
        Ok(())
    }

    fn fill_files(&mut self, flags: &Submit) -> Result<()> {
        let inputs = flags.inputs.iter().map(|it| inputs::read(it, self.has_table()));
        let inputs = inputs.collect::<Result<_>>()?;
        put_below(&mut self.inputs, inputs);
        match &flags.stdin {
            Some(_) if self.stdin.is_some() => {}
            Some(value) if value == "-" => _ = self.stdin_from(reading::claim_input("--stdin")?),
            Some(value) => _ = self.stdin(Input::parse(value)?),
            None => {}
        }
        for (own, given) in [(&mut self.image, &flags.image), (&mut self.conda, &flags.conda)] {
            if own.is_none() {
                *own = given.as_ref().map(Input::parse_software).transpose()?;
            }
        }
        self.keeps_links |= flags.keep_links;
        self.included.extend_from_slice(&flags.include);
        Ok(())
    }

    fn fill_rest(&mut self, flags: &Submit) -> Result<()> {
        let upper = std::mem::replace(&mut self.settings, flags.settings.clone());
        self.settings.merge(&upper);
        let is_open = |text: &&OsString| {
            let name = text.as_bytes().split(|it| *it == b'=').next();
            self.variables.iter().all(|(known, _)| Some(known.as_bytes()) != name)
        };
        let open = variables(&Vec::from_iter(flags.environment.iter().filter(is_open).cloned()))?;
        put_below(&mut self.variables, open);
        flags.after.iter().fold(&mut *self, Command::after_job);
        flags.after_any.iter().fold(&mut *self, Command::after_any_job);
        self.name = self.name.take().or(flags.name.clone());
        for text in &flags.get {
            self.layouts.push(Layout::parse(text)?);
        }
        if let Some(step) = flags.flow.accept.iter().find(|step| !step.is_empty()) {
            return Err(Error::invalid(format!(
                "--accept takes a step such as {step:?} only for a flow"
            ))
            .verbatim());
        }
        self.accepts |= !flags.flow.accept.is_empty();
        match (self.identity, flags.reuse.as_deref(), flags.job) {
            (Identity::Given(_), Some(_), _) if self.front_end != FrontEnd::Flags => {
                return Err(Error::invalid("the job has a UUID, which --reuse would replace")
                    .with_hint("leave one of them out")
                    .verbatim());
            }
            (Identity::Random | Identity::Given(_), Some(unit), _) => _ = self.reuse_by(unit),
            (Identity::Random, None, Some(job)) => self.identity = Identity::Given(job),
            _ => {}
        }
        Ok(())
    }
}

/// Puts the items of a lower layer first, except for those whose names are taken.
fn put_below<T>(upper: &mut Vec<(String, T)>, mut lower: Vec<(String, T)>) {
    lower.retain(|(name, _)| upper.iter().all(|(taken, _)| taken != name));
    upper.splice(..0, lower);
}

fn noop_of(flags: &Submit) -> Option<Noop> {
    Some(Noop {
        seed: flags.noop?,
        shortest: Duration::from_micros(flags.noop_shortest),
        longest: Duration::from_micros(flags.noop_longest.max(flags.noop_shortest)),
        failed_per_million: flags.noop_failed,
        output_bytes: flags.noop_printed,
    })
}

/// Parses the values of `--env`.
pub fn variables(texts: &[OsString]) -> Result<Vec<(String, OsString)>> {
    let variables: Vec<_> = texts.iter().map(|it| variable(it)).collect::<Result<_>>()?;
    let mut seen = BTreeSet::new();
    if let Some((name, _)) = variables.iter().find(|(name, _)| !seen.insert(name)) {
        return Err(Error::invalid(format!("--env {name} is given twice")));
    }
    Ok(variables)
}

/// Parses `NAME=VALUE`, or `NAME` to take the value from this process's environment.
fn variable(text: &OsStr) -> Result<(String, OsString)> {
    let mut parts = text.as_bytes().splitn(2, |it| *it == b'=');
    let name = str::from_utf8(parts.next().unwrap_or_default());
    let name =
        name.map_err(|_| Error::invalid(format!("--env {text:?}: the name is not UTF-8")))?;
    let value =
        parts.next().map(|it| OsStr::from_bytes(it).to_owned()).or_else(|| std::env::var_os(name));
    let value = value.ok_or_else(|| {
        Error::invalid(format!("--env {name}: the variable is not set here"))
            .with_hint(format!("export it, or write --env {name}=VALUE"))
    })?;
    Ok((name.to_owned(), value))
}
