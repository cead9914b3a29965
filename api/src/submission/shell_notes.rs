//! Warns if a command counts on something of the user's shell that its tasks do not get.

use std::ffi::OsStr;
use std::path::Path;

use proto::sentence;
use proto::sentence::Sentence;

use crate::command::{Command, Program};
use crate::flags::start_of;
use crate::rows::search_path;

/// The programs that virtual environments replace.
const INTERPRETERS: [&str; 6] = ["python", "python3", "Rscript", "node", "ruby", "julia"];

/// The bytes of a script that are searched for them.
const SCRIPT_BYTES: u64 = 64 << 10;

impl Command {
    /// Returns a note if workers on this machine, whose `PATH` is given, find another program than this shell.
    #[doc(hidden)]
    #[must_use]
    pub fn note_of_path(&self, path_of_workers: &OsStr) -> Option<Sentence> {
        let has_own_path = self.image.is_some()
            || self.conda.is_some()
            || self.variables.iter().any(|(name, _)| name == "PATH");
        let own_path =
            std::env::var_os("PATH").filter(|path| !has_own_path && path != path_of_workers)?;
        // The folder counts, because the Python of a venv is a link to that of the system.
        let folder = |program: &Path| program.parent()?.canonicalize().ok();
        self.searched_programs().into_iter().find_map(|name| {
            let here = search_path(&own_path, name.as_ref())?;
            // A missing program fails its task, which says so.
            let there = search_path(path_of_workers, name.as_ref())
                .filter(|there| folder(there) != folder(&here))?;
            Some(sentence!(
                [env],
                "{name} is {} for tasks, and {} in this shell: {env} PATH gives them yours",
                there.display(),
                here.display()
            ))
        })
    }

    /// Returns true for a single task whose command lacks only an item, as it is written for xargs.
    #[doc(hidden)]
    #[must_use]
    pub fn awaits_an_item(&self) -> bool {
        let is_installed =
            matches!(self.program, Program::Path(_)) && self.local_program().is_none();
        let has_place = self.arguments.iter().any(|word| word == "{}")
            || self.arguments.iter().all(|word| word.as_encoded_bytes().starts_with(b"-"));
        is_installed
            && has_place
            && !self.has_own_tasks()
            && self.stdin.is_none()
            && self.inputs.is_empty()
    }

    fn searched_programs(&self) -> Vec<String> {
        let mut names = Vec::new();
        let script = match (&self.program, self.local_program()) {
            (Program::Script(script), _) => script.clone(),
            (_, Some(path)) => start_of(&path, SCRIPT_BYTES).unwrap_or_default(),
            (Program::Path(name), None) if !self.uploads_program => {
                names.push(name.display().to_string());
                Vec::new()
            }
            _ => Vec::new(),
        };
        if let Some(rest) = script.strip_prefix(b"#!/usr/bin/env ") {
            names
                .extend(String::from_utf8_lossy(rest).split_whitespace().next().map(str::to_owned));
        }
        for text in self
            .arguments
            .iter()
            .map(|word| word.to_string_lossy())
            .chain([String::from_utf8_lossy(&script)])
        {
            names.extend(
                text.split(|letter: char| letter.is_whitespace() || ";|&(`".contains(letter))
                    .filter(|word| INTERPRETERS.contains(word))
                    .map(str::to_owned),
            );
        }
        names
    }
}
