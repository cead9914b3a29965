//! Indexes the lines of a text, for jobs with one task per line.
//!
//! One pass finds the start of each line and builds the content of the offsets file. The worker
//! uses that file to give each task its line.

use std::io::{self, BufRead, BufReader, Read};

/// The start offsets of the lines of a text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LineIndex {
    /// The start of each line, followed by the end of the text, as little-endian `u64` values.
    pub offsets: Vec<u8>,
    /// The number of lines.
    pub line_count: u64,
    /// The length of the text in bytes.
    pub text_length: u64,
    /// The number (from 1) and the length (without the line feed) of the longest line. The last one
    /// wins a tie.
    pub longest: (u64, usize),
}

impl LineIndex {
    /// The most lines of a job. Their offsets stay in memory until they are stored, and take 1 GiB at this limit.
    pub const LINES: u64 = 1 << 27;

    /// Indexes a text. The last line needs no line feed. It stops soon after [`LineIndex::LINES`].
    pub fn of(text: impl Read) -> io::Result<LineIndex> {
        let mut text = BufReader::with_capacity(1 << 20, text);
        let mut index = LineIndex::default();
        let mut is_at_begin = true;
        let mut line_bytes = 0;
        loop {
            let bytes = text.fill_buf()?;
            let length = bytes.len();
            if length == 0 || index.line_count > LineIndex::LINES {
                break;
            }
            for (at, byte) in bytes.iter().enumerate() {
                if is_at_begin {
                    index.begin(index.text_length + at as u64);
                }
                is_at_begin = *byte == b'\n';
                line_bytes = if is_at_begin { 0 } else { line_bytes + 1 };
                if line_bytes >= index.longest.1 {
                    index.longest = (index.line_count, line_bytes);
                }
            }
            index.text_length += length as u64;
            text.consume(length);
        }
        index.offsets.extend_from_slice(&index.text_length.to_le_bytes());
        Ok(index)
    }

    /// Joins lines, which may contain line feeds, into a text with its index.
    pub(super) fn join(lines: impl Iterator<Item: AsRef<[u8]>>) -> (Vec<u8>, LineIndex) {
        let mut text = Vec::new();
        let mut index = LineIndex::default();
        for line in lines {
            let line = line.as_ref();
            index.begin(text.len() as u64);
            if line.len() >= index.longest.1 {
                index.longest = (index.line_count, line.len());
            }
            text.extend_from_slice(line);
            text.push(b'\n');
        }
        index.text_length = text.len() as u64;
        index.offsets.extend_from_slice(&index.text_length.to_le_bytes());
        (text, index)
    }

    fn begin(&mut self, offset: u64) {
        self.line_count += 1;
        self.offsets.extend_from_slice(&offset.to_le_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offsets(text: &[u8]) -> Vec<u64> {
        let index = LineIndex::of(text).unwrap();
        let (offsets, rest) = index.offsets.as_chunks::<8>();
        assert!(rest.is_empty());
        assert_eq!(offsets.len() as u64, index.line_count + 1);
        assert_eq!(index.text_length, text.len() as u64);
        offsets.iter().map(|offset| u64::from_le_bytes(*offset)).collect()
    }

    #[test]
    fn a_last_line_counts_with_and_without_its_line_feed() {
        assert_eq!(offsets(b""), [0]);
        assert_eq!(offsets(b"\n"), [0, 1]);
        assert_eq!(offsets(b"a\nbc\n"), [0, 2, 5]);
        assert_eq!(offsets(b"a\nbc"), [0, 2, 4]);
        assert_eq!(offsets(b"\n\na"), [0, 1, 2, 3]);
    }

    #[test]
    fn lines_are_found_across_buffer_boundaries() {
        let text: Vec<u8> = (0..400_000u32).flat_map(|it| format!("{it}\n").into_bytes()).collect();
        assert!(text.len() > 2 << 20, "several pieces");
        let offsets = offsets(&text);
        assert_eq!(offsets.len(), 400_001);
        let line = |at: usize| &text[offsets[at] as usize..offsets[at + 1] as usize];
        assert_eq!(line(399_999), b"399999\n");
        assert_eq!(line(123_456), b"123456\n");
    }
}
