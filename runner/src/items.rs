//! Finds the sources of items in the flags and after the command, and combines them.
//!
//! The first source is read as its items arrive. The others are held in memory, and change faster.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::io::IsTerminal;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use client::{Code, JobTasks, LinesFrom};
use regex::bytes::{Regex, RegexBuilder};
use remuda::Command;
use terminal::failure::Failure;
use terminal::output;

use crate::flags::Run;
use crate::lines::Lines;
use crate::placeholder::{Field, Item, Offer, Part, Placeholder};

pub(crate) type Items = Box<dyn Iterator<Item = Result<Item, Failure>> + Send>;

const MARKS: [&str; 4] = [":::", "::::", ":::+", "::::+"];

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
    names: Vec<(String, Placeholder)>,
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

fn is_mark(word: &OsStr) -> bool {
    MARKS.iter().any(|mark| word == *mark)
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
        // The columns that the command names show which row is the header.
        let typed = String::from_utf8_lossy(&command_of(flags).join(&b' ')).replace("${", "");
        let names = typed
            .split('{')
            .skip(1)
            .filter_map(|rest| Some(rest.split_once('}')?.0.trim_end_matches(['.', '/'])));
        let is_of_other_source = |name: &&str| {
            self.names.iter().any(|(known, _)| known == name)
                || flags
                    .param
                    .iter()
                    .any(|text| text.as_bytes().starts_with(format!("{name}=").as_bytes()))
        };
        let columns =
            names.filter(|name| name.starts_with(char::is_alphabetic) && !is_of_other_source(name));
        let wanted = String::from_iter(columns.map(|name| format!("{{{name}}}")));
        let mut command = Command::new("true");
        command.arg(if wanted.is_empty() { "{line}" } else { &wanted });
        let tasks = tasks_of(match remuda::flags::list("--table", path)? {
            LinesFrom::Local(path) => command.table(path),
            LinesFrom::Memory(text) => command.table_in(text),
        })?;
        let mut header = tasks.header().unwrap_or_default().to_vec();
        for (position, spelling) in
            tasks.columns_in(&[wanted.as_bytes()]).map_err(remuda::Error::from)?.unwrap_or_default()
        {
            header[position as usize] = spelling;
        }
        self.add_columns(&header, rows_of(tasks))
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
            if self.names.iter().any(|(known, _)| known == name) {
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
        let (files, note) = remuda::files_like(pattern)?;
        output::notes(Code::FilePattern, note);
        all.extend(files.iter().map(|file| PathBuf::from_iter(file.components())));
    }
    Ok(all)
}

/// Returns the tasks that `remuda submit` would make.
fn tasks_of(command: &mut Command) -> remuda::Result<JobTasks> {
    let mut checked = command.written_by(remuda::FrontEnd::Flags, None).check()?;
    output::all_notes(checked.coded_notes());
    Ok(checked.draft().tasks()?)
}

fn rows_of(tasks: JobTasks) -> impl Iterator<Item = Vec<Vec<u8>>> {
    (0..).map_while(move |origin| {
        Some(tasks.at_origin(origin).1?.split(|byte| *byte == 0).map(<[u8]>::to_vec).collect())
    })
}
