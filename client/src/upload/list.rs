//! Turns a user's list into lines, one for each task. See `docs/reference/jobs.md` for the rules.
//!
//! A file that needs no conversion is stored as it is, without loading it into memory. See
//! `lines.rs` for the offsets.

use std::io::{BufRead, BufReader, Read, Seek};

use node::text;
use node::text::{BYTE_ORDER_MARK, NotText};
use proto::description::Invalid;

use super::error::{DraftError, LinesFrom, open_file};
use super::lines::LineIndex;

/// The maximum size of a list or table that is converted in memory.
const CONVERTED_BYTES: u64 = 4 << 30;

/// A list that was read.
#[derive(Debug)]
pub(super) struct List {
    pub(super) from: LinesFrom,
    pub(super) index: LineIndex,
    pub(super) notes: Vec<String>,
}

impl LinesFrom {
    /// Returns the name of the list for use in messages.
    pub(super) fn name(&self) -> String {
        match self {
            LinesFrom::Local(path) => path.display().to_string(),
            LinesFrom::Memory(_) => "the list".to_owned(),
        }
    }

    pub(super) fn into_bytes(self) -> Result<Vec<u8>, DraftError> {
        let name = self.name();
        let mut bytes = Vec::new();
        match self {
            LinesFrom::Memory(text) => bytes = text,
            LinesFrom::Local(path) => {
                let (mut file, metadata) = open_file("file of lines", &path)?;
                if metadata.len() > CONVERTED_BYTES {
                    let text = format!("{name} needs converting, and has more than 4 GiB");
                    return Err(Invalid::new(
                        text,
                        "save it with LF line ends, or make several jobs of it",
                    )
                    .into());
                }
                file.read_to_end(&mut bytes).map_err(DraftError::ReadLines)?;
            }
        }
        text::check_start(&bytes).map_err(|it| not_text(it, &name))?;
        Ok(bytes)
    }
}

pub(super) fn not_text(error: NotText, name: &str) -> DraftError {
    Invalid::new(error.sentence(name), error.hint(name)).into()
}

pub(super) fn read(from: LinesFrom) -> Result<List, DraftError> {
    let name = from.name();
    if let LinesFrom::Local(path) = &from {
        let (mut file, _) = open_file("file of lines", path)?;
        if let Some(oddities) = scan_clean(&mut file, &name)? {
            file.rewind().map_err(DraftError::ReadLines)?;
            return Ok(List { index: LineIndex::of(file)?, notes: oddities.notes(&name), from });
        }
    }
    let bytes = from.into_bytes()?;
    if let Some(oddities) = scan_clean(bytes.as_slice(), &name)? {
        let index = LineIndex::of(bytes.as_slice())?;
        return Ok(List { from: LinesFrom::Memory(bytes), index, notes: oddities.notes(&name) });
    }
    if bytes.contains(&0) {
        let names = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(&bytes);
        return List::of(
            names.strip_suffix(b"\0").unwrap_or(names).split(|it| *it == 0),
            Vec::new(),
        );
    }
    let count = text::lines(&bytes)
        .enumerate()
        .filter(|(_, line)| !is_blank(line))
        .last()
        .map_or(0, |(at, _)| at + 1);
    let mut oddities = Oddities::default();
    text::lines(&bytes).take(count).for_each(|line| oddities.add(line));
    let left_out = [
        (bytes.starts_with(BYTE_ORDER_MARK), "a byte order mark"),
        (bytes.contains(&b'\r'), "carriage returns at the ends of lines"),
        (text::lines(&bytes).count() > count, "empty lines at the end"),
    ];
    let left_out: Vec<&str> = left_out.iter().filter(|it| it.0).map(|it| it.1).collect();
    let mut notes = vec![format!("left out of {name}: {}", left_out.join(", "))];
    notes.extend(oddities.notes(&name));
    List::of(text::lines(&bytes).take(count), notes)
}

impl List {
    /// Builds a list from these lines, which may contain line feeds.
    pub(super) fn of<'a>(
        lines: impl Iterator<Item = &'a [u8]>,
        notes: Vec<String>,
    ) -> Result<List, DraftError> {
        let (text, index) = LineIndex::join(lines)?;
        Ok(List { from: LinesFrom::Memory(text), index, notes })
    }
}

/// Scans a list for oddities. Returns `None` if the list needs converting.
fn scan_clean(list: impl Read, name: &str) -> Result<Option<Oddities>, DraftError> {
    let mut list = BufReader::with_capacity(1 << 20, list);
    let start = list.fill_buf().map_err(DraftError::ReadLines)?;
    text::check_start(start).map_err(|it| not_text(it, name))?;
    if start.starts_with(BYTE_ORDER_MARK) {
        return Ok(None);
    }
    let mut oddities = Oddities::default();
    let mut line = Vec::new();
    let mut ends_blank = false;
    while list
        .by_ref()
        .take(CONVERTED_BYTES)
        .read_until(b'\n', &mut line)
        .map_err(DraftError::ReadLines)?
        > 0
    {
        if line.contains(&b'\r') || line.contains(&0) {
            return Ok(None);
        }
        let content = line.strip_suffix(b"\n").unwrap_or(&line);
        oddities.add(content);
        ends_blank = is_blank(content);
        line.clear();
    }
    Ok((!ends_blank).then_some(oddities))
}

fn is_blank(line: &[u8]) -> bool {
    line.iter().all(|it| b" \t\x1a".contains(it))
}

/// Likely mistakes in a list, which are reported but not corrected.
#[derive(Debug, Default)]
struct Oddities {
    line_count: u64,
    /// The number of such lines, and the number (from 1) of the first.
    empty: (u64, u64),
    spaced: (u64, u64),
    quoted: (u64, u64),
    not_utf8: (u64, u64),
}

impl Oddities {
    fn add(&mut self, line: &[u8]) {
        self.line_count += 1;
        let spaces = [" ", "\t", "\u{a0}"].map(str::as_bytes);
        let found = [
            (&mut self.empty, line.is_empty()),
            (&mut self.spaced, spaces.iter().any(|it| line.ends_with(it) || line.starts_with(it))),
            (
                &mut self.quoted,
                ["\"", "“", "„", "‘"].iter().any(|it| line.starts_with(it.as_bytes())),
            ),
            (&mut self.not_utf8, !line.is_ascii() && str::from_utf8(line).is_err()),
        ];
        for ((count, first), _) in found.into_iter().filter(|it| it.1) {
            *first = if *count == 0 { self.line_count } else { *first };
            *count += 1;
        }
    }

    fn notes(&self, name: &str) -> Vec<String> {
        let all = [
            (self.empty, "is empty, and is a task all the same"),
            (self.spaced, "begins or ends with a blank or a no-break space, which its task gets"),
            (self.quoted, "begins with a quote, which its task gets; --table reads CSV"),
            (
                self.not_utf8,
                "is not UTF-8: it has another encoding, and its task gets the same bytes",
            ),
        ];
        let note = |((count, first), text): ((u64, u64), &str)| match count {
            0 => None,
            1 => Some(format!("line {first} of {name} {text}")),
            _ => Some(format!("line {first} of {name} {text} ({count} such lines)")),
        };
        all.into_iter().filter_map(note).collect()
    }
}
