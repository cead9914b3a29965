//! Looks at the words of a step's command, and of its scripts.

use std::fs;
use std::path::Path;

use super::step::Step;

/// A larger file is not read as a script.
pub(super) const SCRIPT_BYTES: u64 = 1 << 20;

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
