//! Finds the files that a pattern of `--each-file` matches.

use std::path::{Path, PathBuf};

use node::pattern::{ALTERNATIVES, expand_braces};

use crate::error::{Error, Result};

/// Fails if there is no match.
pub(crate) fn matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let mut files = plain_matches(pattern)?;
    // Braces may also be a part of names.
    if files.is_empty() && pattern.contains('{') {
        let too_many = || wrong(pattern, &format!("has more than {ALTERNATIVES} alternatives"));
        for alternative in expand_braces(pattern).ok_or_else(too_many)? {
            let found = plain_matches(&alternative)?;
            if found.is_empty() && !alternative.contains(['*', '?', '[']) {
                return Err(wrong(&alternative, "matches no file"));
            }
            files.extend(found);
        }
    }
    if files.is_empty() {
        return Err(wrong(pattern, "matches no file").with_hint(
            "write a pattern in quotes, such as 'photos/*.png'; one that ends with / matches folders",
        ));
    }
    Ok(files)
}

/// Warns if a file is named like a pattern, as a shell leaves one when nothing has matched.
pub(super) fn note_of_namesake(pattern: &str) -> Option<String> {
    (pattern.contains('*') && Path::new(pattern).exists())
        .then(|| format!("a file has the name {pattern:?}, so --each-file takes only that one"))
}

/// Finds a program in the folders of a value of `PATH`.
pub(super) fn search_path(paths: &std::ffi::OsStr, program: &Path) -> Option<PathBuf> {
    std::env::split_paths(paths).map(|folder| folder.join(program)).find(|path| path.is_file())
}

fn wrong(pattern: &str, why: &str) -> Error {
    Error::invalid(format!("--each-file {pattern:?} {why}"))
}

fn plain_matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let options =
        glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
    // The name of a file that exists may look like a pattern.
    let path = crate::local::home::with_home(pattern.as_bytes());
    let text = path.to_string_lossy();
    let text = if path.exists() { glob::Pattern::escape(&text) } else { text.into_owned() };
    let found = glob::glob_with(&text, options)
        .map_err(|error| wrong(pattern, &format!("is wrong: {}", error.msg)))?;
    let wants_folders = pattern.ends_with('/');
    let mut files = Vec::new();
    for path in found {
        let path = path.map_err(|error| {
            Error::cannot(format!("list {}", error.path().display()), error.error())
        })?;
        if pattern.contains("**")
            && let Some(link) = path.ancestors().skip(1).find(|above| is_circle(above))
        {
            return Err(wrong(pattern, &format!("follows the link {link:?} in a circle"))
                .with_hint("remove it, or name the folders without **"));
        }
        files.extend((path.is_dir() == wants_folders).then_some(path));
    }
    Ok(files)
}

/// Returns true for a link to a folder that holds it.
fn is_circle(path: &Path) -> bool {
    let around = || std::path::absolute(path).ok()?.parent()?.canonicalize().ok();
    path.is_symlink()
        && around()
            .zip(path.canonicalize().ok())
            .is_some_and(|(around, target)| around.starts_with(target))
}
