//! Turns a user's list into lines, one for each task. See `docs/reference/jobs.md` for the rules.
//!
//! A file that needs no conversion is stored as it is, without loading it into memory.
use std::io::{self, BufRead, BufReader, Read, Seek};
use std::path::PathBuf;
use std::sync::Arc;

use client::{LineIndex, TaskList};
use node::text;
use node::text::BYTE_ORDER_MARK;
use proto::sentence;
use proto::sentence::Sentence;

use super::{CONVERTED_BYTES, RowSource, open_list};
use crate::error::{Error, Result};

#[derive(Clone, Debug)]
pub(crate) enum PlannedLines {
    /// A file that needs no conversion. It is stored without loading it into memory.
    Local {
        path: PathBuf,
        index: Arc<LineIndex>,
    },
    Memory(Arc<TaskList>),
}

impl PlannedLines {
    pub(crate) fn index(&self) -> &LineIndex {
        match self {
            PlannedLines::Local { index, .. } => index,
            PlannedLines::Memory(list) => &list.index,
        }
    }
}

/// Returns the lines, and notes on likely mistakes in them.
pub(crate) fn read(source: RowSource) -> Result<(PlannedLines, Vec<Sentence>)> {
    if let RowSource::Local(path) = &source {
        let (mut file, _) = open_list(path)?;
        let unreadable = |error| Error::unreadable("list", path, &error);
        if let Some(oddities) = scan_clean(&mut file).map_err(unreadable)? {
            let index =
                file.rewind().and_then(|()| LineIndex::of(file)).map_err(unreadable)?.into();
            let notes = oddities.notes(&source.name(""));
            return Ok((PlannedLines::Local { path: path.clone(), index }, notes));
        }
    }
    let (list, notes) = read_into_memory(source)?;
    Ok((PlannedLines::Memory(list.into()), notes))
}

pub(crate) fn read_into_memory(source: RowSource) -> Result<(TaskList, Vec<Sentence>)> {
    let name = source.name("the list");
    let bytes = source.into_text(&name)?;
    if bytes.contains(&0) {
        let items = bytes.strip_suffix(b"\0").unwrap_or(&bytes).split(|byte| *byte == 0);
        return Ok((TaskList::of(None, items), Vec::new()));
    }
    let filled = text::lines(&bytes).zip(1..).filter(|(line, _)| !is_blank(line));
    let count = filled.last().map_or(0, |(_, number)| number);
    let mut oddities = Oddities::default();
    text::lines(&bytes).take(count).for_each(|line| oddities.add(line));
    Ok((TaskList::of(None, text::lines(&bytes).take(count)), oddities.notes(&name)))
}

/// Scans a list for oddities. Returns `None` if the list needs converting.
fn scan_clean(list: impl Read) -> io::Result<Option<Oddities>> {
    let mut list = BufReader::with_capacity(1 << 20, list);
    let start = list.fill_buf()?;
    if start.starts_with(BYTE_ORDER_MARK) || text::check_start(start).is_err() {
        return Ok(None);
    }
    let mut oddities = Oddities::default();
    let mut line = Vec::new();
    let mut ends_blank = false;
    while list.by_ref().take(CONVERTED_BYTES).read_until(b'\n', &mut line)? > 0 {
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

    fn notes(&self, name: &str) -> Vec<Sentence> {
        let all = [
            (self.empty, "is empty, and is a task all the same".into()),
            (
                self.spaced,
                "begins or ends with a blank or a no-break space, which its task gets".into(),
            ),
            (
                self.quoted,
                sentence!([table], "begins with a quote, which its task gets; {table} reads CSV"),
            ),
            (
                self.not_utf8,
                "is not UTF-8: it has another encoding, and its task gets the same bytes".into(),
            ),
        ];
        let note = |((count, first), text): ((u64, u64), Sentence)| {
            let note = Sentence::from(format!("line {first} of {name} ")) + text;
            match count {
                0 => None,
                1 => Some(note),
                _ => Some(note + format!(" ({count} such lines)")),
            }
        };
        all.into_iter().filter_map(note).collect()
    }
}
