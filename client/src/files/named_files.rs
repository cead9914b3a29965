//! Finds the programs that a command names by absolute paths. They count for reuse at once, because a task that
//! still runs has no trace yet.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::File;
use std::io::Read;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::description::{
    IN_START_FOLDER, JobDescription, Labels, Options, Program, Runtime, SCRIPTS_VARIABLE, Start,
};
use proto::ids::FileId;
use template::substitute;

use crate::files::source::plan_file;

const SCRIPT_EXTENSIONS: [&str; 11] =
    ["py", "sh", "bash", "R", "r", "pl", "pm", "rb", "jl", "js", "awk"];

/// The files in these folders differ from machine to machine.
const OF_THE_SYSTEM: [&str; 8] = ["/usr", "/bin", "/sbin", "/lib", "/etc", "/dev", "/proc", "/sys"];

/// The bytes of a script in which paths and variables are looked for.
pub const SCRIPT_BYTES: u64 = 1 << 20;

/// The variables with a task's number.
pub const NUMBERS: [&str; 2] = ["REMUDA_INDEX", "REMUDA_TASK"];

/// The paths of this machine that a command names, itself or through its scripts.
#[derive(Clone, Debug, Default)]
pub struct NamedFiles {
    /// The local folder of which tasks have a copy, or in which they run.
    start: Option<PathBuf>,
    /// The scripts that have been read.
    read: BTreeSet<PathBuf>,
    /// The programs and scripts at absolute paths, which count.
    programs: BTreeSet<PathBuf>,
}

/// Reads the program of a job that runs in a local folder. An earlier job may still have to make it.
#[must_use]
pub fn program_in_place(runtime: &Runtime, start: &Start) -> Option<FileId> {
    let Start::InPlace(folder) = start else { return None };
    let Runtime::Command { program: Program::Path(path), .. } = runtime else { return None };
    let file = path_of(folder).join(path_of(path.strip_prefix(IN_START_FOLDER).unwrap_or(path)));
    // A bare name is a program on the workers' PATH.
    if !path.contains(&b'/') || !file.is_file() {
        return None;
    }
    Some(plan_file(&file).ok()?.file)
}

impl NamedFiles {
    /// `script` is the one that the job carries, if any.
    pub fn of(job: &JobDescription, script: &[u8], start: Option<&[u8]>) -> NamedFiles {
        let start = start.map(|it| path_of(it).to_owned());
        let mut all = NamedFiles { start, ..NamedFiles::default() };
        let Runtime::Command { program, arguments } = &job.runtime else { return all };
        if let Program::Path(path) = program {
            all.add(path_of(path.strip_prefix(IN_START_FOLDER).unwrap_or(path)));
        }
        let values = job.environment.iter().map(|it| it.1.as_bytes());
        for text in arguments.iter().map(Vec::as_slice).chain(values) {
            all.add_words(text);
        }
        all.add_script(script);
        all
    }

    /// Adds the programs that a local script names, although the job carries that script itself.
    pub fn add_carried(&mut self, path: &Path) {
        if is_script(path) && self.read.insert(path.to_owned()) {
            self.add_script(&start_of(path, SCRIPT_BYTES));
        }
    }

    /// Returns true if one of the scripts has this word.
    pub(crate) fn has_word(&self, word: &str) -> bool {
        self.read.iter().any(|path| has(&start_of(path, SCRIPT_BYTES), word))
    }

    /// Leaves out the line of the interpreter, which is a program of the workers.
    fn add_script(&mut self, script: &[u8]) {
        let skipped = usize::from(script.starts_with(b"#!"));
        self.add_words(script.splitn(skipped + 1, |it| *it == b'\n').nth(skipped).unwrap_or(b""));
    }

    /// Reads a text roughly as a shell would.
    fn add_words(&mut self, text: &[u8]) {
        let home = [std::env::var_os("HOME").unwrap_or_default().as_bytes(), b"/"].concat();
        let homes = ["~/", "$HOME/", "${HOME}/"].map(|it| (it, &home[..]));
        let text = substitute(text, &homes, usize::MAX).unwrap_or_default();
        let quoted = text.split(|it| b"'\"".contains(it)).map(path_of);
        quoted
            .filter(|it| it.as_os_str().as_bytes().contains(&b' ') && it.exists())
            .for_each(|it| self.add(it));
        let mut folder = PathBuf::new();
        let mut is_entered = false;
        let mut is_written = false;
        for piece in text.split_inclusive(ends_word) {
            let word = piece.split(ends_word).next().unwrap_or_default();
            // A path may follow a flag at once, as in `-I/opt/lib`.
            let flag = word.iter().take_while(|it| word[0] == b'-' && **it != b'/').count();
            if let word @ [_, ..] = &word[flag..] {
                let path = folder.join(path_of(word));
                if !is_written && (word[0] == b'/' || path.is_file() || path.is_relative()) {
                    self.add(&path);
                }
                folder = if is_entered { path } else { folder };
                (is_entered, is_written) = (word == b"cd" || word == b"pushd", false);
            }
            is_written |= piece.ends_with(b">");
        }
    }

    fn add(&mut self, path: &Path) {
        if path.is_relative() {
            if let Some(start) = &self.start {
                self.add_carried(&start.join(path));
            }
            return;
        }
        if OF_THE_SYSTEM.iter().any(|it| path.starts_with(it)) {
            return;
        }
        if is_script(path) || start_of(path, 4) == b"\x7fELF" {
            self.programs.insert(path.to_owned());
            self.add_carried(path);
        }
    }

    /// Returns the variable that makes the programs a part of a job. The time of the last change counts
    /// too: tasks may have run an edit that was taken back since.
    pub fn variable(&self) -> Option<(String, String)> {
        let state = |path: &PathBuf| {
            let file = plan_file(path).ok()?.file;
            let now = path.metadata().ok()?;
            let number = number_in(&start_of(path, SCRIPT_BYTES)).unwrap_or_default();
            Some(format!("{file},{}.{},{number}", now.ctime(), now.ctime_nsec()))
        };
        let states = Vec::from_iter(self.programs.iter().filter_map(state));
        (!states.is_empty()).then(|| (SCRIPTS_VARIABLE.to_owned(), states.join(" ")))
    }
}

/// Returns the local folder of `--workdir` or `--in-place`.
pub fn local_start<'a>(options: &'a Options, labels: &'a Labels) -> Option<&'a [u8]> {
    if let Start::InPlace(folder) = &options.start {
        Some(folder)
    } else {
        labels.workdir.as_deref()
    }
}

fn ends_word(byte: &u8) -> bool {
    byte.is_ascii_whitespace() || b"\0;|&()<>'\"`=,:{}*".contains(byte)
}

/// Splits a text roughly as a shell would.
pub fn words(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    text.split(ends_word).filter(|it| !it.is_empty())
}

pub fn has(text: &[u8], word: &str) -> bool {
    text.windows(word.len()).any(|it| it == word.as_bytes())
}

/// Returns the name of a variable with the task's number, if a text has one.
pub fn number_in(text: &[u8]) -> Option<&'static str> {
    NUMBERS.into_iter().find(|it| has(text, it))
}

pub fn has_name_of_script(path: &Path) -> bool {
    path.extension().is_some_and(|it| SCRIPT_EXTENSIONS.iter().any(|known| it == *known))
}

/// Returns the text of a local program, if that is a script.
pub fn script_at(path: &Path) -> Vec<u8> {
    if is_script(path) { start_of(path, SCRIPT_BYTES) } else { Vec::new() }
}

pub fn path_of(bytes: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(bytes))
}

fn is_script(path: &Path) -> bool {
    path.is_file() && (has_name_of_script(path) || start_of(path, 2) == b"#!")
}

/// Returns the first bytes of a file, or none if it cannot be read. Opening a pipe would block.
pub fn start_of(path: &Path, bytes: u64) -> Vec<u8> {
    let mut start = Vec::new();
    if path.is_file() {
        _ = File::open(path).and_then(|it| it.take(bytes).read_to_end(&mut start));
    }
    start
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_shell_text_names_programs() {
        let folder = tempfile::tempdir().unwrap();
        let root = folder.path().display().to_string();
        let outer = format!("#!{root}/elf\n{root}/a.py {root}/outer");
        for (name, text) in
            [("a.py", ""), ("a b.py", ""), ("elf", "\x7fELF"), ("data", ""), ("outer", &outer)]
        {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        for (text, programs) in [
            ("python3 @/a.py|sort;@/elf", "@/a.py @/elf"),
            ("python3 '@/a b.py' <@/data", "@/a b.py"),
            ("x=$(@/elf --in=@/data); ${S:-@/a.py}", "@/a.py @/elf"),
            ("cd -- @ && python3 a.py >> data", "@/a.py"),
            ("cat @/*.txt @/{m}.py", ""),
            ("echo 2>@/data; /bin/sh a.py; sed /end/d /tmp/none-such", ""),
            ("sh outer", "@/a.py @/outer"),
        ] {
            let mut found = NamedFiles { start: Some(folder.path().into()), ..Default::default() };
            found.add_words(text.replace('@', &root).as_bytes());
            let shown = |paths: &BTreeSet<PathBuf>| {
                Vec::from_iter(paths.iter().map(|it| it.to_str().unwrap()))
                    .join(" ")
                    .replace(&root, "@")
            };
            assert_eq!(shown(&found.programs), programs, "{text}");
        }
    }
}
