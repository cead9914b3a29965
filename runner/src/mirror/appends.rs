//! Tells whether a task has appended to a file. Two equal files of that kind are not one result.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use crate::mirror::scripts;

/// The texts that precede a file to which a shell's command appends.
const MARKS: [&str; 3] = [">>", "tee -a", "tee --append"];

/// The files to which the commands of a run append. The content of a new file does not show that.
#[derive(Default)]
pub(crate) struct Appends {
    /// They lack their folders, because a command may change its own.
    names: BTreeSet<String>,
    has_computed_name: bool,
}

impl Appends {
    pub(crate) fn add_command(&mut self, words: &[Vec<u8>]) {
        for name in appended_names(&String::from_utf8_lossy(&words.join(&b' '))) {
            self.has_computed_name |= name.contains(['$', '`', '\\']);
            self.names.insert(name);
        }
    }

    /// Adds the names in a file, if it is a shell's script. A computed one there may well be that of a log
    /// for each task, so it puts no other file in doubt.
    pub(crate) fn add_script(&mut self, path: &Path) {
        self.names.extend(appended_names(&scripts::shell_text_of(path).unwrap_or_default()));
    }

    pub(crate) fn may_reach(&self, path: &Path) -> bool {
        self.has_computed_name
            || self.names.contains(&*path.file_name().unwrap_or_default().to_string_lossy())
    }
}

fn appended_names(text: &str) -> impl Iterator<Item = String> {
    MARKS.iter().flat_map(|mark| text.split(mark).skip(1)).map(|rest| {
        let mut is_quoted = false;
        let word = String::from_iter(rest.trim_start().chars().take_while(|letter| {
            is_quoted ^= "'\"".contains(*letter);
            is_quoted || !u8::try_from(*letter).is_ok_and(template::shell::ends_word)
        }));
        word.rsplit('/').next().unwrap_or_default().replace(['\'', '"'], "")
    })
}

/// Returns true if `new` has all of `old`, and more.
pub(crate) fn continues(new: &Path, old: &Path) -> io::Result<bool> {
    if new.metadata()?.len() <= old.metadata()?.len() {
        return Ok(false);
    }
    let mut new = File::open(new)?;
    let mut old = BufReader::new(File::open(old)?);
    while let piece @ [_, ..] = old.fill_buf()? {
        let mut other = vec![0; piece.len()];
        new.read_exact(&mut other)?;
        if piece != other {
            return Ok(false);
        }
        old.consume(other.len());
    }
    Ok(true)
}
