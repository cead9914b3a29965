//! The source of a setting: a default, a file, the environment or a flag.

use std::fmt;
use std::path::PathBuf;

/// The prefix of all Remuda environment variables.
pub(super) const PREFIX: &str = "REMUDA_";

/// The source of a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// The default value.
    Default,
    /// A line of the configuration file.
    File {
        /// The path as given.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
    },
    /// An environment variable.
    Environment {
        /// The variable's name.
        variable: String,
    },
    /// A command-line flag.
    Flag {
        /// The flag as written, such as `--listen`.
        flag: String,
    },
}

impl fmt::Display for Origin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Origin::Default => f.write_str("default"),
            Origin::File { path, line } => write!(f, "{}:{line}", path.display()),
            Origin::Environment { variable } => write!(f, "environment variable {variable}"),
            Origin::Flag { flag } => write!(f, "flag {flag}"),
        }
    }
}

/// Returns the dotted name of `key` in table `path`, as errors show it.
pub(super) fn join(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}
