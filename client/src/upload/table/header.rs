//! Finds the header of a table below its title and comments, by the command's placeholders.

use std::cmp::Reverse;

use super::placeholders::{COMMENT_MARKS, Placeholders, is_named};
use super::rows::{Row, Rows};

/// The number of lines in which the header is searched. An estimate: the comments of a VCF file
/// take a few thousand.
const SEARCHED_LINES: usize = 10_000;

/// A row that names the columns, or may do so.
#[derive(Debug)]
pub(super) struct Header<'a> {
    pub(super) row: Row,
    pub(super) names: Vec<String>,
    pub(super) separator: u8,
    /// The rows below it.
    pub(super) rows: Rows<'a>,
    /// True if it is the first row that is not blank.
    pub(super) is_first: bool,
}

impl<'a> Header<'a> {
    /// Returns the first row of a text with commas.
    pub(super) fn first(text: &'a [u8]) -> Header<'a> {
        Header { is_first: true, ..Header::at(text, 1, b',') }
    }

    fn at(rest: &'a [u8], line: usize, separator: u8) -> Header<'a> {
        let (row, rows) = Rows::with_header(rest, line, separator);
        let names = (0..row.fields.len()).map(|column| row.text(column)).collect();
        Header { row, names, separator, rows, is_first: false }
    }

    /// Returns the header of a text whose lines end with LF, or `None` if all rows are blank.
    pub(super) fn find(text: &'a [u8], placeholders: &Placeholders) -> Option<Header<'a>> {
        let mut start = 0;
        let lines = (1..).zip(text.split(|it| *it == b'\n')).map(|(number, line)| {
            let rest = &text[start..];
            start += line.len() + 1;
            (number, line, rest)
        });
        let mut lines = lines.filter(|(_, line, _)| !line.trim_ascii().is_empty()).peekable();
        // Excel's way to name the separator.
        let given = lines.next_if(|(_, line, _)| matches!(line, [b's', b'e', b'p', b'=', _]));
        let read = |(number, _, rest): (usize, &[u8], &'a [u8])| {
            let separator = given.map_or_else(|| most_frequent_separator(rest), |it| it.1[4]);
            Header::at(rest, number, separator)
        };
        let first = lines.by_ref().map(read).find(|it| it.row.width() > 0)?;
        let first = Header { is_first: true, ..first };
        let is_exact = |it: &String| first.names.contains(it);
        if placeholders.wanted.iter().all(is_exact) {
            // A comment that lists the columns may stand above the header.
            let next = first.is_comment().then(|| lines.map(read).find(|it| !it.is_comment()));
            let has_all =
                |it: &Header<'_>| it.count(placeholders) >= placeholders.wanted.len().max(1);
            return Some(next.flatten().filter(has_all).unwrap_or(first));
        }

        let has_exact = placeholders.wanted.iter().any(is_exact);
        let has_comment = first.is_comment();
        let first_width = first.row.width();
        // A field can equal a word of the program by chance, so a row must have more than that.
        let may_replace_first = |header: &Header<'_>| {
            let is_below_title = has_comment || header.row.width() > first_width;
            let has_all = placeholders.words().all(|it| header.has(it));
            header.count(placeholders) > 0
                && (is_below_title || (has_all && !placeholders.has_line()))
        };
        let later = lines.take(SEARCHED_LINES).map(read).filter(may_replace_first);
        // A title or a comment may have the name of a column too.
        [first].into_iter().chain(later).min_by_key(|it| {
            let is_proven = it.is_first && has_exact;
            Reverse((it.count(placeholders), !it.is_comment(), is_proven, it.row.width()))
        })
    }

    /// Returns true if the row begins like a comment.
    pub(super) fn is_comment(&self) -> bool {
        self.names.first().is_some_and(|it| it.starts_with(COMMENT_MARKS))
    }

    fn has(&self, placeholder: &str) -> bool {
        self.names.iter().enumerate().any(|(column, name)| is_named(column, name, placeholder))
    }

    /// Returns the number of placeholders that the row has.
    fn count(&self, placeholders: &Placeholders) -> usize {
        placeholders.wanted.iter().filter(|it| self.has(it)).count()
    }
}

/// Returns the most frequent separator outside quotes in the first row of the text. A single column
/// gets the tab, so that its fields may contain commas and semicolons.
fn most_frequent_separator(text: &[u8]) -> u8 {
    let mut is_quoted = false;
    let outside = text.iter().filter(|it| {
        is_quoted ^= **it == b'"';
        !is_quoted
    });
    let row: Vec<&u8> = outside.take_while(|it| **it != b'\n').collect();
    let count = |separator: &u8| row.iter().filter(|it| **it == separator).count();
    [b',', b';', b'\t'].into_iter().max_by_key(count).unwrap_or(b'\t')
}
