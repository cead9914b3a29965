//! Reads the items of a file or a pipe as they arrive.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead, BufReader, Read};
use std::path::Path;

use client::Code;
use node::text;
use terminal::failure::{Context, Failure};

/// More than any item, because all lines of an old Mac are read as one.
const LINE_BYTES: u64 = 16 << 20;

pub(crate) struct Lines {
    name: String,
    reader: BufReader<Box<dyn Read + Send>>,
    has_nul_ends: bool,
    has_begun: bool,
    /// True until the first note of blanks. Those of a pipe come from a program, and are meant.
    warns_of_blanks: bool,
    /// Empty lines wait here for a further one, because those at the end are traces of an editor.
    ready: VecDeque<Vec<u8>>,
}

impl Lines {
    /// Opens a file, or standard input for `-`.
    pub(crate) fn open(path: &Path, has_nul_ends: bool) -> Result<Lines, Failure> {
        let is_stdin = path == Path::new("-");
        let name = if is_stdin { "standard input".to_owned() } else { path.display().to_string() };
        let open = || {
            File::open(path).map_err(|error| Failure::usage(format!("cannot read {name}: {error}")))
        };
        let reader: Box<dyn Read + Send> = if is_stdin {
            Box::new(std::io::stdin())
        } else if path.is_file() {
            Box::new(text::decoding(open()?))
        } else {
            // The search for a byte order mark would hold back a short first item.
            Box::new(open()?)
        };
        Ok(Lines {
            name,
            reader: BufReader::new(reader),
            has_nul_ends,
            has_begun: false,
            warns_of_blanks: !is_stdin && path.is_file(),
            ready: VecDeque::new(),
        })
    }

    fn read(&mut self) -> Result<Option<Vec<u8>>, Failure> {
        let name = &self.name;
        let failed = || format!("read {name}");
        let is_first = !std::mem::replace(&mut self.has_begun, true);
        if is_first && !self.has_nul_ends {
            let start = self.reader.fill_buf().context(failed)?;
            // A terminal reports its end only once.
            if start.is_empty() {
                return Ok(None);
            }
            text::check_start(start)
                .map_err(|why| Failure::usage(why.sentence(name)).hint(why.hint(name)))?;
        }
        while self.ready.iter().rev().all(|line| line.iter().all(|byte| b" \t\x1a".contains(byte)))
        {
            let mut line = Vec::new();
            let end = if self.has_nul_ends { 0 } else { b'\n' };
            match self
                .reader
                .by_ref()
                .take(LINE_BYTES)
                .read_until(end, &mut line)
                .context(failed)? as u64
            {
                0 => return Ok(None),
                LINE_BYTES => {
                    return Err(Failure::usage(format!("an item of {name} has 16 MiB or more")));
                }
                _ => {}
            }
            let has_end = line.pop_if(|last| *last == end).is_some();
            if self.has_nul_ends {
                return Ok(Some(line));
            } else if line.contains(&0) {
                return Err(Failure::usage(format!("{name} has a NUL byte"))
                    .hint("if such bytes end its items, use -0"));
            } else if is_first && !has_end {
                self.ready.extend(text::lines(&line).map(<[u8]>::to_vec));
            } else {
                while line.pop_if(|last| *last == b'\r').is_some() {}
                self.ready
                    .push_back(line.strip_prefix(text::BYTE_ORDER_MARK).unwrap_or(&line).to_vec());
            }
        }
        let line = self.ready.pop_front();
        if line.as_ref().is_some_and(|line| line.ends_with(b" "))
            && std::mem::take(&mut self.warns_of_blanks)
        {
            terminal::output::note(
                Code::ListText,
                &format!("a line of {name} ends with a blank, which its task gets"),
            );
        }
        Ok(line)
    }
}

impl Iterator for Lines {
    type Item = Result<Vec<u8>, Failure>;

    fn next(&mut self) -> Option<Self::Item> {
        self.read().transpose()
    }
}
