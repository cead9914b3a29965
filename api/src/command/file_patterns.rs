//! Finds the files that a pattern of `--each-file` matches.

use std::path::{Path, PathBuf};

use crate::error::{Error, Result};

/// The most patterns that lists in braces may give.
const ALTERNATIVES: usize = 1_000;

/// Fails if there is no match.
pub(super) fn matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let mut files = plain_matches(pattern)?;
    // Braces may also be a part of names.
    if files.is_empty() && pattern.contains('{') {
        for alternative in alternatives(pattern)? {
            files.extend(plain_matches(&alternative)?);
        }
    }
    if files.is_empty() {
        return Err(wrong(pattern, "matches no file").with_hint(
            "write a pattern in quotes, such as 'photos/*.png'; one that ends with / matches folders",
        ));
    }
    Ok(files)
}

fn wrong(pattern: &str, why: &str) -> Error {
    Error::invalid(format!("--each-file {pattern:?} {why}"))
}

/// Expands lists such as `{png,jpg}`, the innermost first.
fn alternatives(pattern: &str) -> Result<Vec<String>> {
    let mut open = vec![pattern.to_owned()];
    let mut expanded = Vec::new();
    while let Some(text) = open.pop() {
        if let Some((head, after)) = text.split_once('}')
            && let Some((before, list)) = head.rsplit_once('{')
        {
            open.extend(list.split(',').map(|word| format!("{before}{word}{after}")));
        } else {
            expanded.push(text);
        }
        if open.len() + expanded.len() > ALTERNATIVES {
            return Err(wrong(pattern, &format!("has more than {ALTERNATIVES} alternatives")));
        }
    }
    Ok(expanded)
}

fn plain_matches(pattern: &str) -> Result<Vec<PathBuf>> {
    let options =
        glob::MatchOptions { require_literal_leading_dot: true, ..glob::MatchOptions::new() };
    // The name of a file that exists may look like a pattern.
    let path = crate::home::with_home(pattern.as_bytes());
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
