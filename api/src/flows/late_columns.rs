//! Finds the columns of a table that a task will write. They are the names that the steps with its rows use.

use std::collections::{BTreeMap, BTreeSet};

use template::Part;
use template::placeholders::names;

use super::spec::StepSpec;
use super::step::RESOURCES;
use crate::error::Result;

#[derive(Debug, Default)]
pub(super) struct LateColumns {
    pub(super) named: BTreeSet<String>,
    /// The names in braces that may also be the code of a program.
    pub(super) doubtful: BTreeSet<String>,
}

/// Returns the name of the step in `STEP`, `job:STEP/…` or `job:STEP[…`.
fn step_in(text: &str) -> &str {
    text.strip_prefix("job:").unwrap_or(text).split(['[', '/']).next().unwrap_or_default()
}

fn parent_of(specs: &[StepSpec], position: usize) -> Result<Option<usize>> {
    let spec = &specs[position];
    for key in ["table", "each-line", "each-file", "rows", "after-each"] {
        if let Some(text) = spec.keys.list(key)?.first() {
            let is_step = text.starts_with("job:") || ["rows", "after-each"].contains(&key);
            return Ok(if is_step { spec.find(step_in(text), &specs[..position]) } else { None });
        }
    }
    Ok(None)
}

/// Returns the columns that a step adds to the rows of its parent.
fn added_by(spec: &StepSpec) -> Result<BTreeSet<String>> {
    let parameters = spec.keys.list("param")?;
    let mut added =
        BTreeSet::from_iter(parameters.iter().filter_map(|text| text.split('=').next()));
    let patterns = spec.keys.list("each-file")?;
    for pattern in &patterns {
        added.extend(names(pattern).chain(["stem", "name"]));
    }
    added.extend(spec.keys.has("each-line").then_some("line"));
    Ok(added.into_iter().map(String::from).collect())
}

/// Returns the conditions between the brackets of an input, each as its column and its value.
fn conditions(text: &str) -> impl Iterator<Item = (&str, Option<&str>)> {
    let inside = text.split_once('[').and_then(|(_, rest)| Some(rest.split_once(']')?.0));
    let parts = inside.into_iter().flat_map(|inside| inside.split(','));
    let pairs = parts.map(|part| part.split_once('=').map_or((part, None), |(a, b)| (a, Some(b))));
    pairs.map(|(column, value)| (column.trim(), value)).filter(|(column, _)| !column.is_empty())
}

/// `first` is the position of the step with the table.
pub(super) fn of(specs: &[StepSpec], first: usize) -> Result<LateColumns> {
    let mut found = LateColumns::default();
    // The steps that have those rows, each with the columns that were added on the way.
    let mut heirs = BTreeMap::from([(first, added_by(&specs[first])?)]);
    for (position, spec) in specs.iter().enumerate().skip(first) {
        if let Some(inherited) = parent_of(specs, position)?.and_then(|parent| heirs.get(&parent)) {
            heirs.insert(position, inherited | &added_by(spec)?);
        }
        let keys = &spec.keys;
        let mut own = keys.list("group-by")?;
        own.extend(
            keys.choices("where")?.into_iter().chain(keys.choices("where-not")?).map(|it| it.0),
        );
        for text in spec.all_outputs().chain(&keys.list("get")?) {
            own.extend(names(text).map(String::from));
        }
        for text in
            [keys.list("input")?, keys.list("optional-input")?, keys.list("param")?].concat()
        {
            let Some((_, reference)) = text.split_once("job:") else {
                own.extend(names(&text).map(String::from));
                continue;
            };
            let read =
                spec.find(step_in(reference), &specs[..position]).and_then(|it| heirs.get(&it));
            for (column, value) in conditions(reference.split('/').next().unwrap_or_default()) {
                found.named.extend(
                    read.filter(|added| !added.contains(column)).map(|_| column.to_owned()),
                );
                own.extend(
                    value.map_or(vec![column.to_owned()], |it| {
                        names(it).map(String::from).collect()
                    }),
                );
            }
        }
        let Some(added) = heirs.get(&position) else { continue };
        let column_of = |name: &str| {
            let readings = Part::readings(name).filter(|(column, _)| name.starts_with(column));
            let (column, _) = readings.min_by_key(|(column, _)| column.len())?;
            let is_other = column.is_empty() || column.contains(':') || RESOURCES.contains(&column);
            (!is_other && !added.contains(column)).then(|| column.to_owned())
        };
        found.named.extend(own.iter().filter_map(|name| column_of(name)));
        for slot in spec.slots(&|_| false) {
            let set = if slot.is_surely_meant() { &mut found.named } else { &mut found.doubtful };
            set.extend(column_of(&slot.name));
        }
    }
    found.doubtful = &found.doubtful - &found.named;
    Ok(found)
}
