//! Finds what a step's command expects, and would silently miss in a task's own folder.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use node::text::first_few;

use super::spec::tidy;
use super::step::{Step, may_overlap};

/// Splits a command roughly as a shell would.
pub(super) fn words_of(step: &Step) -> impl Iterator<Item = &str> {
    let words = step.spec.words[1..].iter();
    words.flat_map(|word| word.split(|letter| " \t\n;&|()<>'\"=`".contains(letter)))
}

/// Returns the script of the project that `PATH` finds for a word, by its path from the project's folder.
pub(super) fn script_on_path(folder: &Path, word: &str) -> Option<PathBuf> {
    if word.is_empty() || word.contains('/') {
        return None;
    }
    let folders = std::env::var_os("PATH")?;
    let found = std::env::split_paths(&folders)
        .map(|on_path| on_path.join(word))
        .find(|path| path.is_file())?;
    let real = found.canonicalize().ok()?;
    let inside = real.strip_prefix(Path::new(".").join(folder).canonicalize().ok()?).ok()?;
    // Deeper ones belong to installed software, such as a venv.
    (inside.iter().count() <= 2).then(|| inside.to_owned())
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
    let paths = words_of(step).filter(|word| !word.starts_with('/')).map(tidy);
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
