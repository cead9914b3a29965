//! Reads the CSV file of `--table`: a row of column names, then a row for each task.

use std::io::Read;

use node::text;
use node::text::NotText;
use proto::description::Invalid;

use super::error::{DraftError, LinesFrom};
use super::list::{List, not_text};

/// Placeholders that every job has.
const RESERVED: [&str; 3] = ["line", "index", "task"];

/// A sentinel row that is appended to the text. An unclosed quote swallows it.
const END: &[u8] = b"\0";

/// A table as lines whose fields are separated by NUL bytes.
#[derive(Debug)]
pub(super) struct Table {
    pub(super) names: Vec<String>,
    pub(super) list: List,
}

pub(super) fn read(from: LinesFrom) -> Result<Table, DraftError> {
    let name = from.name().replace("the list", "the table");
    let wrong = |text: String, hint: &str| DraftError::from(Invalid::new(text, hint));
    let bytes = from.into_bytes()?;
    if bytes.contains(&0) {
        return Err(not_text(NotText::Binary("binary"), &name));
    }
    let mut lines: Vec<&[u8]> = text::lines(&bytes).collect();
    let separator = separator(&mut lines);
    let clean = lines.join(&b'\n');
    let mut reader = csv::ReaderBuilder::new();
    reader
        .has_headers(false)
        .flexible(true)
        .delimiter(separator)
        .terminator(csv::Terminator::Any(b'\n'));
    let (mut names, mut rows, mut notes) = (Vec::new(), Vec::new(), Vec::new());
    let (mut has_end, mut blank, mut spaced) = (false, None, None);
    for row in reader.from_reader(clean.as_slice().chain(&b"\n"[..]).chain(END)).into_byte_records()
    {
        let row = row.map_err(|error| DraftError::ReadLines(error.into()))?;
        let start = row.position().map_or(0, |at| at.byte() as usize);
        let skipped =
            clean.get(start..).unwrap_or_default().iter().take_while(|it| **it == b'\n').count();
        let line = row.position().map_or(0, |at| at.line()) + skipped as u64;
        if row.as_slice().ends_with(END) {
            has_end = row.as_slice() == END;
            if !has_end {
                return Err(wrong(
                    format!("line {line} of {name} opens a quote that is never closed"),
                    "close it, or write \"\" for a quote inside quotes",
                ));
            }
        } else if row.iter().all(|field| field.trim_ascii().is_empty()) {
            blank.get_or_insert(line);
        } else if names.is_empty() {
            let column = |field| str::from_utf8(field).map(|it| it.trim().to_owned());
            let columns: Result<_, _> = row.iter().map(column).collect();
            names = columns.map_err(|_| not_text(NotText::NotUtf8(line as usize), &name))?;
            blank = None;
        } else {
            let named = names.iter().rposition(|it: &String| !it.is_empty()).map_or(0, |at| at + 1);
            if row.len() < named || row.iter().skip(names.len()).any(|it| !it.is_empty()) {
                let text = format!(
                    "line {line} of {name} has {} fields, but the first row has {}",
                    row.len(),
                    names.len()
                );
                return Err(wrong(
                    text,
                    &format!(
                        "put a field that contains {:?} in straight double quotes",
                        char::from(separator)
                    ),
                ));
            }
            if let Some(blank) = blank.take().filter(|_| notes.is_empty()) {
                notes
                    .push(format!("empty rows of {name} are not tasks; the first is line {blank}"));
            }
            let is_odd = |field: &[u8]| {
                let field = String::from_utf8_lossy(field);
                field.trim() != field || field.starts_with(['“', '„', '‘'])
            };
            spaced = spaced.or(row.iter().any(is_odd).then_some(line));
            rows.push(row.iter().take(named).collect::<Vec<_>>().join(&0));
        }
    }
    debug_assert!(has_end, "the last row is the added one");
    if let Some(reserved) = names.iter().find(|it| RESERVED.contains(&it.as_str())) {
        return Err(wrong(
            format!(
                "a column of {name} is named {reserved}, but {{{reserved}}} has a meaning of its own"
            ),
            "rename the column",
        ));
    }
    if rows.is_empty() {
        return Err(wrong(
            format!("{name} has no row after the column names, so there is no task"),
            "name the columns in the first row, or use --each-line",
        ));
    }
    notes.extend(spaced.map(|line| format!("a field in line {line} of {name} has a blank, a no-break space or a typographic quote around it, which its task gets")));
    if let Err(error @ NotText::NotUtf8(_)) = text::decode(&bytes) {
        notes.push(format!(
            "{}, and tasks get the same bytes; {}",
            error.sentence(&name),
            error.hint(&name)
        ));
    }
    Ok(Table { names, list: List::of(rows.iter().map(Vec::as_slice), notes)? })
}

/// Returns the separator from Excel's `sep=;` line, or else the most frequent one outside quotes in
/// the first row. A single column gets the tab, so that its fields may contain commas and
/// semicolons.
fn separator(lines: &mut [&[u8]]) -> u8 {
    let Some(first) = lines.iter_mut().find(|line| !line.trim_ascii().is_empty()) else {
        return b'\t';
    };
    if let [b's', b'e', b'p', b'=', separator] = **first {
        *first = b"";
        return separator;
    }
    let outside: Vec<u8> = first.split(|it| *it == b'"').step_by(2).flatten().copied().collect();
    let count = |separator: &u8| outside.iter().filter(|it| *it == separator).count();
    [b',', b';', b'\t'].into_iter().max_by_key(count).unwrap_or(b'\t')
}

impl Table {
    /// Returns the position and name of each column that these texts use. Adds a note if a word in
    /// braces is not a column.
    pub(super) fn columns_in(&mut self, texts: &[&[u8]]) -> Result<Vec<(u32, String)>, DraftError> {
        let texts: Vec<_> = texts.iter().map(|it| String::from_utf8_lossy(it)).collect();
        let mut used: Vec<(u32, String)> = Vec::new();
        for (at, name) in (0..).zip(&self.names).filter(|(_, name)| !name.is_empty()) {
            if texts.iter().any(|text| text.contains(&format!("{{{name}}}"))) {
                if used.iter().any(|(_, other)| other == name) {
                    return Err(Invalid::new(
                        format!("two columns of the table are named {name}"),
                        "rename one",
                    )
                    .into());
                }
                used.push((at, name.clone()));
            }
        }
        let words = texts.iter().flat_map(|text| {
            let opened = text.match_indices('{').filter(|(at, _)| !text[..*at].ends_with('$'));
            opened.filter_map(|(at, _)| Some(text[at + 1..].split_once('}')?.0))
        });
        let is_word = |it: &&str| {
            it.starts_with(char::is_alphabetic)
                && it.chars().all(|it| it.is_alphanumeric() || "_-".contains(it))
        };
        let mut unknown = words
            .filter(is_word)
            .filter(|it| !RESERVED.contains(it) && !self.names.iter().any(|name| name == it));
        if let Some(word) = unknown.next() {
            let names = format!("{:?}", self.names);
            self.list
                .notes
                .push(format!("{{{word}}} stays as it is: the table's columns are {names:.300}"));
        }
        Ok(used)
    }
}
