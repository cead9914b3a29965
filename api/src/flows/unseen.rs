//! Finds what a step's command expects, and would silently miss in a task's own folder.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs;
use std::path::{Path, PathBuf};

use node::text::first_few;

use super::spec::tidy;
use super::step::{Step, may_overlap};

/// A larger file is not read as a script.
const SCRIPT_BYTES: u64 = 1 << 20;

/// Splits a command roughly as a shell would.
pub(super) fn words_of(step: &Step) -> impl Iterator<Item = &str> {
    step.spec.words[1..].iter().flat_map(|word| words_in(word))
}

fn words_in(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter| " \t\r\n;&|()<>'\"=`".contains(letter))
}

/// Returns nothing for a folder, and for a file that is no script.
pub(super) fn text_of_script(path: &Path) -> String {
    let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() <= SCRIPT_BYTES);
    if is_small { fs::read_to_string(path).unwrap_or_default() } else { String::new() }
}

/// Returns the scripts of the project that `PATH` finds for a step's words, for those of its `scripts`, and for
/// their own. A local task runs them where they are, so nothing fails if they are not sent.
pub(super) fn scripts_on_path(
    step: &Step,
    folder: &Path,
    scripts: &BTreeSet<String>,
) -> BTreeSet<PathBuf> {
    let mut unnamed = project_on_path(folder);
    let mut found = BTreeSet::new();
    if unnamed.is_empty() {
        return found;
    }
    let mut texts = vec![step.spec.words.join(" ")];
    texts.extend(scripts.iter().map(|script| text_of_script(&folder.join(script))));
    while let Some(text) = texts.pop() {
        // A script of Python imports the modules beside it.
        let has_imports = text.contains("import ");
        for word in words_in(&text) {
            let module = has_imports.then(|| format!("{}.py", word.trim_end_matches(',')));
            for name in module.as_deref().into_iter().chain([word]) {
                if let Some(script) = unnamed.remove(OsStr::new(name)) {
                    texts.push(text_of_script(&folder.join(&script)));
                    found.insert(script);
                }
            }
        }
    }
    found
}

/// Returns the files of the project that `PATH` finds, by their names, with their paths from its folder.
fn project_on_path(folder: &Path) -> BTreeMap<OsString, PathBuf> {
    let Ok(project) = Path::new(".").join(folder).canonicalize() else { return BTreeMap::new() };
    let on_path =
        Vec::from_iter(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default()));
    let own_script = |name: OsString| {
        let found = on_path.iter().map(|folder| folder.join(&name)).find(|path| path.is_file())?;
        let inside = found.canonicalize().ok()?.strip_prefix(&project).ok()?.to_owned();
        // Deeper ones belong to installed software, such as a venv.
        (inside.iter().count() <= 2).then_some((name, inside))
    };
    // An empty part of `PATH` means the current folder.
    let folders =
        on_path.iter().filter_map(|folder| Path::new(".").join(folder).canonicalize().ok());
    let entries =
        folders.filter(|folder| folder.starts_with(&project)).flat_map(fs::read_dir).flatten();
    entries.flatten().filter_map(|entry| own_script(entry.file_name())).collect()
}

/// Returns a note on the project's files that the command names, and that are neither `included` nor its own.
pub(super) fn unsent_files(
    step: &Step,
    folder: &Path,
    included: &BTreeSet<String>,
) -> Option<String> {
    let text = step.spec.words.join(" ");
    let is_own = |path: &str| {
        let is_written =
            [">", "> ", "-o "].iter().any(|sign| text.contains(&format!("{sign}{path}")));
        is_written
            || step.spec.all_outputs().any(|output| may_overlap(output, path))
            || included.iter().any(|other| Path::new(path).starts_with(other))
    };
    let exists = |path: &str| match path.split_once("/*") {
        Some((above, _)) => !above.is_empty() && fs::read_dir(folder.join(above)).is_ok(),
        // A word without a dot or a slash is more often a subcommand.
        None => path.contains(['.', '/']) && folder.join(path).is_file(),
    };
    // After a `cd`, a relative path means another file.
    let words = words_of(step).take_while(|word| *word != "cd");
    let paths = words.filter(|word| !word.starts_with('/')).map(tidy);
    let missed = Vec::from_iter(paths.filter(|path| exists(path) && !is_own(path)));
    (!missed.is_empty()).then(|| {
        format!(
            "the tasks of {} do not see {}: name it with include",
            step.spec.name,
            first_few(missed)
        )
    })
}

/// Returns a placeholder of `remuda run` by which a step seems to mean its item, since nothing else does.
pub(super) fn placeholder_of_run(step: &Step) -> Option<&'static str> {
    let has_items = step.spec.keys.has("each-file") || step.spec.keys.has("each-line");
    let uses_item = step
        .used
        .iter()
        .any(|name| name.starts_with("input") || ["file", "path", "line"].contains(&name.as_str()));
    let has_own_braces = words_of(step).chain([step.spec.words[0].as_str()]).any(|word| {
        ["find", "xargs", "parallel", "jq", "perl", "awk"].contains(&word)
            || word.starts_with("python")
    });
    let text = step.spec.words.join(" ");
    let found = ["{}", "{.}", "{/}", "{//}", "{/.}"].into_iter().find(|form| text.contains(form));
    found.filter(|_| has_items && !uses_item && !has_own_braces)
}
