//! Splits CSV text into rows and fields.
//!
//! The rules are those of the `csv` crate, which the tests compare with. That crate cannot skip the
//! blank of `a, "b,c"`, where the blank decides whether the quote opens a field.

/// A row of a table.
#[derive(Clone, Debug, Default)]
pub(super) struct Row {
    /// The number of its first line, from 1.
    pub(super) line: usize,
    pub(super) fields: Vec<Vec<u8>>,
    /// True if a quote is still open at the end of the text.
    pub(super) has_open_quote: bool,
}

impl Row {
    /// Returns the number of fields up to the last one that is not blank.
    pub(super) fn width(&self) -> usize {
        self.fields.iter().rposition(|it| !it.trim_ascii().is_empty()).map_or(0, |at| at + 1)
    }

    /// Returns a field as text without the white space around it.
    pub(super) fn text(&self, column: usize) -> String {
        String::from_utf8_lossy(self.fields.get(column).map_or(&[], Vec::as_slice)).trim().into()
    }
}

/// The sides of a column on which blanks belong to the separator.
#[derive(Clone, Copy, Debug, Default)]
struct Padding {
    before: bool,
    after: bool,
}

/// The rows of a text whose lines end with LF. Empty lines are not rows.
#[derive(Clone, Debug)]
pub(super) struct Rows<'a> {
    rest: &'a [u8],
    line: usize,
    separator: u8,
    padding: Vec<Padding>,
}

impl<'a> Rows<'a> {
    /// Reads the header at the start of `text`, which is line number `line`. Returns it and the
    /// rows below. Blanks between a name and a separator are also dropped from that column's fields.
    pub(super) fn with_header(text: &'a [u8], line: usize, separator: u8) -> (Row, Rows<'a>) {
        let mut rows = Rows { rest: text, line, separator, padding: Vec::new() };
        let mut header = Row { line, ..Row::default() };
        loop {
            let is_first = header.fields.is_empty();
            let before = rows.skip_blanks();
            let (name, has_next) = rows.field(&mut header.has_open_quote, Padding::default());
            let after = has_next && name.ends_with(b" ");
            rows.padding.push(Padding { before: before && !is_first, after });
            header.fields.push(name);
            if !has_next {
                return (header, rows);
            }
        }
    }

    /// Returns true if there was a blank.
    fn skip_blanks(&mut self) -> bool {
        let count = self.rest.iter().take_while(|it| **it == b' ').count();
        self.rest = &self.rest[count..];
        count > 0
    }

    /// Reads a field and its end. Returns the field, and true if the row has another one.
    fn field(&mut self, is_quoted: &mut bool, padding: Padding) -> (Vec<u8>, bool) {
        if padding.before {
            self.skip_blanks();
        }
        let mut field = Vec::new();
        let mut quoted_bytes = 0;
        let mut has_next = false;
        *is_quoted = self.take_quote();
        while let Some(&byte) = self.rest.split_off_first() {
            self.line += usize::from(byte == b'\n');
            if *is_quoted && byte == b'"' && !self.take_quote() {
                (*is_quoted, quoted_bytes) = (false, field.len());
            } else if *is_quoted || (byte != self.separator && byte != b'\n') {
                field.push(byte);
            } else {
                has_next = byte == self.separator;
                break;
            }
        }
        while padding.after && field.len() > quoted_bytes && field.ends_with(b" ") {
            field.pop();
        }
        (field, has_next)
    }

    fn take_quote(&mut self) -> bool {
        self.rest.strip_prefix(b"\"").map(|rest| self.rest = rest).is_some()
    }
}

impl Iterator for Rows<'_> {
    type Item = Row;

    fn next(&mut self) -> Option<Row> {
        while let Some(rest) = self.rest.strip_prefix(b"\n") {
            (self.rest, self.line) = (rest, self.line + 1);
        }
        let mut row = Row { line: self.line, ..Row::default() };
        let mut has_next = !self.rest.is_empty();
        while has_next {
            let padding = self.padding.get(row.fields.len()).copied().unwrap_or_default();
            let field;
            (field, has_next) = self.field(&mut row.has_open_quote, padding);
            row.fields.push(field);
        }
        (!row.fields.is_empty()).then_some(row)
    }
}
