//! Finds all errors in a configuration file; a daemon stops at the first.
//!
//! The check reads the file as a daemon would, records the error, removes the offending value and
//! reads again. It ignores the environment and does not test whether folders or addresses are
//! usable.

use std::path::Path;

use serde::de::DeserializeOwned;

use super::origin::Origin;
use super::read::{Entry, Reader, Setting, Table};
use super::{ConfigError, read};

/// Returns all errors in a tier's configuration file; `T` is a struct of tables. The errors are in
/// line order, with missing keys last.
#[must_use]
pub fn check<T: DeserializeOwned>(path: &Path) -> Vec<ConfigError> {
    let tables = read::fields_of::<T>().iter();
    check_into::<T>(path, tables.map(|table| ((*table).to_owned(), Entry::table())).collect())
}

/// Returns all errors in a file that has only top-level keys.
#[must_use]
pub fn check_flat<T: DeserializeOwned>(path: &Path) -> Vec<ConfigError> {
    check_into::<T>(path, Table::new())
}

fn check_into<T: DeserializeOwned>(path: &Path, mut settings: Table) -> Vec<ConfigError> {
    if let Err((first, rest)) = read::file(path, &mut settings) {
        let mut found: Vec<ConfigError> = std::iter::once(first).chain(rest).collect();
        found.sort_by_key(line_of);
        return found;
    }
    let mut found = Vec::new();
    // The loop terminates because each iteration removes a value or inserts a missing one.
    while let Err(error) = read_once::<T>(&mut settings, path) {
        let goes_on = match &error {
            ConfigError::Value { origin: Origin::File { .. }, key, .. } => {
                let parts: Vec<&str> = key.split('.').collect();
                read::remove(&mut settings, &parts).is_some()
            }
            ConfigError::Missing { key, .. } => {
                let parts: Vec<&str> = key.split('.').collect();
                let entry = match parts.as_slice() {
                    [_] => Entry::table(),
                    _ => Entry { setting: Setting::Text("any".into()), origin: Origin::Default },
                };
                read::set(&mut settings, &parts, entry).is_ok()
            }
            // The inserted placeholder is not valid for this key.
            _ => break,
        };
        if !follows(&error, &found) {
            found.push(error);
        }
        if !goes_on {
            break;
        }
    }
    found.sort_by_key(line_of);
    found
}

/// Returns the line of an error, or `usize::MAX` so that errors without a line sort last.
fn line_of(error: &ConfigError) -> usize {
    match error {
        ConfigError::Value { origin: Origin::File { line, .. }, .. }
        | ConfigError::Syntax { line, .. } => *line,
        _ => usize::MAX,
    }
}

/// Deserializes the tree and leaves it unchanged.
fn read_once<T: DeserializeOwned>(settings: &mut Table, path: &Path) -> Result<(), ConfigError> {
    let root = Entry { setting: Setting::Table(std::mem::take(settings)), origin: Origin::Default };
    let read = T::deserialize(Reader::root(&root)).map_err(|wrong| wrong.finish(Some(path)));
    if let Setting::Table(table) = root.setting {
        *settings = table;
    }
    read.map(drop)
}

/// Returns true if a value is missing only because the check removed it or its table.
fn follows(error: &ConfigError, found: &[ConfigError]) -> bool {
    let ConfigError::Missing { key: missing, .. } = error else { return false };
    found.iter().any(|before| match before {
        ConfigError::Value { key, .. } => missing
            .strip_prefix(key.as_str())
            .is_some_and(|it| it.is_empty() || it.starts_with('.')),
        _ => false,
    })
}
