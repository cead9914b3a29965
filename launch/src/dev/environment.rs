//! Remembers what the tasks of a local cluster get from the shell that has started it.
//!
//! It is not a part of the plan, whose unknown keys earlier releases refuse.

use std::collections::BTreeSet;
use std::path::Path;

use serde::{Deserialize, Serialize};
use terminal::failure::{Context, Failure};

use super::files::replace;
use crate::flags::DevStart;

const FILE: &str = "environment.toml";

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Environment {
    /// True if tasks get all variables.
    pub(super) inherits: bool,
    path: String,
    /// The names of those variables. Their values may be confidential.
    names: BTreeSet<String>,
}

impl Environment {
    pub(super) fn read(folder: &Path) -> Option<Environment> {
        toml::from_str(&std::fs::read_to_string(folder.join(FILE)).ok()?).ok()
    }

    pub(super) fn settle(before: Option<&Environment>, flags: &DevStart) -> Environment {
        let has_inherited = before.is_some_and(|before| before.inherits);
        let inherits = flags.inherit_env || has_inherited && !flags.no_inherit_env;
        Environment {
            inherits,
            names: if inherits {
                std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()).collect()
            } else {
                Default::default()
            },
            path: std::env::var("PATH").unwrap_or_default(),
        }
    }

    /// Says how tasks go on, if they no longer get what they had.
    pub(super) fn change_since(&self, earlier: &Environment) -> Option<String> {
        if self.path != earlier.path {
            return Some(format!("with another PATH than {}", earlier.path));
        }
        let missing = Vec::from_iter(earlier.names.difference(&self.names).cloned());
        (self.inherits && !missing.is_empty())
            .then(|| format!("without the variables {}", missing.join(", ")))
    }

    pub(super) fn write(&self, folder: &Path) -> Result<(), Failure> {
        replace(&folder.join(FILE), &toml::to_string(self).context(|| format!("write {FILE}"))?)
    }
}

/// Returns the `PATH` that the cluster of a folder gives its tasks.
#[must_use]
pub fn path_of_tasks(folder: &Path) -> Option<String> {
    Environment::read(folder).map(|environment| environment.path)
}
