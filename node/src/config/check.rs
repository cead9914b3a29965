//! Finds all errors in a configuration file; a daemon stops at the first.
//!
//! The check reads the file as a daemon would, records the error, removes the offending value and
//! reads again. It ignores the environment and does not test whether folders or addresses are
//! usable.

use std::path::Path;

use figment::value::Dict;
use serde::de::DeserializeOwned;

use super::ConfigError;
use super::layers::Layers;
use super::origin::Origin;

/// Returns all errors in a tier's configuration file; `T` is a struct of tables. The errors are in
/// line order, with missing keys last.
#[must_use]
pub fn check<T: DeserializeOwned>(path: &Path) -> Vec<ConfigError> {
    check_into::<T>(path, Layers::with_tables_of::<T>())
}

/// Returns all errors in a file that has only top-level keys.
#[must_use]
pub fn check_flat<T: DeserializeOwned>(path: &Path) -> Vec<ConfigError> {
    check_into::<T>(path, Layers::default())
}

fn check_into<T: DeserializeOwned>(path: &Path, mut layers: Layers) -> Vec<ConfigError> {
    if let Err(mut found) = layers.add_file(path) {
        found.sort_by_key(line_of);
        return found;
    }
    let mut found = Vec::new();
    // The loop terminates because each iteration removes a value or inserts a missing one.
    while let Err(error) = layers.extract::<T>() {
        match &error {
            ConfigError::Value { origin: Origin::File { .. }, key, .. } => layers.remove(key),
            ConfigError::Missing { key, .. } => {
                let value = if key.contains('.') { "any".into() } else { Dict::new().into() };
                layers.set(key, value, Origin::Default);
            }
            // The inserted placeholder is not valid for this key.
            _ => break,
        }
        if !follows(&error, &found) {
            found.push(error);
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
