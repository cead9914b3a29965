//! Reads the CSV file of `--table`: a header with the names of the columns, then a row for each
//! task. See `docs/reference/jobs.md` for the rules.

mod doubts;
mod header;
mod placeholders;
mod rows;
#[cfg(test)]
mod tests;

use node::text;
use node::text::NotText;
use proto::description::Invalid;

use self::doubts::Doubts;
use self::header::Header;
use self::placeholders::{Placeholders, RESERVED};
use self::rows::Row;
use super::error::{DraftError, LinesFrom};
use super::list::{List, not_text};
use super::task_list::{JobTasks, TaskList};

/// A table as lines whose fields are separated by NUL bytes.
#[derive(Debug)]
pub(super) struct Table {
    /// The position and the placeholder of each column that the job uses.
    pub(super) columns: Vec<(u32, String)>,
    /// The names of all columns.
    pub(super) names: Vec<String>,
    pub(super) list: List,
}

/// Reads a table for a job that has its placeholders in `texts`.
pub(super) fn read(from: LinesFrom, texts: &[&[u8]], is_exact: bool) -> Result<Table, DraftError> {
    let name = from.name().replace("the list", "the table");
    let bytes = from.into_bytes()?;
    if bytes.contains(&0) {
        return Err(not_text(NotText::Binary("binary"), &name));
    }
    let no_task = || {
        Invalid::new(
            format!("{name} has no row after the column names, so there is no task"),
            "name the columns in the first row, or use --each-line",
        )
    };
    let clean = text::lines(&bytes).collect::<Vec<_>>().join(&b'\n');
    let placeholders = Placeholders::of(texts);
    let header =
        if is_exact { Some(Header::first(&clean)) } else { Header::find(&clean, &placeholders) };
    let header = header.ok_or_else(no_task)?;
    check_header(&header, &name)?;
    check_names(&header.names, &name, &placeholders)?;
    let mut notes = Vec::from_iter((!header.is_first).then(|| {
        let line = header.row.line;
        format!("line {line} of {name} has the command's columns, so it is the header; the lines above it are not tasks")
    }));
    let columns = placeholders.columns(&header.names, &mut notes)?;

    let named = header.names.iter().rposition(|it| !it.is_empty()).map_or(0, |at| at + 1);
    let mut lines = Vec::new();
    let mut doubts = Doubts::default();
    let mut blank = None;
    let mut blank_before_task = None;
    for row in header.rows.clone() {
        check_quotes(&row, &name)?;
        if row.width() == 0 && !is_exact {
            blank.get_or_insert(row.line);
            continue;
        }
        let has_more = row.fields.iter().skip(header.names.len()).any(|it| !it.is_empty());
        if row.fields.len() < named || has_more {
            return Err(other_width(&row, &header, &name).into());
        }
        blank_before_task = blank;
        lines.push(row.fields[..named].join(&0));
        doubts.add(row, &header.names, &columns);
    }
    if lines.is_empty() {
        return Err(no_task().into());
    }
    notes.extend(
        blank_before_task
            .map(|line| format!("empty rows of {name} are not tasks; the first is line {line}")),
    );
    notes.extend(doubts.about_title(&header, &name).filter(|_| columns.is_empty() && !is_exact));
    notes.extend(doubts.notes(&name));
    if let Err(error @ NotText::NotUtf8(_)) = text::decode(&bytes) {
        notes.push(format!(
            "{}, and tasks get the same bytes; {}",
            error.sentence(&name),
            error.hint(&name)
        ));
    }
    Ok(Table {
        columns,
        names: header.names.clone(),
        list: List::of(lines.iter().map(Vec::as_slice), notes)?,
    })
}

/// The names of all columns, and the position and the placeholder of those that a job uses.
pub(super) type Columns = (Vec<String>, Vec<(u32, String)>);

/// Takes lines that a program or another job has made. Their user has not seen them, so a word in braces
/// that is not a column is an error.
pub(super) fn take(
    given: &TaskList,
    texts: &[&[u8]],
) -> Result<(List, Option<Columns>), DraftError> {
    let placeholders = Placeholders::of(texts);
    let mut notes = Vec::new();
    let mut columns = None;
    if let Some(header) = &given.header {
        check_names(header, "the table", &placeholders)?;
        let used = placeholders.columns(header, &mut notes)?;
        if let Some(word) = placeholders.words().find(|word| used.iter().all(|it| it.1 != **word)) {
            let text = format!("{{{word}}} is not a column of the tasks, which have {header:?}");
            let hint = "correct it; if the braces belong to program text, pass that with --script";
            return Err(Invalid::new(text, hint).into());
        }
        columns = Some((header.clone(), used));
    }
    Ok((List::of(given.lines(), notes)?, columns))
}

impl JobTasks {
    /// Returns the position and the placeholder of each column that `texts` use, if the tasks are rows.
    pub fn columns_in(&self, texts: &[&[u8]]) -> Result<Option<Vec<(u32, String)>>, DraftError> {
        let columns = |names| Placeholders::of(texts).columns(names, &mut Vec::new());
        Ok(self.header().map(columns).transpose()?)
    }
}

/// Returns the columns that a repaired command uses. `used` are those of the job before, and
/// `header` is empty for a job of a release before 0.4.0.
pub(super) fn columns_again(
    [old, new]: [&[&[u8]]; 2],
    used: &[(u32, String)],
    header: &[String],
    notes: &mut Vec<String>,
) -> Result<Vec<(u32, String)>, Invalid> {
    let old = Placeholders::of(old);
    let new = Placeholders::of(new);
    if !header.is_empty() {
        return new.columns(header, notes);
    }
    match new.words().find(|word| !old.wanted.contains(word)) {
        None => Ok(used.to_vec()),
        Some(word) => Err(Invalid::new(
            format!("the job does not have its table's header, so {{{word}}} cannot be filled"),
            "use the placeholders of the old command, or read the row from $REMUDA_LINE",
        )),
    }
}

fn check_header(header: &Header<'_>, name: &str) -> Result<(), DraftError> {
    check_quotes(&header.row, name)?;
    if header.row.fields.iter().any(|it| str::from_utf8(it).is_err()) {
        return Err(not_text(NotText::NotUtf8(header.row.line), name));
    }
    Ok(())
}

fn check_names(
    names: &[String],
    name: &str,
    placeholders: &Placeholders,
) -> Result<(), DraftError> {
    if let Some(reserved) =
        names.iter().find(|name| RESERVED.contains(&name.as_str()) && placeholders.has(name))
    {
        let text = format!(
            "a column of {name} is named {reserved}, but {{{reserved}}} has a meaning of its own"
        );
        return Err(Invalid::new(text, "rename the column").into());
    }
    Ok(())
}

fn check_quotes(row: &Row, name: &str) -> Result<(), Invalid> {
    if row.has_open_quote {
        return Err(Invalid::new(
            format!("line {} of {name} opens a quote that is never closed", row.line),
            "close it, or write \"\" for a quote inside quotes",
        ));
    }
    Ok(())
}

/// Returns the error for a row with too few or too many fields.
fn other_width(row: &Row, header: &Header<'_>, name: &str) -> Invalid {
    let line = row.line;
    let count = row.fields.len();
    let wanted = header.names.len();
    let above = if header.is_first { "the first row" } else { "the header" };
    let hint = match count < wanted {
        true => "give the row all its fields, or remove it if it is a comment or a total".into(),
        false => {
            let separator = char::from(header.separator);
            format!("put a field that contains {separator:?} in straight double quotes")
        }
    };
    Invalid::new(
        format!("line {line} of {name} has {count} fields, but {above} has {wanted}"),
        hint,
    )
}
