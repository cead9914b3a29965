//! Finds what a step's command expects, and would silently miss in a task's own folder.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use node::text::first_few;

use super::spec::tidy;
use super::step::{Step, may_overlap};
use crate::fetch::Record;

/// A larger file is not read as a script.
const SCRIPT_BYTES: u64 = 1 << 20;

/// Splits a command roughly as a shell would.
pub(super) fn words_of(step: &Step) -> impl Iterator<Item = &str> {
    step.spec.words[1..].iter().flat_map(|word| words_in(word))
}

pub(super) fn words_in(text: &str) -> impl Iterator<Item = &str> {
    text.split(|letter| " \t\r\n;&|()<>'\"=`".contains(letter))
}

/// Returns nothing for a folder, and for a file that is no script.
pub(super) fn text_of_script(path: &Path) -> String {
    let is_small = path.metadata().is_ok_and(|file| file.is_file() && file.len() <= SCRIPT_BYTES);
    if is_small { fs::read_to_string(path).unwrap_or_default() } else { String::new() }
}

/// Returns a note on the project's files that the command names, and that are neither `included` nor its own.
pub(super) fn unsent_files(
    step: &Step,
    folder: &Path,
    included: &BTreeSet<String>,
    fetched: &Record,
) -> Option<String> {
    let text = step.spec.words.join(" ");
    let is_own = |path: &str| {
        let is_written =
            [">", "> ", "-o "].iter().any(|sign| text.contains(&format!("{sign}{path}")));
        is_written
            || fetched.has(path.as_bytes())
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
    if has_items && !uses_item && !has_own_braces { found } else { None }
}
