//! Finds the local files that a command names by absolute paths. A job does not carry these, so reuse
//! must look at them here.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use node::text::first_few;
use proto::description::{JobDescription, Program, Runtime, SCRIPTS_VARIABLE};

use crate::logic::answers::JobSummary;
use crate::source::plan_file;

const SCRIPT_EXTENSIONS: [&str; 9] = ["py", "sh", "R", "r", "pl", "rb", "jl", "js", "awk"];

/// The files in these folders differ from machine to machine.
const OF_THE_SYSTEM: [&str; 8] = ["/usr", "/bin", "/sbin", "/lib", "/etc", "/dev", "/proc", "/sys"];

/// The bytes of a script in which further paths are looked for.
const SCRIPT_BYTES: u64 = 1 << 20;

/// The files of this machine that a command names, itself or through its scripts.
#[derive(Clone, Debug, Default)]
pub(crate) struct NamedFiles {
    /// Programs and scripts, whose content counts.
    programs: Vec<PathBuf>,
    /// All others, which may be too large to read.
    data: BTreeSet<PathBuf>,
}

impl NamedFiles {
    /// `script` is the one that the job carries, if any.
    pub(crate) fn of(job: &JobDescription, script: &[u8]) -> NamedFiles {
        let mut all = NamedFiles::default();
        let Runtime::Command { program, arguments } = &job.runtime else { return all };
        if let Program::Path(path) = program {
            all.add(Path::new(OsStr::from_bytes(path)));
        }
        let values = job.environment.iter().map(|it| it.1.as_bytes());
        for text in arguments.iter().map(Vec::as_slice).chain(values) {
            all.add(Path::new(OsStr::from_bytes(text)));
            all.add_words(text);
        }
        all.add_script(script);
        all
    }

    /// Leaves out the line of the interpreter, which is a program of the workers.
    fn add_script(&mut self, script: &[u8]) {
        let skipped = usize::from(script.starts_with(b"#!"));
        self.add_words(script.splitn(skipped + 1, |it| *it == b'\n').nth(skipped).unwrap_or(b""));
    }

    /// Reads a text roughly as a shell would.
    fn add_words(&mut self, text: &[u8]) {
        let quoted = text.split(|it| b"'\"".contains(it)).filter(|it| it.contains(&b' '));
        quoted.for_each(|it| self.add(Path::new(OsStr::from_bytes(it))));
        let (mut folder, mut before, mut is_written) = (PathBuf::new(), &b""[..], false);
        let ends_word = |it: &u8| it.is_ascii_whitespace() || b";|&()<>'\"`=,".contains(it);
        for piece in text.split_inclusive(ends_word) {
            let word = piece.split(ends_word).next().unwrap_or_default();
            if !word.is_empty() {
                let path = folder.join(OsStr::from_bytes(word));
                if before == b"cd" {
                    folder = path;
                } else if !is_written {
                    self.add(&path);
                }
                (before, is_written) = (word, false);
            }
            is_written |= piece.ends_with(b">");
        }
    }

    fn add(&mut self, path: &Path) {
        let is_own = path.is_absolute() && !OF_THE_SYSTEM.iter().any(|it| path.starts_with(it));
        if !is_own || !path.is_file() || self.programs.iter().any(|it| it == path) {
            return;
        }
        let magic = start_of(path, 4);
        if magic == b"\x7fELF" {
            self.programs.push(path.to_owned());
        } else if magic.starts_with(b"#!")
            || path.extension().is_some_and(|it| SCRIPT_EXTENSIONS.iter().any(|known| it == *known))
        {
            self.programs.push(path.to_owned());
            self.add_script(&start_of(path, SCRIPT_BYTES));
        } else {
            self.data.insert(path.to_owned());
        }
    }

    /// Returns the variable that makes the programs' content a part of a job.
    pub(crate) fn variable(&self) -> Option<(String, String)> {
        let files = self.programs.iter().filter_map(|it| plan_file(it).ok());
        let files = Vec::from_iter(files.map(|it| it.file.to_string()));
        (!files.is_empty()).then(|| (SCRIPTS_VARIABLE.to_owned(), files.join(" ")))
    }

    /// Names the data that has changed since a job ended. Earlier changes may be the job's own.
    pub(crate) fn note_of_changes(&self, old: &JobSummary) -> Option<String> {
        let ended_us = (old.age.0 + old.submitted.0).saturating_sub(old.finished?.0);
        let ended = std::time::UNIX_EPOCH.elapsed().ok()?.as_micros() as i64 - ended_us as i64;
        let is_newer = |path: &&PathBuf| {
            path.metadata().is_ok_and(|it| it.ctime() * 1_000_000 + it.ctime_nsec() / 1_000 > ended)
        };
        let changed = self.data.iter().filter(is_newer).map(|it| it.display().to_string());
        let changed = Some(Vec::from_iter(changed)).filter(|it| !it.is_empty())?;
        Some(format!(
            "{} has changed since job {} ended, but is not compared; if the results depend on it, \
             give it with --input",
            first_few(changed),
            old.job
        ))
    }
}

/// Returns the first bytes of a file, or none if it cannot be read.
fn start_of(path: &Path, bytes: u64) -> Vec<u8> {
    let mut start = Vec::new();
    _ = File::open(path).and_then(|it| it.take(bytes).read_to_end(&mut start));
    start
}

/// Returns the text of a local program, if that is a script.
pub(crate) fn script_at(path: &Path) -> Vec<u8> {
    if start_of(path, 2) == b"#!" { start_of(path, SCRIPT_BYTES) } else { Vec::new() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_text_names_programs_and_data() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().display().to_string();
        let outer = format!("#!{root}/elf\n{root}/a.py {root}/outer");
        for (name, text) in
            [("a.py", ""), ("a b.py", ""), ("elf", "\x7fELF"), ("data", ""), ("outer", &outer)]
        {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        for (text, wanted) in [
            ("python3 @/a.py|sort;@/elf", "a.py elf /"),
            ("python3 '@/a b.py' <@/data", "a b.py / data"),
            ("x=$(@/elf --in=@/data)", "elf / data"),
            ("cd @ && python3 a.py >> data", "a.py /"),
            ("echo >\"@/gone\" 2>@/data; /bin/sh a.py", "/"),
            ("@/outer", "outer a.py /"),
        ] {
            let mut found = NamedFiles::default();
            found.add_words(text.replace('@', &root).as_bytes());
            let names = found
                .programs
                .iter()
                .chain([&PathBuf::from("/")])
                .chain(&found.data)
                .fold(String::new(), |all, it| {
                    format!("{all} {}", it.strip_prefix(&root).unwrap_or(it).display())
                });
            assert_eq!(names.trim(), wanted, "{text}");
        }
    }
}
