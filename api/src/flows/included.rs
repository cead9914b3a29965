//! Says which files of the project a step gets: those of `include`, and its scripts with those beside them.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Component, Path, PathBuf};

use client::named_files::start_of;
use proto::flow::{INPUTS_FOLDER, InputKind, InputRule};
use proto::reads::is_litter;
use template::placeholders::fill;

use super::spec::tidy;
use super::step::{InputSource, Step, StepInput};
use super::times;
use super::words::{SCRIPT_BYTES, words_of};
use crate::error::Result;
use crate::fetch::Record;

const SCRIPT_ENDINGS: [&str; 13] =
    ["sh", "bash", "py", "R", "r", "pl", "pm", "rb", "jl", "awk", "js", "lua", "jq"];

/// The scripts of a project.
#[derive(Debug)]
pub(super) struct Scripts<'a> {
    folder: &'a Path,
    fetched: &'a Record,
    /// The folders of the project that the user's `PATH` has, such as `bin`.
    on_path: Vec<PathBuf>,
}

/// Returns true if a task can have a path of the project in its own folder.
pub(super) fn keeps_its_path(path: &Path) -> bool {
    path.components().next().is_some()
        && !path.starts_with(INPUTS_FOLDER)
        && !path.starts_with("outputs")
        && path.components().all(|part| matches!(part, Component::Normal(_)))
}

fn has_ending_of_script(path: &Path) -> bool {
    path.extension().is_some_and(|ending| SCRIPT_ENDINGS.iter().any(|known| ending == *known))
}

fn is_executable(path: &Path) -> bool {
    path.metadata().is_ok_and(|found| found.is_file() && found.mode() & 0o111 != 0)
}

/// Returns true for a script, and for a package of Python.
fn is_code(path: &Path) -> bool {
    let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() <= SCRIPT_BYTES);
    is_small && (has_ending_of_script(path) || is_executable(path) && start_of(path, 2) == b"#!")
        || path.join("__init__.py").is_file()
}

impl<'a> Scripts<'a> {
    pub(super) fn of(folder: &'a Path, fetched: &'a Record) -> Scripts<'a> {
        // An empty path means the current folder.
        let real = |path: &Path| Path::new(".").join(path).canonicalize().ok();
        let project = real(folder).unwrap_or_default();
        let variable = std::env::var_os("PATH").unwrap_or_default();
        let inside = std::env::split_paths(&variable)
            .filter_map(|entry| Some(real(&entry)?.strip_prefix(&project).ok()?.to_owned()));
        // Deeper folders belong to installed software, such as a venv.
        Scripts {
            folder,
            fetched,
            on_path: inside.filter(|path| path.iter().count() <= 1).collect(),
        }
    }

    /// A result of an earlier run is no script of the project.
    fn may_bring(&self, path: &Path, step: &Step) -> bool {
        keeps_its_path(path)
            && path.to_str().is_some_and(|text| !text.contains('{'))
            && !self.fetched.has(path.as_os_str().as_bytes())
            && !step.spec.all_outputs().any(|output| path.starts_with(output))
    }

    /// Returns the code in a folder of the project.
    fn code_in(&self, folder: &Path, step: &Step) -> Vec<PathBuf> {
        let entries = fs::read_dir(Path::new(".").join(self.folder).join(folder))
            .into_iter()
            .flatten()
            .flatten();
        let names = entries.map(|entry| entry.file_name());
        let visible =
            names.filter(|name| !name.as_bytes().starts_with(b".") && !is_litter(name.as_bytes()));
        let paths = visible.map(|name| folder.join(name));
        paths
            .filter(|path| self.may_bring(path, step) && is_code(&self.folder.join(path)))
            .collect()
    }

    /// Returns the scripts and programs of the project that a step's command names.
    fn named_by(&self, step: &Step) -> BTreeSet<PathBuf> {
        let mut named = BTreeSet::new();
        for word in words_of(step).chain([step.spec.words[0].as_str()]) {
            let word = fill(word, |name| step.spec.variables.text(name));
            let path = PathBuf::from(tidy(&word));
            let local = self.folder.join(&path);
            if has_ending_of_script(&path) && local.is_file()
                || word.contains('/') && is_executable(&local)
            {
                named.insert(path);
            } else if !word.contains('/') {
                let mut places = self.on_path.iter().map(|folder| folder.join(&word));
                named.extend(places.find(|path| is_executable(&self.folder.join(path))));
            }
        }
        named.extend(
            step.spec.keys.table.get("script").and_then(|it| it.as_str()).map(|it| tidy(it).into()),
        );
        named.retain(|path| self.may_bring(path, step) && self.folder.join(path).is_file());
        named
    }

    /// Adds these files to the inputs of a step.
    pub(super) fn add_to(&self, step: &mut Step) -> Result<()> {
        let keys = &step.spec.keys;
        let mut paths =
            BTreeSet::from_iter(keys.list("include")?.iter().map(|path| PathBuf::from(tidy(path))));
        if let Some(path) = paths
            .iter()
            .find(|path| !keeps_its_path(path) || path.as_os_str().as_bytes().contains(&b'{'))
        {
            let path = if path.as_os_str().is_empty() { Path::new(".") } else { path };
            let text = format!("{path:?} cannot keep its path in a task's folder");
            return Err(keys.wrong("include", text).with_hint("make it an input"));
        }
        let named = self.named_by(step);
        let script = keys.text("script")?.map(PathBuf::from);
        let written = paths.iter().chain(&named).chain(&script).map(|path| self.folder.join(path));
        step.needs_times = step.spec.keeps_times || times::are_compared(step, written);
        let program = PathBuf::from(tidy(&step.spec.words[0]));
        if named.contains(&program)
            && (script.is_some() || step.spec.words[0].contains('/'))
            && is_executable(&self.folder.join(&program))
        {
            step.program = Some(program);
        }
        let folders = named
            .iter()
            .filter_map(|script| script.parent())
            .chain(self.on_path.iter().map(|it| &**it));
        let beside = Vec::from_iter(
            BTreeSet::from_iter(folders).into_iter().flat_map(|it| self.code_in(it, step)),
        );
        paths.extend(named.iter().cloned().chain(beside));
        let has_any = |folder: &&PathBuf| paths.iter().any(|path| path.starts_with(folder));
        step.search_path = self.on_path.iter().filter(has_any).cloned().collect();
        for path in
            paths.iter().filter(|path| path.ancestors().skip(1).all(|above| !paths.contains(above)))
        {
            let path = path.display().to_string();
            let rule =
                InputRule { name: path.clone(), kind: InputKind::Included, is_optional: false };
            step.inputs.push(StepInput {
                rule,
                key: "include".into(),
                source: InputSource::File(path),
            });
        }
        Ok(())
    }
}
