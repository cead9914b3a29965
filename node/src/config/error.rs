//! Configuration errors, worded so that the operator knows what to change and where.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use serde::de;
use serde::de::{Expected, Unexpected};

use super::nearest;
use super::origin::{Origin, PREFIX, join};

/// An error in the configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("read configuration {}", path.display())]
    Read {
        /// The path as given.
        path: PathBuf,
        /// The underlying error.
        source: io::Error,
    },
    /// The file is not valid TOML.
    #[error("{}:{line}: not TOML: {text}", path.display())]
    Syntax {
        /// The path as given.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// The parser's message.
        text: String,
    },
    /// A key is unknown or has an invalid value.
    #[error("{origin}: {key}: {text}")]
    Value {
        /// The source of the value.
        origin: Origin,
        /// The full key, such as `worker.slots`.
        key: String,
        /// A description of the problem and of the allowed values.
        text: String,
    },
    /// A required key is not set.
    #[error("{key} is not set: set it in {}, or by {variable}", file_or_any(file.as_deref()))]
    Missing {
        /// The file that was read, if any.
        file: Option<PathBuf>,
        /// The full key, such as `node.data`.
        key: String,
        /// The environment variable that would set it.
        variable: String,
    },
    /// The settings are valid, but a value cannot be written as TOML.
    #[error("show configuration: {text}")]
    NotShown {
        /// The serializer's message.
        text: String,
    },
}

fn file_or_any(file: Option<&Path>) -> String {
    file.map_or("a configuration file".into(), |path| path.display().to_string())
}

/// A deserialization error. Its key and origin are added as it propagates.
#[derive(Debug)]
pub(super) struct SettingError {
    what: Problem,
    place: Option<(String, Origin)>,
}

#[derive(Debug)]
enum Problem {
    Text(String),
    Missing(&'static str),
}

impl SettingError {
    /// Adds the key and origin, unless a more deeply nested key is already set.
    pub(super) fn at(mut self, key: &str, origin: &Origin) -> SettingError {
        if self.place.is_none() {
            self.place = Some((key.to_owned(), origin.clone()));
        }
        self
    }

    pub(super) fn finish(self, file: Option<&Path>) -> ConfigError {
        let (key, origin) = self.place.unwrap_or_else(|| (String::new(), Origin::Default));
        match self.what {
            Problem::Text(text) => ConfigError::Value { origin, key, text },
            Problem::Missing(field) => {
                let key = join(&key, field);
                let variable = format!("{}{}", PREFIX, key.replace('.', "_").to_ascii_uppercase());
                ConfigError::Missing { file: file.map(Path::to_owned), key, variable }
            }
        }
    }
}

impl fmt::Display for SettingError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.what {
            Problem::Text(text) => f.write_str(text),
            Problem::Missing(field) => write!(f, "{field} is not set"),
        }
    }
}

impl std::error::Error for SettingError {}

impl de::Error for SettingError {
    fn custom<T: fmt::Display>(text: T) -> SettingError {
        SettingError { what: Problem::Text(text.to_string()), place: None }
    }

    fn invalid_type(found: Unexpected<'_>, expected: &dyn Expected) -> SettingError {
        SettingError::custom(format_args!("is {found}, but must be {expected}"))
    }

    fn invalid_value(found: Unexpected<'_>, expected: &dyn Expected) -> SettingError {
        SettingError::custom(format_args!("is {found}, but must be {expected}"))
    }

    fn unknown_variant(found: &str, expected: &'static [&'static str]) -> SettingError {
        SettingError::custom(format_args!("is {found:?}; allowed are {}", expected.join(", ")))
    }

    fn unknown_field(field: &str, expected: &'static [&'static str]) -> SettingError {
        if expected.is_empty() {
            return SettingError::custom("unknown key; none is allowed here");
        }
        let meant = nearest(field, expected).map(|it| format!(" (is {it} meant?)"));
        SettingError::custom(format_args!(
            "unknown key{}; allowed are {}",
            meant.unwrap_or_default(),
            expected.join(", ")
        ))
    }

    fn missing_field(field: &'static str) -> SettingError {
        SettingError { what: Problem::Missing(field), place: None }
    }
}
