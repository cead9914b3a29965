//! The first step of a submission: reads the flags in a script, and the files and numbers that make the tasks.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::Code;
use proto::description::STDIN_INPUT;
use proto::sentence;

use crate::command::{Braces, Command, Input, Program, Start, Tasks};
use crate::error::{Error, Result};
use crate::flags::Numbers;
use crate::front_end::{FrontEnd, local_file};
use crate::options::Limits;
use crate::rows::RowSource;

/// A command that has all its settings. Its tasks are an array or a list, unless it takes those of another job.
pub(super) struct ReadCommand {
    pub(super) command: Command,
}

pub(super) fn read(built: &Command) -> Result<ReadCommand> {
    let complete = || {
        let mut command = built.with_directives()?;
        // The script may have named local files too.
        command.refuse_local()?;
        command.make_rows()?;
        command.apply_numbers()?;
        if let Some(mistake) = command.mistake.take() {
            return Err(mistake);
        }
        command.settings.check()?;
        Ok(ReadCommand { command })
    };
    complete().map_err(|error| built.own_error(error))
}

impl Command {
    /// Returns an error as the author of this command should read it.
    pub(super) fn own_error(&self, error: Error) -> Error {
        match self.origin.as_str() {
            "" => error.spelled(self.front_end),
            origin => error.verbatim().within(origin),
        }
    }

    /// Fails if a command that has come over HTTP needs a file of this machine.
    pub(crate) fn refuse_local(&self) -> Result<()> {
        // The cells of an input that the rows name are checked when they are read.
        let is_local = |name: &str, input: &Input| {
            matches!(input, Input::Local(_)) && !input.is_named_by_rows(self.braces_in(name))
        };
        let is_in_registry =
            |input: &Input| matches!(input, Input::Url(url) if url.starts_with("docker://"));
        let is_stored = |input: &Input| matches!(input, Input::Stored(_));
        let all = [
            ("command", self.uploads_program || self.local_program().is_some()),
            ("inputs", self.inputs.iter().any(|(name, input)| is_local(name, input))),
            ("stdin", self.stdin.iter().any(|input| is_local(STDIN_INPUT, input))),
            ("image", !self.image.iter().all(|input| is_stored(input) || is_in_registry(input))),
            ("conda", !self.conda.iter().all(is_stored)),
            ("each_line", matches!(self.tasks, Tasks::Lines(RowSource::Local(_)))),
            ("table", matches!(self.tasks, Tasks::Table(RowSource::Local(_)))),
            ("each_file", !self.file_patterns.is_empty()),
            ("workdir", matches!(self.start, Start::CopyOf(_))),
            ("in_place", matches!(self.start, Start::InPlace(_))),
        ];
        let found =
            all.into_iter().find(|(_, is_local)| *is_local && self.front_end == FrontEnd::Http);
        found.map_or(Ok(()), |(option, _)| Err(local_file(option)))
    }

    pub(crate) fn has_table(&self) -> bool {
        match &self.tasks {
            Tasks::Table(_) => true,
            Tasks::List(list) => list.header.is_some(),
            // The job that it follows may have one.
            _ => self.makes_rows() || !self.named_after_each.is_empty(),
        }
    }

    /// Returns the meaning of braces in the path of an input.
    pub(super) fn braces_in(&self, input: &str) -> Braces {
        match self.literal_inputs.iter().any(|name| name == input) {
            true => Braces::Text,
            false => Braces::of(self.has_table()),
        }
    }

    /// Turns the text of `--array` into an array, or a choice among the lines.
    fn apply_numbers(&mut self) -> Result<()> {
        let Some(text) = self.numbers.clone() else { return Ok(()) };
        if self.step.is_some() {
            return Err(Error::invalid(sentence!(
                [array],
                "{array} {text} takes no separate step"
            ))
            .about("array"));
        }
        let numbers = Numbers::parse(&text)?;
        match numbers.at_most {
            Some(most) if self.settings.has_own_cap() => {
                self.notes.push(
                    Code::IgnoredOption,
                    [sentence!([at_most, array], "{at_most} replaces the %{most} of {array}")],
                );
            }
            Some(most) => _ = self.limits(Limits::new().at_most(most)),
            None => {}
        }
        let first = numbers.lowest();
        if matches!(self.tasks, Tasks::Lines(_) | Tasks::Table(_) | Tasks::List(_)) {
            self.only(numbers.ranges(0)?);
        } else if let Some((array, count)) = numbers.as_array() {
            self.array(first..=first + (count - 1) * array.step).step(array.step);
        } else {
            let ranges = numbers.ranges(first)?;
            self.array(first..=first + ranges.last().map_or(0, |range| range.end - 1)).only(ranges);
        }
        self.note_numbers(&text);
        Ok(())
    }

    /// Returns the path of a program that is uploaded with the job, or is in the tasks' start folder.
    pub(crate) fn local_program(&self) -> Option<PathBuf> {
        let Program::Path(program) = &self.program else { return None };
        let has_slash = program.as_os_str().as_bytes().contains(&b'/');
        (has_slash && (program.is_relative() || self.uploads_program)).then(|| match &self.start {
            Start::CopyOf(folder) | Start::InPlace(Some(folder)) => folder.join(program),
            Start::Scratch | Start::InPlace(None) | Start::Mirror(_) => program.clone(),
        })
    }

    /// Returns the local file of its lines or rows.
    pub(super) fn local_list(&self) -> Option<&Path> {
        match &self.tasks {
            Tasks::Lines(RowSource::Local(path)) | Tasks::Table(RowSource::Local(path)) => {
                Some(path)
            }
            _ => None,
        }
    }
}
