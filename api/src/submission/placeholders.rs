//! Checks the placeholders of a job, and sets the options by which its workers fill them.

use std::collections::BTreeSet;

use client::{Code, Notes};
use proto::description::{JobDescription, Options};
use proto::sentence;
use template::command::{self, probe_row};
use template::placeholders::{braces_in, looks_like_name, names};
use template::{Part, PlaceholderValues, Slot};

use crate::error::{Error, Result};
use crate::rows::{Columns, FILE_INPUT};

/// The placeholders of `remuda run` that other jobs lack, and the programs that have the same.
const OF_ITEMS: [&str; 6] = ["", ".", "/", "//", "/.", "#"];
const WITH_OWN_BRACES: [&str; 6] = ["find", "xargs", "parallel", "fd", "jq", "remuda"];

/// What the tasks of a job have to fill its placeholders.
pub(super) struct Offer<'a> {
    /// Set if they are the rows of a table.
    pub(super) header: Option<&'a [String]>,
    pub(super) has_lines: bool,
    /// True if there are rows or numbers, so that a word in braces is meant as a placeholder.
    pub(super) has_rows: bool,
    /// The paths of the inputs that rows name.
    pub(super) row_templates: Vec<String>,
    /// True if a program has made the arguments, and has put each value into a column of its own.
    pub(super) is_prefilled: bool,
}

struct Names<'a> {
    offer: &'a Offer<'a>,
    columns: Columns<'a>,
    inputs: BTreeSet<String>,
}

impl Names<'_> {
    fn is_known(&self, placeholder: &str) -> bool {
        let is_built_in = |name: &str| {
            name == "index"
                || name == "line" && self.offer.has_lines
                || name.strip_prefix("input:").is_some_and(|input| self.inputs.contains(input))
        };
        Part::readings(placeholder).any(|(name, _)| is_built_in(name))
            || placeholder == "#" && self.columns.are_items()
            || !matches!(self.columns.find(placeholder), Ok(None))
    }

    fn unknown(&self, name: &str) -> Error {
        if name.starts_with("input:") {
            return Error::invalid(format!("{{{name}}} names no input of the job")).about("inputs");
        }
        let built_in = ["index"].into_iter().chain(self.offer.has_lines.then_some("line"));
        let header = self.offer.header.unwrap_or_default().iter().map(String::as_str);
        command::unknown(name, built_in.chain(header.filter(|name| !name.is_empty()))).into()
    }

    /// Fails for the braces in a command that are surely a mistake.
    fn check(&self, slots: &[Slot], words: &[Vec<u8>]) -> Result<()> {
        let text = String::from_utf8_lossy(&words.join(&b' ')).into_owned();
        // Items without names leave nothing to misspell.
        let header = self.offer.header.unwrap_or_default();
        let has_names =
            !self.columns.are_items() || header.last().is_some_and(|it| looks_like_name(it));
        for slot in slots {
            command::refuse_ambiguous(slot)?;
            let is_checked = self.offer.has_rows && has_names || slot.name.starts_with("input:");
            if !slot.is_known && is_checked && slot.is_surely_meant() {
                return Err(self.unknown(&slot.name));
            }
        }
        let mut all_words = text.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let of_items = |slot: &&Slot| {
            OF_ITEMS.contains(&slot.name.as_str()) && slot.place.interpreter.is_none()
        };
        if self.offer.has_lines
            && !slots.iter().any(|slot| slot.is_known)
            && let Some(Slot { name, .. }) = slots.iter().find(of_items)
            && !all_words.any(|word| WITH_OWN_BRACES.contains(&word) || word.starts_with("REMUDA_"))
        {
            return Err(Error::invalid(format!(
                "{{{name}}} stands for an item after :::, and this job has none"
            ))
            .with_hint(
                "write {line}, {file} or the name of a column, also with a part as in {line/.}",
            ));
        }
        for (name, _) in text.split("${").skip(1).filter_map(|rest| rest.split_once('}')) {
            let others = text.replace(&format!("${{{name}}}"), " ");
            let mut other_words =
                others.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
            let is_column = name == "index"
                || name == "line" && self.offer.has_lines
                || name == FILE_INPUT && self.inputs.contains(FILE_INPUT)
                || header.iter().any(|it| it == name);
            if is_column && looks_like_name(name) && !other_words.any(|word| word == name) {
                return Err(Error::invalid(format!(
                    "${{{name}}} belongs to the shell, where it is empty"
                ))
                .with_hint(format!(
                    "the task's value is {{{name}}}, without the dollar sign; a variable is ${name}"
                )));
            }
        }
        Ok(())
    }
}

/// Sets the columns that a job uses, and says what its workers must fill.
pub(super) fn resolve(
    job: &JobDescription,
    options: &mut Options,
    offer: &Offer<'_>,
) -> Result<Notes> {
    let header = offer.header.unwrap_or_default();
    let inputs =
        job.inputs.iter().map(|input| &input.name).chain(options.results.iter().map(|it| &it.name));
    let known = Names { offer, columns: Columns::of(header), inputs: inputs.cloned().collect() };
    let words = job.runtime.words();
    let slots = command::slots(&words, &|name| known.is_known(name));
    let paths = Vec::from_iter(options.path_templates(job).map(String::from));
    let in_paths = || paths.iter().chain(&offer.row_templates).flat_map(|path| braces_in(path));
    if !offer.is_prefilled {
        known.check(&slots, &words)?;
        let is_of_results = |name: &str| {
            name == "task" && options.results.iter().any(|it| it.path.contains("{task}"))
        };
        let is_misspelt = |name: &&str| {
            looks_like_name(name)
                && !known.is_known(name)
                && !is_of_results(name)
                && (offer.has_rows || *name == "line")
        };
        if let Some(name) = in_paths().find(is_misspelt) {
            return Err(known.unknown(name));
        }
    }
    let used = BTreeSet::from_iter(slots.iter().map(|slot| slot.name.as_str()).chain(in_paths()));
    if offer.header.is_some() {
        options.columns = Some(known.columns.used(&used)?);
    }
    options.fills_inputs |=
        slots.iter().any(|slot| slot.is_known && slot.name.starts_with("input:"));
    options.fills_outputs =
        job.outputs.iter().flat_map(|it| braces_in(it)).any(|name| known.is_known(name));
    options.quotes_values = !offer.is_prefilled && needs_format_6(&words, &paths, options, &known);
    Ok(unfilled(job, &known, &slots))
}

/// Returns true if the filling of format 5, which only substitutes, could give a task something else.
fn needs_format_6(
    words: &[Vec<u8>],
    paths: &[String],
    options: &Options,
    known: &Names<'_>,
) -> bool {
    let width = known.offer.header.map_or(1, <[String]>::len);
    let fill = |quotes_values| {
        let mut options = options.clone();
        options.quotes_values = quotes_values;
        let mut values =
            PlaceholderValues::new(&options, 1, known.offer.has_lines.then(|| probe_row(width)));
        if options.fills_inputs {
            for input in &known.inputs {
                values.add(format!("input:{input}"), probe_row(1));
            }
        }
        let paths =
            Vec::from_iter(paths.iter().map(|path| values.fill(path.as_bytes(), usize::MAX)));
        (values.fill_arguments(words, usize::MAX), paths)
    };
    known.columns.are_items() || fill(true) != fill(false)
}

/// Returns a note for each placeholder in a place where no worker replaces it.
fn unfilled(job: &JobDescription, known: &Names<'_>, slots: &[Slot]) -> Notes {
    let find = |text: &str| {
        names(text).find(|name| looks_like_name(name) && known.is_known(name)).map(String::from)
    };
    let in_variables = job.environment.iter().filter_map(|(variable, value)| {
        Some(format!(
            "{{{}}} is not replaced in the variable {variable}: pass it as an argument",
            find(value)?
        ))
    });
    let in_inputs = known.inputs.iter().filter_map(|input| {
        Some(format!(
            "{{{}}} is not replaced in the name of the input {input:?}, only in its path",
            find(input)?
        ))
    });
    let lacks_line =
        slots.iter().any(|slot| slot.name == "line" && !slot.is_known && slot.is_surely_meant());
    let of_line = lacks_line
        .then(|| sentence!([each_line], "{{line}} is not replaced: that needs {each_line} FILE"));
    let mut notes = Notes::default();
    notes.push(Code::UnfilledPlaceholder, in_variables.chain(in_inputs));
    notes.push(Code::UnfilledPlaceholder, of_line);
    notes
}
