//! Loads a configuration from its file, the environment and the flags.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::ConfigError;
use super::layers::Layers;
use super::origin::{Origin, PREFIX, join};

/// A value given on the command line.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Override {
    /// The flag as written, such as `--slots`, for error messages.
    pub flag: String,
    /// The full key that the flag sets, such as `worker.slots`.
    pub key: String,
    /// The value as text.
    pub value: String,
}

/// Settings and the origin of each value.
#[derive(Clone, Debug)]
pub struct Loaded<T> {
    /// The settings.
    pub settings: T,
    origins: BTreeMap<String, Origin>,
}

/// Loads settings of type `T`, a struct whose fields are tables.
///
/// `environment` is the result of [`environment()`] or a test's substitute. Variables that match
/// none of `T`'s tables (`REMUDA_CLUSTER`, `REMUDA_LOG`) are ignored.
///
/// # Errors
/// [`ConfigError`] if the file is unreadable or not TOML, a key is unknown, or a value is missing
/// or has the wrong type.
pub fn load<T: DeserializeOwned>(
    file: Option<&Path>,
    environment: &[(String, String)],
    overrides: &[Override],
) -> Result<Loaded<T>, ConfigError> {
    let mut layers = Layers::with_tables_of::<T>();
    if let Some(path) = file {
        // One error is enough at startup; `check` reports all of them.
        layers.add_file(path).map_err(|mut errors| errors.swap_remove(0))?;
    }
    for (variable, value) in environment {
        if let Some(key) = key_of(variable, &layers) {
            layers.add_text(&key, value, Origin::Environment { variable: variable.clone() });
        }
    }
    for Override { flag, key, value } in overrides {
        layers.add_text(key, value, Origin::Flag { flag: flag.clone() });
    }
    Ok(Loaded { settings: layers.extract()?, origins: layers.origins().collect() })
}

/// Returns this process's `REMUDA_` environment variables, sorted. Invalid UTF-8 becomes the
/// replacement character, which no setting accepts silently.
#[must_use]
pub fn environment() -> Vec<(String, String)> {
    let text = |os: std::ffi::OsString| os.to_string_lossy().into_owned();
    let mut ours: Vec<(String, String)> = std::env::vars_os()
        .map(|(variable, value)| (text(variable), text(value)))
        .filter(|(variable, _)| variable.starts_with(PREFIX))
        .collect();
    ours.sort();
    ours
}

/// Turns `REMUDA_WORKER_SLOTS` into `worker.slots`, if that table exists.
fn key_of(variable: &str, layers: &Layers) -> Option<String> {
    let rest = variable.strip_prefix(PREFIX)?.to_ascii_lowercase();
    let (table, key) = rest.split_once('_')?;
    let is_setting = layers.has_table(table) && !names_service(variable);
    is_setting.then(|| join(table, key))
}

/// Returns true for the variables with which Kubernetes announces a service such as `remuda-master`
/// to every container. No setting has the word `port`.
fn names_service(variable: &str) -> bool {
    variable.ends_with("_SERVICE_HOST") || variable.split('_').any(|word| word == "PORT")
}

impl<T> Loaded<T> {
    /// Returns the origin of the value of `key`, such as `worker.slots`.
    #[must_use]
    pub fn origin(&self, key: &str) -> &Origin {
        self.origins.get(key).unwrap_or(&Origin::Default)
    }
}

impl<T: Serialize> Loaded<T> {
    /// Renders the effective settings as a configuration file, for `--show-config`.
    ///
    /// A comment after each value gives its origin. Unset optional values are omitted.
    ///
    /// # Errors
    /// [`ConfigError::NotShown`] if a value has no TOML form, such as a number above 2^63.
    pub fn show(&self) -> Result<String, ConfigError> {
        let table = toml::Table::try_from(&self.settings)
            .map_err(|error| ConfigError::NotShown { text: error.to_string() })?;
        let mut text = String::new();
        self.show_table(&table, "", &mut text);
        Ok(text)
    }

    fn show_table(&self, table: &toml::Table, path: &str, text: &mut String) {
        let (tables, values): (Vec<_>, Vec<_>) =
            table.iter().partition(|(_, value)| value.is_table());
        if !values.is_empty() && !path.is_empty() {
            if !text.is_empty() {
                text.push('\n');
            }
            text.push_str(&format!("[{path}]\n"));
        }
        for (key, value) in values {
            let origin = self.origin(&join(path, key));
            text.push_str(&format!("{key} = {value}  # {origin}\n"));
        }
        for (key, value) in tables {
            if let Some(inner) = value.as_table() {
                self.show_table(inner, &join(path, key), text);
            }
        }
    }
}
