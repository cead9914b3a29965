//! Finds the files of this machine that a pattern in a command may mean.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use template::pattern::{Pattern, expand_braces};
use template::shell::FileWords;

use crate::command::template::START_VARIABLE;
use crate::mirror::paths::is_hidden;

/// In the patterns of Python and many other programs, this part matches folders at any depth.
pub(crate) const ANY_DEPTH: &str = "**";

/// Returns the patterns that the shells of a filled command expand.
pub(crate) fn shell_patterns(of_shell: &FileWords) -> Vec<Vec<u8>> {
    let start = format!("${START_VARIABLE}/");
    let from_here = |text: &Vec<u8>| text.strip_prefix(start.as_bytes()).unwrap_or(text).to_vec();
    of_shell.patterns.iter().map(from_here).collect()
}

/// Returns the words that lists such as `{a,b}` give, unless the word is a file's name as it is.
pub(crate) fn without_lists(word: &[u8]) -> Vec<Vec<u8>> {
    // In the code of other languages, braces are no lists.
    let is_path =
        |text: &str| !text.contains(' ') || text.trim_start_matches('{').starts_with("../");
    let may_have_list = |text: &&str| {
        text.contains('{') && !text.contains("${") && is_path(text) && !Path::new(text).exists()
    };
    match str::from_utf8(word).ok().filter(may_have_list).and_then(expand_braces) {
        Some(texts) => texts.into_iter().map(String::into_bytes).collect(),
        None => vec![word.to_vec()],
    }
}

/// Returns the folder of a pattern such as `../*` or `../$name`, which matches the way to the current one.
/// It would bring all of a folder above, which takes `--include`.
pub(crate) fn folder_above_in(word: &Path) -> Option<&Path> {
    let part = word.file_name().filter(|part| is_pattern(part))?;
    let above = word.parent().filter(|above| above.iter().all(|part| part == ".."))?;
    let current = std::env::current_dir().ok()?;
    let on_way = current.ancestors().nth(above.iter().count().checked_sub(1)?)?.file_name()?;
    pattern_of(part).matches(on_way.as_bytes()).then_some(above)
}

/// Returns the paths that a word such as `../data/*.txt` or `../data/$name` may mean.
pub(crate) fn matches_of(folder: &Path, word: &Path) -> Vec<PathBuf> {
    // All else that a pattern in this folder matches is sent anyway.
    let begins_here = word.iter().next().is_none_or(|part| is_pattern(part) && !names_hidden(part));
    if begins_here || !word.iter().any(is_pattern) {
        return Vec::new();
    }
    let mut paths = vec![PathBuf::new()];
    for part in word {
        if !is_pattern(part) {
            paths.iter_mut().for_each(|path| path.push(part));
            continue;
        }
        if part == ANY_DEPTH {
            paths = with_all_below(folder, paths);
            continue;
        }
        let pattern = pattern_of(part);
        let inside = |path: &PathBuf| {
            let names = entries_of(&folder.join(path), names_hidden(part)).map(|it| it.file_name());
            let matching = names.filter(|name| pattern.matches(name.as_bytes()));
            Vec::from_iter(matching.map(|name| path.join(name)))
        };
        paths = paths.iter().flat_map(inside).collect();
    }
    // A link without a target may have a name that is a pattern itself.
    paths.retain(|path| folder.join(path).exists() && path != word);
    paths
}

/// Adds all that lies below these paths. Like bash, it follows no link.
fn with_all_below(folder: &Path, mut paths: Vec<PathBuf>) -> Vec<PathBuf> {
    let mut open = paths.clone();
    while let Some(path) = open.pop() {
        for entry in entries_of(&folder.join(&path), false) {
            let inner = path.join(entry.file_name());
            open.extend(entry.file_type().is_ok_and(|kind| kind.is_dir()).then(|| inner.clone()));
            paths.push(inner);
        }
    }
    paths
}

fn entries_of(folder: &Path, are_hidden: bool) -> impl Iterator<Item = fs::DirEntry> + use<> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.filter(move |entry| is_hidden(&entry.file_name()) == are_hidden)
}

fn is_pattern(part: &OsStr) -> bool {
    part.as_bytes().iter().any(|byte| b"*?[{$".contains(byte))
}

/// Returns true for a pattern such as `.env*`. A mere `.*` names nothing, and is mostly a regular expression.
fn names_hidden(part: &OsStr) -> bool {
    matches!(part.as_bytes(), [b'.', next, ..] if template::shell::is_of_name(*next))
}

/// Returns a pattern that matches all that one part of a path may mean.
fn pattern_of(part: &OsStr) -> Pattern {
    let text = part.to_string_lossy();
    // Only the task knows the value of a variable, and only its shell a class such as `[[:digit:]]`.
    let unknown = [text.find(['$', '{']), text.find("[:").and(text.find('['))];
    match unknown.into_iter().flatten().min() {
        Some(start) => Pattern::new(&format!("{}*", &text[..start])),
        None => Pattern::new(&text),
    }
}
