//! Configuration errors, worded so that the operator knows what to change and where.

use std::io;
use std::path::{Path, PathBuf};

use figment::error::Kind;

use super::nearest;
use super::origin::{Origin, PREFIX};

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

impl ConfigError {
    pub(super) fn missing(key: String, file: Option<PathBuf>) -> ConfigError {
        let variable = format!("{PREFIX}{}", key.replace('.', "_").to_ascii_uppercase());
        ConfigError::Missing { file, key, variable }
    }

    pub(super) fn value(origin: Origin, key: String, kind: &Kind) -> ConfigError {
        let text = match kind {
            Kind::InvalidType(found, expected) | Kind::InvalidValue(found, expected) => {
                format!("is {found}, but must be {expected}")
            }
            Kind::UnknownVariant(found, allowed) => {
                format!("is {found:?}; allowed are {}", allowed.join(", "))
            }
            Kind::UnknownField(_, []) => "unknown key; none is allowed here".to_owned(),
            Kind::UnknownField(found, allowed) => {
                let meant = nearest(found, allowed).map(|it| format!(" (is {it} meant?)"));
                format!(
                    "unknown key{}; allowed are {}",
                    meant.unwrap_or_default(),
                    allowed.join(", ")
                )
            }
            other => other.to_string(),
        };
        ConfigError::Value { origin, key, text }
    }
}
