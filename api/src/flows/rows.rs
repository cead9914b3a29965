//! Reads the tables that come from this machine: sheets, lists, and patterns of files.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use client::{Code, Notes, TaskList};
use template::placeholders::{self, Values};

use super::spec::tidy;
use super::table::{Cell, Column, Role, Table};
use crate::error::{Error, Result};
use crate::local::home::with_home;
use crate::rows::{FILE_COLUMNS, RowSource, list, matching_files, read_table};

fn key_column(name: &str, origin: &str) -> Column {
    Column { name: name.to_owned(), origin: origin.to_owned(), role: Role::Key }
}

/// Reads a sheet by the rules of `--table`. `used` are the columns that the step names, which show its header.
pub(super) fn of_sheet(path: &Path, used: &[String]) -> Result<Table> {
    table_of(&read_table(RowSource::Local(path.into()), used)?, path)
}

pub(super) fn of_lines(path: &Path, notes: &mut Notes) -> Result<Table> {
    let (lines, remarks) = list::read_into_memory(RowSource::Local(path.into()))?;
    notes.push(Code::ListText, remarks);
    table_of(&lines, path)
}

fn table_of(list: &TaskList, path: &Path) -> Result<Table> {
    let origin = tidy(&path.to_string_lossy());
    if list.count() == 0 {
        return Err(Error::invalid(format!("{origin} is empty: there would be no task")));
    }
    let mut rows = Vec::new();
    for (index, line) in list.lines().enumerate() {
        let line = str::from_utf8(line).map_err(|_| {
            Error::invalid(format!("row {} of {origin} is not UTF-8", index + 1))
                .with_hint("save the file as UTF-8")
        })?;
        rows.push(Vec::from_iter(line.split('\0').map(Cell::from)));
    }
    let header = list.header.clone().unwrap_or_else(|| vec!["line".to_owned()]);
    let mut counts = BTreeMap::<&str, usize>::new();
    let names = Vec::from_iter(header.iter().map(|name| name.trim_start_matches(['#', ' '])));
    names.iter().for_each(|name| *counts.entry(name).or_default() += 1);
    // Nothing can use a name that two columns have.
    let columns =
        names.iter().map(|name| key_column(if counts[name] == 1 { name } else { "" }, &origin));
    let table = Table { columns: columns.collect(), rows };
    let all = Vec::from_iter(0..table.columns.len());
    if let Some(equal) = table.rows_by(&all).into_values().find(|rows| rows.len() > 1) {
        return Err(Error::invalid(format!(
            "the rows {} and {} of {origin} are equal",
            equal[0] + 1,
            equal[1] + 1
        ))
        .with_hint("remove one, or add a column that tells them apart"));
    }
    Ok(table)
}

/// Makes a row for each file, with a column for each placeholder of the patterns.
pub(super) fn of_files(folder: &Path, patterns: &[String]) -> Result<Table> {
    let mut names = Vec::new();
    for name in patterns.iter().flat_map(|pattern| placeholders::names(pattern)).chain(FILE_COLUMNS)
    {
        if !names.contains(&name) {
            names.push(name);
        }
    }
    let mut found = BTreeMap::new();
    for pattern in patterns {
        let pattern = with_home(pattern.as_bytes()).display().to_string();
        let mut loose = placeholders::fill(&pattern, |_| Some("?*".into()));
        if !loose.starts_with('/') {
            loose = Path::new(&template::pattern::escape(folder.as_os_str().as_encoded_bytes()))
                .join(loose)
                .display()
                .to_string();
        }
        for file in matching_files(&loose)? {
            let from_folder = tidy(&folder.to_string_lossy());
            let inside = if pattern.starts_with('/') {
                &file
            } else {
                file.strip_prefix(from_folder).unwrap_or(&file)
            };
            let path = tidy(inside.to_str().ok_or_else(|| {
                Error::invalid(format!("the name of {inside:?} is not UTF-8, which a flow needs"))
                    .with_hint("rename it")
            })?);
            let mut values = Values::new();
            if placeholders::names(&pattern).next().is_some() {
                // The loose pattern also matches where a name that stands twice has two values.
                let Some(captured) = placeholders::capture(&tidy(&pattern), &path, &values) else {
                    continue;
                };
                values = captured;
            }
            for (name, part) in [("stem", file.file_stem()), ("name", file.file_name())] {
                values
                    .entry(name.into())
                    .or_insert(part.unwrap_or_default().to_string_lossy().into());
            }
            values.insert("path".into(), path.clone());
            found.insert(
                path,
                Vec::from_iter(
                    names.iter().map(|name| Cell::from(values.remove(*name).unwrap_or_default())),
                ),
            );
        }
    }
    if found.is_empty() {
        return Err(Error::invalid(format!("no file matches {patterns:?}")));
    }
    let columns = names.iter().map(|name| key_column(name, &patterns.join(" "))).collect();
    Ok(Table { columns, rows: found.into_values().collect() })
}

/// Multiplies a table by `NAME=VALUES`.
pub(super) fn with_parameter(table: &Table, text: &str) -> Result<Table> {
    let (name, values) = crate::flags::parameter(text.as_ref())?;
    if values.is_empty() || BTreeSet::from_iter(&values).len() < values.len() {
        return Err(Error::invalid(format!("the parameter {name} has no values, or one twice")));
    }
    table.times(key_column(&name, ""), values.iter().map(|value| value.to_string_lossy().into()))
}
