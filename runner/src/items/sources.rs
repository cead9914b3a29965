//! Finds the sources of items in the flags and after the command, and combines them.
//!
//! The first source is read as its items arrive. The others are held in memory, and change faster.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::io::IsTerminal;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use client::{Code, JobTasks, TaskList};
use regex::bytes::{Regex, RegexBuilder};
use remuda::Command;
use remuda::flags::is_mark;
use remuda::rows::{Columns, read_table, wanted_names};
use template::Part;
use terminal::failure::Failure;
use terminal::output;

use crate::command::placeholder::{Field, Item, Offer, Placeholder};
use crate::command::template::for_bash;
use crate::flags::Run;
use crate::items::lines::Lines;

pub(crate) type Items = Box<dyn Iterator<Item = Result<Item, Failure>> + Send>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Grouping {
    /// This many items make a task. With 0, each item makes one and is not passed.
    Count(usize),
    /// As many as fit.
    Fill,
}

#[derive(Default)]
pub(crate) struct Sources {
    all: Vec<Items>,
    names: BTreeMap<String, Placeholder>,
    value_count: usize,
    named_count: usize,
    has_nul_ends: bool,
    separator: Option<Regex>,
    reads_stdin: bool,
    /// True if items may arrive slowly.
    pub(crate) has_pipe: bool,
}

/// Returns the words before the first source.
pub(crate) fn command_of(flags: &Run) -> Vec<Vec<u8>> {
    flags
        .words
        .iter()
        .take_while(|word| !is_mark(word))
        .map(|word| word.as_bytes().to_vec())
        .collect()
}

impl Sources {
    pub(crate) fn of(flags: &Run) -> Result<Sources, Failure> {
        let separator = flags.colsep.as_deref().map(separator).transpose()?;
        let mut sources = Sources { has_nul_ends: flags.null, separator, ..Sources::default() };
        sources.add_lists(flags)?;
        for words in flags.words[command_of(flags).len()..].chunk_by(|_, next| !is_mark(next)) {
            sources.add_marked(words[0].as_bytes(), &words[1..])?;
        }
        if let Some(path) = &flags.table {
            sources.add_table(path, flags)?;
        }
        for text in &flags.param {
            let (name, values) = remuda::flags::parameter(text)?;
            sources.add_columns(&[name], values.into_iter().map(|value| vec![value.into_vec()]))?;
        }
        if sources.all.is_empty() {
            sources.add_stdin()?;
        }
        Ok(sources)
    }

    pub(crate) fn count(&self) -> usize {
        self.all.len()
    }

    pub(crate) fn has_only_columns(&self) -> bool {
        self.value_count == 0
    }

    /// Makes standard input the first source.
    fn add_stdin(&mut self) -> Result<(), Failure> {
        if std::io::stdin().is_terminal() {
            output::essential_note(
                "type one item on each line, and end with Ctrl-D; or name them after :::",
            );
        }
        self.add_lines(Path::new("-"))?;
        self.all.rotate_right(1);
        Ok(())
    }

    /// Makes standard input a source beside columns and parameters, for `{}`. If it is empty, the user has
    /// more likely meant something else than that nothing should run.
    pub(crate) fn add_stdin_to_columns(&mut self) -> Result<(), Failure> {
        self.add_stdin()?;
        let mut lines = self.all.remove(0).peekable();
        if lines.peek().is_none() {
            return Err(Failure::usage(
                "{} stands for the lines of standard input here, and there is none",
            )
            .hint("name the items after :::, or write `:::: -` if the input may be empty"));
        }
        self.all.insert(0, Box::new(lines));
        Ok(())
    }

    pub(crate) fn offer(&self, grouping: Grouping) -> Offer {
        let items_per_task = if let Grouping::Count(count) = grouping { count } else { 1 };
        let width = match self.separator {
            Some(_) => usize::MAX,
            None if self.has_only_columns() => self.named_count,
            None => self.value_count,
        };
        Offer {
            names: self.names.clone(),
            width: width.saturating_mul(items_per_task),
            counts_in_items: grouping == Grouping::Fill,
        }
    }

    /// Returns all combinations.
    pub(crate) fn combine(mut self) -> Result<Items, Failure> {
        let mut items = self.all.remove(0);
        for source in self.all {
            let others = source.collect::<Result<std::sync::Arc<[Item]>, _>>()?;
            items = Box::new(items.flat_map(move |item| -> Items {
                let Ok(item) = item else { return Box::new(std::iter::once(item)) };
                let others = others.clone();
                Box::new((0..others.len()).map(move |position| Ok(item.with(&others[position]))))
            }));
        }
        Ok(items)
    }

    /// Adds the sources of `remuda submit` that give one value.
    fn add_lists(&mut self, flags: &Run) -> Result<(), Failure> {
        if let Some(path) = &flags.each_line {
            self.add_lines(path)?;
            self.name_last(&[("line", Part::Whole)]);
        }
        if !flags.each_file.is_empty() {
            let files = files_like(&flags.each_file)?;
            self.add_values(files.into_iter().map(|file| Ok(file.into_os_string().into_vec())));
            self.name_last(&[
                ("file", Part::Whole),
                ("path", Part::Whole),
                ("name", Part::Name),
                ("stem", Part::Stem),
                ("dir", Part::Folder),
            ]);
        }
        if let Some(numbers) = &flags.array {
            if numbers.contains('%') {
                return Err(Failure::usage("--array takes no % here")
                    .hint("limit the running tasks with -j"));
            }
            let tasks = tasks_of(Command::new("true").numbers(numbers))?;
            let origins = tasks.origins.clone().into_iter().flatten();
            self.add_values(
                origins.map(move |origin| Ok(tasks.at_origin(origin).0.to_string().into_bytes())),
            );
            self.name_last(&[("index", Part::Whole)]);
        }
        Ok(())
    }

    fn add_marked(&mut self, mark: &[u8], words: &[OsString]) -> Result<(), Failure> {
        let count_before = self.all.len();
        if mark.starts_with(b"::::") && !words.is_empty() {
            words.iter().try_for_each(|path| self.add_lines(Path::new(path)))?;
        } else {
            self.add_values(
                Vec::from_iter(words.iter().map(|word| Ok(word.as_bytes().to_vec()))).into_iter(),
            );
        }
        if mark.ends_with(b"+") {
            let first =
                count_before.checked_sub(1).ok_or(Failure::usage(":::+ needs a list before it"))?;
            let linked = self.all.drain(first..).reduce(link);
            self.all.extend(linked);
        }
        Ok(())
    }

    fn add_table(&mut self, path: &Path, flags: &Run) -> Result<(), Failure> {
        self.claim(path)?;
        let mut words = command_of(flags);
        if words.len() == 1 {
            words = for_bash(words.concat());
        }
        let is_of_other_source = |placeholder: &String| {
            Part::readings(placeholder).any(|(name, _)| {
                let start = format!("{name}=");
                self.names.contains_key(name)
                    || flags.param.iter().any(|text| text.as_bytes().starts_with(start.as_bytes()))
            })
        };
        let mut wanted = wanted_names(&words, std::iter::empty::<&str>());
        wanted.retain(|placeholder| !is_of_other_source(placeholder));
        let list = read_table(remuda::flags::list("--table", path)?, &wanted)?;
        let header = list.header.clone().unwrap_or_default();
        let columns = Columns::of(&header);
        let first = self.named_count;
        // Nothing can use a name that two columns have.
        let usable = |name: &String| {
            if columns.positions(name).is_ok() { name.clone() } else { String::new() }
        };
        self.add_columns(&Vec::from_iter(header.iter().map(usable)), rows_of(list))?;
        for placeholder in &wanted {
            if let Some((spelling, positions)) = columns.find(placeholder)? {
                let field = Field::Named(first + positions[0] as usize);
                self.names
                    .entry(spelling.to_owned())
                    .or_insert(Placeholder { field, part: Part::Whole });
            }
        }
        Ok(())
    }

    fn add_lines(&mut self, path: &Path) -> Result<(), Failure> {
        self.claim(path)?;
        self.has_pipe |= !path.is_file();
        Lines::open(path, self.has_nul_ends).map(|lines| self.add_values(lines))
    }

    fn claim(&mut self, path: &Path) -> Result<(), Failure> {
        if path == Path::new("-") && std::mem::replace(&mut self.reads_stdin, true) {
            return Err(
                Failure::usage("two lists ask for standard input").hint("give one of them a file")
            );
        }
        Ok(())
    }

    fn add_values(
        &mut self,
        values: impl Iterator<Item = Result<Vec<u8>, Failure>> + Send + 'static,
    ) {
        let separator = self.separator.clone();
        self.value_count += 1;
        self.all.push(Box::new(values.map(move |value| {
            let Some(separator) = &separator else { return value.map(Item::of) };
            let value = value?;
            let values =
                separator.split(&value).map(|column| column.trim_ascii().to_vec()).collect();
            Ok(Item { values, unsplit: vec![value], ..Item::default() })
        })));
    }

    fn name_last(&mut self, names: &[(&str, Part)]) {
        let field = Field::Value(self.value_count - 1);
        self.names.extend(
            names.iter().map(|&(name, part)| (name.to_owned(), Placeholder { field, part })),
        );
    }

    fn add_columns(
        &mut self,
        names: &[String],
        rows: impl Iterator<Item = Vec<Vec<u8>>> + Send + 'static,
    ) -> Result<(), Failure> {
        for name in names {
            if self.names.contains_key(name) {
                return Err(Failure::usage(format!("two values are named {name}"))
                    .hint("rename a column or parameter"));
            }
            let placeholder =
                Placeholder { field: Field::Named(self.named_count), part: Part::Whole };
            self.names.extend((!name.is_empty()).then(|| (name.clone(), placeholder)));
            self.named_count += 1;
        }
        self.all.push(Box::new(rows.map(|named| Ok(Item { named, ..Item::default() }))));
        Ok(())
    }
}

/// Pairs the items of two sources.
fn link(mut left: Items, mut right: Items) -> Items {
    Box::new(
        std::iter::from_fn(move || match (left.next(), right.next()) {
            (Some(Ok(left)), Some(Ok(right))) => Some(Ok(left.with(&right))),
            (Some(Err(error)), _) | (_, Some(Err(error))) => Some(Err(error)),
            (None, None) => None,
            _ => {
                output::note(
                    Code::UnequalLists,
                    "the lists of :::+ differ in length, so the rest of the longer one is left out",
                );
                None
            }
        })
        .fuse(),
    )
}

fn separator(text: &str) -> Result<Regex, Failure> {
    let pattern = if text.len() == 1 { regex::escape(text) } else { text.to_owned() };
    let regex = RegexBuilder::new(&pattern).unicode(false).build();
    let regex = regex.map_err(|error| {
        Failure::usage(format!("--colsep is not a regular expression: {error}"))
    })?;
    if regex.is_match(b"") {
        return Err(Failure::usage("--colsep is a regular expression that matches an empty text")
            .hint(format!("for these very characters, write '{}'", regex::escape(text))));
    }
    Ok(regex)
}

/// A pattern without a match is no error here, because earlier runs may have used up its files.
fn files_like(patterns: &[String]) -> remuda::Result<BTreeSet<PathBuf>> {
    let mut all = BTreeSet::new();
    for pattern in patterns {
        let (files, note) = remuda::rows::files_like(pattern)?;
        output::notes(Code::FilePattern, note);
        all.extend(files.iter().map(|file| PathBuf::from_iter(file.components())));
    }
    Ok(all)
}

/// Returns the tasks that `remuda submit` would make.
fn tasks_of(command: &mut Command) -> remuda::Result<JobTasks> {
    let checked = command.written_by(remuda::FrontEnd::Flags, None).check()?;
    let (tasks, notes) = checked.tasks()?;
    output::all_notes(notes);
    Ok(tasks)
}

fn rows_of(list: TaskList) -> impl Iterator<Item = Vec<Vec<u8>>> {
    (0..).map_while(move |row| {
        Some(list.line(row)?.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect())
    })
}
