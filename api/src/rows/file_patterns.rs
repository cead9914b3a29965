//! Finds the files that a pattern of `--each-file` matches.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use proto::sentence;
use proto::sentence::Sentence;
use template::pattern::{ALTERNATIVES, Pattern, expand_braces};

use crate::error::{Error, Result};

const WILDCARDS: [char; 3] = ['*', '?', '['];

/// With a backslash, a part of a pattern matches a wildcard itself.
const SPECIAL: [char; 4] = ['*', '?', '[', '\\'];

/// Fails if there is no match.
pub(crate) fn matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let files = any_matches(pattern)?;
    if files.is_empty() {
        return Err(wrong(pattern, "matches no file").with_hint(
            "write a pattern in quotes, such as 'photos/*.png'; one that ends with / matches folders",
        ));
    }
    Ok(files)
}

/// Returns the files of a pattern of `--each-file`, with a note. One with a wildcard may have none.
pub fn files_like(pattern: &str) -> Result<(Vec<PathBuf>, Option<String>)> {
    let mut lists = pattern.split('{').skip(1).filter_map(|rest| rest.split('}').next());
    // Bash would find files for these, so their lack says nothing about the folder.
    let is_unknown =
        pattern.ends_with("**") || pattern.contains("[:") || lists.any(|list| list.contains(".."));
    let may_be_empty = pattern.contains(WILDCARDS) && !is_unknown;
    let files = if may_be_empty { any_matches(pattern)? } else { matches(pattern)? };
    let of_none = files.is_empty().then(|| wrong(pattern, "matches no file").to_string());
    Ok((files, of_none.or_else(|| note_of_namesake(pattern).map(|note| note.text))))
}

fn any_matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let mut files = plain_matches(pattern)?;
    // Braces may also be a part of names.
    if files.is_empty() && pattern.contains('{') {
        let too_many = || wrong(pattern, &format!("has more than {ALTERNATIVES} alternatives"));
        for alternative in expand_braces(pattern).ok_or_else(too_many)? {
            let found = plain_matches(&alternative)?;
            if found.is_empty() && !alternative.contains(WILDCARDS) {
                return Err(wrong(&alternative, "matches no file"));
            }
            files.extend(found);
        }
    }
    Ok(files)
}

/// Warns if a file is named like a pattern, as a shell leaves one when nothing has matched.
pub(crate) fn note_of_namesake(pattern: &str) -> Option<Sentence> {
    (pattern.contains('*') && Path::new(pattern).exists()).then(|| {
        sentence!(
            [each_file],
            "a file has the name {pattern:?}, so {each_file} takes only that one"
        )
    })
}

/// Finds a program in the folders of a value of `PATH`.
pub(crate) fn search_path(paths: &std::ffi::OsStr, program: &Path) -> Option<PathBuf> {
    std::env::split_paths(paths).map(|folder| folder.join(program)).find(|path| path.is_file())
}

fn wrong(pattern: &str, why: &str) -> Error {
    Error::invalid(sentence!([each_file], "{each_file} {pattern:?} {why}"))
}

/// Walks by itself, because `glob::glob` cannot handle a name that is not UTF-8.
fn plain_matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let whole = crate::local::home::with_home(pattern.as_bytes());
    // The name of a file that exists may look like a pattern.
    let is_literal = whole.exists();
    let whole = whole.to_string_lossy();
    let parts = whole.split_terminator('/').skip_while(|part| *part == ".");
    let mut parts = parts.peekable();
    let mut paths = vec![PathBuf::from(if whole.starts_with('/') { "/" } else { "" })];
    while let Some(part) = parts.next() {
        if is_literal || !part.contains(SPECIAL) {
            paths.iter_mut().for_each(|path| path.push(part));
        } else if part == "**" {
            let below = folders_below(&paths)?;
            // At the end, it means only the folders below.
            paths.retain(|_| parts.peek().is_some());
            paths.extend(below);
        } else {
            paths = entries_like(&Pattern::of_name(part), &paths)?;
        }
    }
    if Path::new(&*whole) == "." {
        paths = vec![".".into()];
    }
    let wants_folders = pattern.ends_with('/');
    paths.retain(|path| path.symlink_metadata().is_ok() && path.is_dir() == wants_folders);
    let mut folders = paths.iter().flat_map(|path| path.ancestors().skip(1));
    if pattern.contains("**")
        && let Some(link) = folders.find(|above| is_circle(above))
    {
        return Err(wrong(pattern, &format!("follows the link {link:?} in a circle"))
            .with_hint("remove it, or name the folders without **"));
    }
    Ok(paths)
}

fn entries_like(name: &Pattern, folders: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for folder in folders {
        let listed = Path::new(".").join(folder);
        if !listed.is_dir() {
            continue;
        }
        let cannot_list = |error| Error::cannot(format!("list {}", listed.display()), &error);
        for entry in listed.read_dir().map_err(cannot_list)? {
            let found = entry.map_err(cannot_list)?.file_name();
            if name.matches(found.as_bytes()) {
                paths.push(folder.join(found));
            }
        }
    }
    Ok(paths)
}

fn folders_below(folders: &[PathBuf]) -> Result<Vec<PathBuf>> {
    let any = Pattern::of_name("*");
    let mut all = Vec::new();
    let mut level = folders.to_vec();
    // One round shows whether a circle leads to a match.
    let circles_again = |path: &Path| is_circle(path) && path.ancestors().skip(1).any(is_circle);
    while !level.is_empty() {
        level = entries_like(&any, &level)?;
        level.retain(|path| path.is_dir() && !circles_again(path));
        all.extend_from_slice(&level);
    }
    Ok(all)
}

/// Returns true for a link to a folder that holds it.
fn is_circle(path: &Path) -> bool {
    let around = || std::path::absolute(path).ok()?.parent()?.canonicalize().ok();
    path.is_symlink()
        && around()
            .zip(path.canonicalize().ok())
            .is_some_and(|(around, target)| around.starts_with(target))
}

#[cfg(test)]
mod tests {
    use std::ffi::OsStr;
    use std::fs;

    use super::*;

    #[test]
    fn matches_are_those_of_the_glob_crate_and_names_need_not_be_utf_8() {
        let place = tempfile::tempdir().unwrap();
        for file in ["a.txt", "b.doc", ".c.txt", "d/e.txt", "d/f/g.txt", "d/.h/i.txt", "j/k"] {
            let file = place.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }
        std::os::unix::fs::symlink("d/f", place.path().join("link")).unwrap();
        std::os::unix::fs::symlink("nowhere", place.path().join("broken.txt")).unwrap();
        let found = |pattern: &str| {
            let paths = plain_matches(&format!("{}/{pattern}", place.path().display())).unwrap();
            std::collections::BTreeSet::from_iter(paths.into_iter().map(PathBuf::into_os_string))
        };
        let options =
            glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
        let parts = ["*", "**", "d", "?", "*.txt", "[!a]*", ".h", "k"];
        let pairs = parts.iter().flat_map(|first| parts.map(|next| format!("{first}/{next}")));
        for start in pairs.chain(parts.map(String::from)).chain(["d/../?".into(), "d/./?".into()]) {
            for pattern in [format!("{start}/"), format!("{start}/*.txt"), start] {
                // That crate takes `**` before a literal name for a wildcard, which passes over hidden ones.
                if pattern.starts_with("**/.h") {
                    continue;
                }
                let whole = format!("{}/{pattern}", place.path().display());
                let paths = glob::glob_with(&whole, options).unwrap().flatten();
                let paths = paths.filter(|path| path.is_dir() == pattern.ends_with('/'));
                let wanted = paths.map(PathBuf::into_os_string).collect();
                assert_eq!(found(&pattern), wanted, "{pattern}");
            }
        }
        let odd = place.path().join(OsStr::from_bytes(b"caf\xe9.doc"));
        fs::write(&odd, "").unwrap();
        assert_eq!(found("c*.doc"), [odd.into_os_string()].into());
    }
}
