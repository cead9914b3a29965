//! Tells the user what tasks have missed in their mirrors, and how to go on.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::Code;
use node::text::{first_few, quoted};
use proto::mirror::MirrorReport;
use terminal::output;

use crate::mirror::paths::relative;
use crate::mirror::selection::must_stay;

/// The most paths or patterns that a hint names.
const NAMED: usize = 10;

/// What one task has missed, by absolute paths.
#[derive(Default)]
pub(crate) struct Gaps {
    pub(crate) looked_for: Vec<PathBuf>,
    pub(crate) listed: Vec<PathBuf>,
    /// True if it may have looked for more, which its worker cannot tell.
    pub(crate) is_incomplete: bool,
}

/// What the tasks of a run have missed, from the current folder. A set stops growing when it is too long for a hint.
#[derive(Default)]
pub(crate) struct AllGaps {
    paths: BTreeSet<PathBuf>,
    /// One for the paths of each folder and ending.
    patterns: BTreeSet<PathBuf>,
    /// True if `--include` would not send one of them.
    has_unsendable: bool,
}

impl Gaps {
    pub(crate) fn of(report: &MirrorReport) -> Gaps {
        let absolute = |path: &Vec<u8>| Path::new("/").join(OsStr::from_bytes(path));
        Gaps {
            looked_for: report.looked_for.iter().map(absolute).collect(),
            listed: report.listed.iter().map(absolute).collect(),
            is_incomplete: report.has_unseen_lookups,
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.looked_for.is_empty() && self.listed.is_empty()
    }

    fn sentence(&self, current: &Path) -> String {
        let kinds = [
            ("looked for what was not sent", &self.looked_for),
            ("listed a folder that was sent only in part", &self.listed),
        ];
        let mut parts = Vec::new();
        for (what, paths) in kinds.into_iter().filter(|(_, paths)| !paths.is_empty()) {
            let words = paths.iter().map(|path| word_of(&relative(path, current)));
            parts.push(format!("has {what}: {}", first_few(words.collect())));
        }
        parts.join(", and ")
    }
}

impl AllGaps {
    /// Returns the reason why the task has no result.
    pub(crate) fn add(&mut self, gaps: &Gaps, current: &Path) -> String {
        let sentence = gaps.sentence(current);
        if self.paths.is_empty() {
            // The other tasks may take hours, and will mostly do the same.
            output::note(Code::MissedFiles, &format!("a task {sentence}"));
        }
        for path in gaps.looked_for.iter().chain(&gaps.listed) {
            self.has_unsendable |= must_stay(path);
            let way = relative(path, current);
            self.patterns.extend((self.patterns.len() <= NAMED).then(|| pattern_of(&way)));
            self.paths.extend((self.paths.len() <= NAMED).then_some(way));
        }
        format!("it {sentence}")
    }

    pub(crate) fn hint(&self) -> Option<String> {
        self.paths.first()?;
        let few = [&self.paths, &self.patterns].into_iter().find(|all| all.len() <= NAMED);
        let with = |flag: &str| match few {
            Some(paths) => paths.iter().map(|path| format!(" {flag} {}", word_of(path))).collect(),
            None => format!(" {flag} PATTERN"),
        };
        let sending = match self.has_unsendable {
            true => "keys, pipes, sockets and unreadable files are never sent; --secret gives tasks a key".into(),
            false => {
                format!("to send that, add `--resume{}` before the command", with("--include"))
            }
        };
        let allowing = with("--allow-missing");
        Some(format!(
            "{sending}; if tasks need none of it, `--resume{allowing}` takes their results"
        ))
    }
}

fn pattern_of(path: &Path) -> PathBuf {
    path.extension()
        .map_or(path.to_owned(), |ending| path.with_file_name("*").with_extension(ending))
}

/// Returns a path as one must type it in a shell.
fn word_of(path: &Path) -> String {
    match path.to_str().filter(|text| !text.contains(char::is_control)) {
        Some(text) => quoted(text),
        None => format!("$'{}'", path.as_os_str().as_bytes().escape_ascii()),
    }
}
