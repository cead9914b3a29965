//! Splits CSV text into records. It drives the parser of `csv` cell by cell, to learn which cells have quotes.

use csv_core::{ReadFieldResult, Reader, ReaderBuilder, Terminator};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Cell {
    /// Without its quotes, or else without the blanks around it.
    pub(super) bytes: Vec<u8>,
    pub(super) is_quoted: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Record {
    /// The number of its first line, from 1.
    pub(super) line: usize,
    pub(super) cells: Vec<Cell>,
    /// True if a quote is still open at the end of the text.
    pub(super) has_open_quote: bool,
}

/// Reads a text whose lines end with LF.
pub(super) struct Records<'a> {
    parser: Reader,
    separator: u8,
    pub(super) rest: &'a [u8],
    /// The number of the line at which `rest` begins.
    pub(super) line: usize,
}

impl Cell {
    pub(super) fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes).trim().to_owned()
    }

    pub(super) fn is_filled(&self) -> bool {
        self.is_quoted || !self.bytes.is_empty()
    }
}

impl Record {
    /// Returns the number of cells up to the last one that is not empty.
    pub(super) fn width(&self) -> usize {
        self.cells.iter().rposition(|cell| !cell.bytes.is_empty()).map_or(0, |last| last + 1)
    }
}

impl<'a> Records<'a> {
    pub(super) fn new(text: &'a [u8], line: usize, separator: u8) -> Records<'a> {
        let parser =
            ReaderBuilder::new().delimiter(separator).terminator(Terminator::Any(b'\n')).build();
        Records { parser, separator, rest: text, line }
    }

    /// Works like [`Records::new`] with the same separator. Building a parser takes longer than reading a line.
    pub(super) fn move_to(&mut self, text: &'a [u8], line: usize) {
        self.parser.reset();
        self.rest = text;
        self.line = line;
    }

    /// Returns the next line, without consuming it.
    pub(super) fn peek_line(&self) -> &'a [u8] {
        self.rest.split(|byte| *byte == b'\n').next().unwrap_or_default()
    }

    pub(super) fn skip_line(&mut self) {
        self.move_to(
            self.rest.get(self.peek_line().len() + 1..).unwrap_or_default(),
            self.line + 1,
        );
    }

    /// Returns a cell, and true if it ends its record.
    fn cell(&mut self, has_open_quote: &mut bool) -> (Cell, bool) {
        let is_blank = |byte: &&u8| b" \t".contains(byte) && **byte != self.separator;
        // Behind a blank, the parser would take a quote for text.
        self.rest = &self.rest[self.rest.iter().take_while(is_blank).count()..];
        let start = self.rest;
        let mut bytes = Vec::new();
        let mut buffer = [0; 256];
        let ends_record = loop {
            let (result, read, written) = self.parser.read_field(self.rest, &mut buffer);
            self.rest = &self.rest[read..];
            bytes.extend_from_slice(&buffer[..written]);
            match result {
                ReadFieldResult::InputEmpty | ReadFieldResult::OutputFull => {}
                ReadFieldResult::Field { record_end } => break record_end,
                ReadFieldResult::End => break true,
            }
        };
        let raw = &start[..start.len() - self.rest.len()];
        self.line += memchr::memchr_iter(b'\n', raw).count();
        let is_quoted = raw.starts_with(b"\"");
        if is_quoted {
            *has_open_quote |=
                self.rest.is_empty() && memchr::memchr_iter(b'"', raw).count() % 2 == 1;
            let ending = raw.rsplit(|byte| *byte == b'"').next().unwrap_or_default();
            let behind_quote = &ending[..ending.len().saturating_sub(1)];
            if behind_quote.trim_ascii().is_empty() {
                bytes.truncate(bytes.len().saturating_sub(behind_quote.len()));
            }
        } else {
            bytes = str::from_utf8(&bytes)
                .map_or(bytes.trim_ascii(), |it| it.trim().as_bytes())
                .to_vec();
        }
        (Cell { bytes, is_quoted }, ends_record)
    }
}

impl Iterator for Records<'_> {
    type Item = Record;

    /// An empty line is a record without cells.
    fn next(&mut self) -> Option<Record> {
        let mut record = Record { line: self.line, ..Record::default() };
        if self.rest.is_empty() {
            return None;
        } else if self.peek_line().trim_ascii().is_empty() {
            self.skip_line();
            return Some(record);
        }
        loop {
            let (cell, ends_record) = self.cell(&mut record.has_open_quote);
            record.cells.push(cell);
            if ends_record {
                return Some(record);
            }
        }
    }
}
