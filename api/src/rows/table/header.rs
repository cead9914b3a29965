//! Finds the header of a table below its title and comments: the row that names the placeholders.

use super::records::{Record, Records};
use crate::rows::Columns;

/// The number of lines in which the header is searched. An estimate: the comments of a VCF file
/// take a few thousand.
const SEARCHED_LINES: usize = 10_000;

/// A header takes the first of these that gives it its names. R's `write.table` has blanks between quoted cells.
const SEPARATORS: [u8; 4] = [b'\t', b';', b',', b' '];

#[derive(Debug)]
pub(super) struct Header<'a> {
    pub(super) record: Record,
    pub(super) names: Vec<String>,
    pub(super) separator: u8,
    /// The text below it, and the number of its first line.
    pub(super) below: (&'a [u8], usize),
    /// The number of wanted names that it has.
    pub(super) found_count: usize,
}

impl<'a> Header<'a> {
    /// Returns `None` if all lines are blank.
    pub(super) fn find(text: &'a [u8], wanted: &[String]) -> Option<Header<'a>> {
        let mut readers = SEPARATORS.map(|separator| (separator, Records::new(text, 1, separator)));
        let mut lines = Records::new(text, 1, b'\t');
        let mut given_separator = None;
        let mut best: Option<Header<'a>> = None;
        // True while only comments have followed the best one.
        let mut is_adjacent = false;
        while !lines.rest.is_empty() && lines.line <= SEARCHED_LINES {
            let line = lines.peek_line();
            let rest = lines.rest;
            let number = lines.line;
            lines.skip_line();
            // Excel's way to name the separator.
            if let (None, [b's', b'e', b'p', b'=', separator]) = (&best, line) {
                given_separator = Some(*separator);
                readers[0] = (*separator, Records::new(text, 1, *separator));
                continue;
            }
            let mut readings = Vec::new();
            for (separator, reader) in &mut readers {
                let is_possible = match given_separator {
                    Some(given) => *separator == given,
                    None if *separator == b' ' => {
                        line.starts_with(b"\"") && memchr::memmem::find(line, b"\" \"").is_some()
                    }
                    // A single column may contain commas and semicolons.
                    None => *separator == b'\t' || line.contains(separator),
                };
                if is_possible {
                    reader.move_to(rest, number);
                    readings.extend(Header::read(reader, *separator, wanted));
                }
            }
            // Of equal ones, this takes the last.
            let reading =
                readings.into_iter().rev().max_by_key(|it| (it.found_count, it.names.len() > 1));
            let Some(header) = reading.filter(|header| header.record.width() > 0) else { continue };
            let is_comment = header.is_comment();
            if best.as_ref().is_none_or(|best| header.replaces(best, is_adjacent)) {
                best = Some(header);
                is_adjacent = true;
            }
            is_adjacent &= is_comment;
            if !is_comment && best.as_ref().is_some_and(|best| best.is_sure(wanted)) {
                break;
            }
        }
        best
    }

    fn read(reader: &mut Records<'a>, separator: u8, wanted: &[String]) -> Option<Header<'a>> {
        let record = reader.next()?;
        let names = Vec::from_iter(record.cells.iter().map(|cell| cell.text()));
        let columns = Columns::of(&names);
        let has = |name: &&String| !matches!(columns.find(name), Ok(None));
        let found_count = wanted.iter().filter(has).count();
        Some(Header { record, names, separator, below: (reader.rest, reader.line), found_count })
    }

    fn is_comment(&self) -> bool {
        self.record
            .cells
            .first()
            .is_some_and(|cell| !cell.is_quoted && cell.bytes.starts_with(b"#"))
    }

    /// Returns true if no later row needs a look: a title has one cell, or too few of the names.
    fn is_sure(&self, wanted: &[String]) -> bool {
        wanted.is_empty() || wanted.len() > 1 && self.found_count == wanted.len()
    }

    /// Returns true if an earlier row was a title or a comment. One may have the name of a column too.
    fn replaces(&self, earlier: &Header<'_>, is_adjacent: bool) -> bool {
        let width = self.record.width();
        let earlier_width = earlier.record.width();
        let follows_comment = earlier.is_comment() && is_adjacent;
        if self.found_count != earlier.found_count {
            self.found_count > earlier.found_count
        } else if self.found_count > 0 {
            width > earlier_width || follows_comment
        } else {
            // A marked header, as in a VCF file, has the shape of its rows.
            follows_comment && (self.is_comment() || width != earlier_width || width == 1)
        }
    }
}
