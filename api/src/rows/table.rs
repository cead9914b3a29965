//! Reads a CSV or TSV file: a header with the names of the columns, then a row for each task. What may or may not
//! be a task is refused with its line. See `docs/reference/jobs.md` for the rules.

mod header;
mod records;
mod summaries;
#[cfg(test)]
mod tests;

use client::TaskList;
use node::text::{self, NotText};
use proto::sentence::Sentence;

use self::header::Header;
use self::records::{Record, Records};
use self::summaries::Summaries;
use super::columns::BUILT_IN;
use super::{Columns, RowSource, not_text};
use crate::error::{Error, Result};

/// Reads a table. `placeholders` are those of its job; see [`wanted_names`](super::wanted_names).
pub fn read(source: RowSource, placeholders: &[String]) -> Result<TaskList> {
    let name = source.name("the table");
    let bytes = source.into_text(&name)?;
    if bytes.contains(&0) {
        return Err(not_text(NotText::Binary("binary"), &name));
    }
    let mut text = Vec::with_capacity(bytes.len() + 1);
    // DOS has ended its files with that byte.
    for line in text::lines(bytes.strip_suffix(b"\x1a").unwrap_or(&bytes)) {
        text.extend(line.iter().chain(b"\n"));
    }
    drop(bytes);
    let mut wanted = placeholders.to_vec();
    wanted.retain(|name| !BUILT_IN.contains(&name.as_str()));
    let Some(header) = Header::find(&text, &wanted) else { return Err(no_task(&name)) };
    let table = Table::new(&name, &header, placeholders)?;
    let lines = table.rows()?;
    if lines.is_empty() {
        return Err(no_task(&name));
    }
    Ok(TaskList::of(Some(header.names[..table.width].to_vec()), lines.iter()))
}

fn no_task(name: &str) -> Error {
    Error::invalid(format!("{name} has no row after the column names, so there is no task"))
        .with_hint("name the columns in the first row, or use --each-line")
}

struct Table<'a> {
    name: &'a str,
    header: &'a Header<'a>,
    /// The number of columns up to the last with a name.
    width: usize,
    /// The columns whose cells tasks get.
    used: Vec<u32>,
}

impl<'a> Table<'a> {
    fn new(name: &'a str, header: &'a Header<'a>, placeholders: &[String]) -> Result<Table<'a>> {
        let width = header.record.width();
        let columns = Columns::of(&header.names);
        let mut used = Vec::new();
        for placeholder in placeholders {
            match columns.find(placeholder)? {
                Some((_, positions)) => used.extend(positions),
                None if placeholder == "line" => used.extend(0..width as u32),
                None => {}
            }
        }
        let table = Table { name, header, width, used };
        table.check_quotes(&header.record)?;
        let is_text = |cell: &records::Cell| str::from_utf8(&cell.bytes).is_ok();
        if header.found_count < placeholders.len() && !header.record.cells.iter().all(is_text) {
            return Err(not_text(NotText::NotUtf8(header.record.line), name));
        }
        table.refuse_title()?;
        Ok(table)
    }

    fn wrong(&self, line: usize, what: &str, hint: impl Into<Sentence>) -> Error {
        Error::invalid(format!("line {line} of {} {what}", self.name)).with_hint(hint)
    }

    /// Fails if no placeholder confirms a header of one cell, and the next row has several.
    fn refuse_title(&self) -> Result<()> {
        let next = Header::find(self.header.below.0, &[]);
        if self.header.found_count == 0
            && self.width == 1
            && next.is_some_and(|it| it.record.width() > 1)
        {
            let hint = "remove the title, or name a column in the command, as in {sample}";
            return Err(self.wrong(self.header.record.line, "may be a title, or the header", hint));
        }
        Ok(())
    }

    /// Returns the records below the header, without comments. An empty row has no cells.
    fn records(&self) -> impl Iterator<Item = Result<Record>> {
        let (text, line) = self.header.below;
        let mut records = Records::new(text, line, self.header.separator);
        std::iter::from_fn(move || {
            while records.peek_line().trim_ascii_start().starts_with(b"#") {
                let separator_count =
                    memchr::memchr_iter(self.header.separator, records.peek_line()).count();
                let line = records.line;
                records.skip_line();
                if (self.width.saturating_sub(2).max(1)..self.header.names.len())
                    .contains(&separator_count)
                    || self.width == 1
                {
                    let hint =
                        "remove it if it is a comment, or put its first cell in double quotes";
                    return Some(Err(self.wrong(line, "begins with #, but could be a row", hint)));
                }
            }
            let mut record = records.next()?;
            // A program writes a row of empty values with quotes, and a spreadsheet its spare rows without.
            if !record.cells.iter().any(records::Cell::is_filled) {
                record.cells.clear();
            }
            Some(self.check_quotes(&record).map(|()| record))
        })
    }

    /// Returns true if each row begins with a name of its own, which R's `write.table` leaves out of the header.
    fn has_row_names(&self) -> Result<bool> {
        let mut first_line = None;
        let mut has_last_cell = false;
        let rows = self.records().flatten().filter(|row| !row.cells.is_empty());
        for (row, number) in rows.zip(1_u64..) {
            let [first, .., last] = &row.cells[..] else { return Ok(false) };
            // Beside commas, a number may as well be the first value of a row with a stray comma.
            let is_name = first.is_quoted
                || self.header.separator == b'\t' && first.text() == number.to_string();
            if !is_name || row.cells.len() != self.header.names.len() + 1 {
                return Ok(false);
            }
            first_line.get_or_insert(row.line);
            has_last_cell |= last.is_filled();
        }
        match first_line {
            Some(line) if !has_last_cell => {
                let hint = "write the table with row.names=FALSE, or remove the separators at the ends of its rows";
                Err(self.wrong(
                    line,
                    "may begin with R's name of the row, or end with a spare cell",
                    hint,
                ))
            }
            _ => Ok(true),
        }
    }

    /// Returns the rows, with NUL bytes between their cells.
    fn rows(&self) -> Result<Vec<Vec<u8>>> {
        let has_row_names = self.has_row_names()?;
        let mut lines = Vec::new();
        let mut summaries = Summaries::new(self.width);
        let mut follows_empty_row = false;
        for row in self.records() {
            let mut row = row?;
            if row.cells.is_empty() {
                follows_empty_row = true;
                continue;
            }
            row.cells.drain(..usize::from(has_row_names));
            self.check_width(&row, std::mem::take(&mut follows_empty_row))?;
            row.cells.resize(self.width, records::Cell::default());
            self.check_cells(&row)?;
            lines.push(Vec::from_iter(row.cells.iter().map(|cell| &cell.bytes[..])).join(&0));
            summaries.add(row);
        }
        if let Some((line, what)) = summaries.find() {
            let hint = "remove it, or put its first cell in double quotes if it is a task";
            return Err(self.wrong(line, &format!("looks like {what}"), hint));
        }
        Ok(lines)
    }

    fn check_quotes(&self, record: &Record) -> Result<()> {
        if record.has_open_quote {
            let hint = "close it, or write \"\" for a quote inside quotes";
            return Err(self.wrong(record.line, "opens a quote that is never closed", hint));
        }
        // No spreadsheet has a tab in a cell, but people type a lone quote for "the same as above".
        let spans_rows =
            |cell: &records::Cell| cell.bytes.contains(&b'\n') && cell.bytes.contains(&b'\t');
        if self.header.separator == b'\t' && record.cells.iter().any(spans_rows) {
            let hint = "write \"\"\"\" for a cell that is one quote";
            return Err(self.wrong(record.line, "opens a quote that takes in the next row", hint));
        }
        Ok(())
    }

    /// Editors strip the separators at the end of a line. But a single cell is more often a remark.
    fn check_width(&self, row: &Record, follows_empty_row: bool) -> Result<()> {
        let count = row.cells.len();
        let what = format_args!("has {count} cells, but the header has {}", self.width);
        if row.width() > self.header.names.len() {
            let separator = char::from(self.header.separator);
            let hint = format!("put a cell that contains {separator:?} in straight double quotes");
            return Err(self.wrong(row.line, &what.to_string(), hint));
        } else if count == 1 && (self.width > 2 || self.width == 2 && follows_empty_row) {
            let hint = "give the row all its cells, or remove it if it is a remark";
            return Err(self.wrong(row.line, &what.to_string(), hint));
        }
        Ok(())
    }

    fn check_cells(&self, row: &Record) -> Result<()> {
        let cell = |position: &u32| &row.cells[*position as usize];
        if self.used.iter().any(|position| str::from_utf8(&cell(position).bytes).is_err()) {
            return Err(not_text(NotText::NotUtf8(row.line), self.name));
        }
        let mut pairs = row.cells.iter().zip(&self.header.record.cells);
        if self.width > 1 && pairs.all(|(cell, name)| cell.bytes == name.bytes) {
            return Err(self.wrong(row.line, "repeats the header", "remove it"));
        }
        Ok(())
    }
}
