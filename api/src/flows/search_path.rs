//! Finds the scripts of the project that the user's `PATH` leads to, such as those in `bin/`.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::flow::SearchPath;

use super::unseen::{text_of_script, words_in};

#[derive(Debug, Default)]
pub(super) struct ScriptsOnPath {
    /// Their paths from the project's folder, by their names.
    by_name: BTreeMap<OsString, PathBuf>,
    /// The entries of `PATH` that lead to nothing but such scripts.
    own_entries: Vec<PathBuf>,
}

impl ScriptsOnPath {
    pub(super) fn of(project: &Path) -> ScriptsOnPath {
        let mut found = ScriptsOnPath::default();
        // An empty path means the current folder.
        let real = |path: &Path| Path::new(".").join(path).canonicalize().ok();
        let Some(project) = real(project) else { return found };
        let from_project = |path: &Path| Some(real(path)?.strip_prefix(&project).ok()?.to_owned());
        let variable = std::env::var_os("PATH").unwrap_or_default();
        let entries = Vec::from_iter(std::env::split_paths(&variable));
        for entry in &entries {
            // Deeper folders belong to installed software, such as a venv.
            let Some(folder) = from_project(entry).filter(|folder| folder.iter().count() <= 1)
            else {
                continue;
            };
            let mut has_other_programs = false;
            for file in fs::read_dir(project.join(&folder)).into_iter().flatten().flatten() {
                let name = file.file_name();
                let first = entries.iter().find(|other| other.join(&name).is_file());
                if first == Some(entry) && from_project(&file.path()).is_some() {
                    found.by_name.insert(name.clone(), folder.join(name));
                } else if first == Some(entry) {
                    has_other_programs = true;
                }
            }
            found
                .own_entries
                .extend((entry.is_absolute() && !has_other_programs).then(|| entry.clone()));
        }
        found
    }

    /// Returns the scripts that a command names, or one of the `included` files, or such a script in turn.
    pub(super) fn named_by(
        &self,
        command: String,
        included: &BTreeSet<String>,
        project: &Path,
    ) -> BTreeSet<PathBuf> {
        let mut named = BTreeSet::new();
        if self.by_name.is_empty() {
            return named;
        }
        let mut texts = vec![command];
        texts.extend(included.iter().map(|path| text_of_script(&project.join(path))));
        while let Some(text) = texts.pop() {
            // A script of Python imports the modules beside it.
            let has_imports = text.contains("import ");
            // A shell's script may name its sibling as `$(dirname $0)/NAME`, and a makefile a program as `@NAME`.
            for word in words_in(&text).map(|word| word.trim_matches(['/', '@', ','])) {
                let module = has_imports.then(|| format!("{word}.py"));
                let names = module.as_deref().into_iter().chain([word]);
                for script in names.filter_map(|name| self.by_name.get(OsStr::new(name))) {
                    if named.insert(script.clone()) {
                        texts.push(text_of_script(&project.join(script)));
                    }
                }
            }
        }
        named
    }

    /// Returns the changes of `PATH` for a task that gets these files and folders.
    pub(super) fn search_path(&self, included: &BTreeSet<String>) -> SearchPath {
        let is_sent = |script: &&PathBuf| included.iter().any(|path| script.starts_with(path));
        let folders = self.by_name.values().filter(is_sent).filter_map(|script| script.parent());
        let bytes = |path: &Path| path.as_os_str().as_bytes().to_vec();
        SearchPath {
            added: BTreeSet::from_iter(folders).into_iter().map(bytes).collect(),
            removed: self.own_entries.iter().map(|entry| bytes(entry)).collect(),
        }
    }
}
