//! Reads tables: sheets, lists, and patterns of files, from this machine or from the outputs of a task.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use client::{Code, Notes, OutputMatch, TaskList};
use template::placeholders::{self, Values};

use super::recipe::{Expansion, Form, REPETITION};
use super::spec::tidy;
use super::table::{Cell, Cells, Column, Known, Role, Table};
use crate::error::{Error, Result};
use crate::local::home::with_home;
use crate::rows::{FILE_COLUMNS, RowSource, list, matching_files, read_table};

fn key_column(name: &str, origin: &str) -> Column {
    Column {
        name: name.to_owned(),
        origin: origin.to_owned(),
        role: Role::Key,
        known: Known::AtSubmission,
    }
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

/// Reads `NAME=VALUES`.
pub(super) fn parameter(text: &str, table: &Table) -> Result<(Column, Cells)> {
    let (name, values) = crate::flags::parameter(text.as_ref())?;
    if values.is_empty() || BTreeSet::from_iter(&values).len() < values.len() {
        return Err(Error::invalid(format!("the parameter {name} has no values, or one twice")));
    }
    table.refuse_namesake(&name)?;
    let cells = values.iter().map(|value| vec![value.to_string_lossy().into()]);
    Ok((key_column(&name, ""), cells.collect()))
}

/// Returns the cells for the files that a task has made. `known` are the values of its row in the pattern.
pub(super) fn of_pieces(
    expansion: &Expansion,
    files: &[OutputMatch],
    known: &Values,
) -> Result<Cells> {
    if let Form::Pieces { most: Some(most) } = expansion.form
        && files.len() > most as usize
    {
        let pattern = placeholders::fill_pattern(&expansion.pattern, known);
        let text = format!("{} files match {pattern}, and up-to is {most}", files.len());
        return Err(Error::invalid(text).with_hint("raise it, or leave it out"));
    }
    let cells_of = |file: &OutputMatch| {
        let path = str::from_utf8(&file.path).map_err(|_| {
            let path = String::from_utf8_lossy(&file.path);
            Error::invalid(format!("the name of {path:?} is not UTF-8, which a flow needs"))
        })?;
        let captured = placeholders::capture(&expansion.pattern, path, known).unwrap_or_default();
        let cell = |column: &Column| {
            let part = match column.name.as_str() {
                _ if column.role == Role::Piece => Some(path.as_ref()),
                name if placeholders::names(&expansion.pattern).any(|it| it == name) => {
                    captured.get(name).map(AsRef::as_ref)
                }
                "stem" => Path::new(path).file_stem(),
                _ => Path::new(path).file_name(),
            };
            Cell::from(part.unwrap_or_default().to_string_lossy())
        };
        Ok(expansion.columns.iter().map(cell).collect())
    };
    files.iter().map(cells_of).collect()
}

/// Returns the cells for a list or sheet that a task has written at `path`. It may have no rows.
pub(super) fn of_output(expansion: &Expansion, path: &str, bytes: &[u8]) -> Result<Cells> {
    let source = RowSource::Memory(bytes.to_vec());
    let text = node::text::to_utf8(bytes);
    let filled_count =
        node::text::lines(&text).filter(|line| !line.trim_ascii().is_empty()).count();
    let Form::Sheet { doubtful } = &expansion.form else {
        if filled_count == 0 {
            return Ok(Cells::default());
        }
        return Ok(table_of(&list::read_into_memory(source)?.0, path.as_ref())?.rows.into());
    };
    if filled_count <= 1 {
        return Ok(Cells::default());
    }
    let names = expansion.columns.iter().map(|column| column.name.clone());
    let names = Vec::from_iter(names.filter(|name| name != REPETITION));
    let table = table_of(&read_table(source, &names)?, path.as_ref())?;
    if let Some(name) = doubtful.iter().find(|name| table.position(name).is_some()) {
        return Err(Error::invalid(format!(
            "{{{name}}} may mean that column, or be a program's code"
        ))
        .with_hint("rename the column, or pass its value as an argument"));
    }
    let columns = names.iter().map(|name| table.require(name)).collect::<Result<Vec<_>>>()?;
    let mut counts = BTreeMap::<Vec<Cell>, u64>::new();
    let cells_of = |row: &Vec<Cell>| {
        let mut cells = Vec::from_iter(columns.iter().map(|column| row[*column].clone()));
        let count = counts.entry(cells.clone()).and_modify(|count| *count += 1).or_insert(1);
        cells.push(if *count == 1 { "".into() } else { count.to_string().into() });
        cells
    };
    Ok(table.rows.iter().map(cells_of).collect())
}
