//! The options of one submission of a flow.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::options::{Limits, Settings};

/// A job file that begins with `flow = "NAME"`. See [`Cluster::submit_flow`](crate::Cluster::submit_flow).
#[derive(Clone, Debug)]
pub struct FlowFile {
    pub(super) path: PathBuf,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) variable_files: Vec<PathBuf>,
    pub(super) fresh: Vec<String>,
    /// The empty name stands for all steps.
    pub(super) accepted: Vec<String>,
    pub(super) until: Vec<String>,
    pub(crate) settings: Settings,
}

impl FlowFile {
    /// Names the file. Its folder is the project, and its paths start there.
    pub fn new(path: impl Into<PathBuf>) -> FlowFile {
        FlowFile {
            path: path.into(),
            variables: BTreeMap::new(),
            variable_files: Vec::new(),
            fresh: Vec::new(),
            accepted: Vec::new(),
            until: Vec::new(),
            settings: Settings::default(),
        }
    }

    /// Gives one of its `[vars]` another value.
    pub fn set(&mut self, name: impl Into<String>, value: impl Into<String>) -> &mut FlowFile {
        self.variables.insert(name.into(), value.into());
        self
    }

    /// Runs some tasks although they are done: those of a step, or of the rows with `VALUE` or `COLUMN=VALUE`.
    pub fn fresh(&mut self, step_or_rows: impl Into<String>) -> &mut FlowFile {
        self.fresh.push(step_or_rows.into());
        self
    }

    /// Reads values of its variables from a TOML file. Later files win, and [`FlowFile::set`] wins over all.
    pub fn vars(&mut self, path: impl Into<PathBuf>) -> &mut FlowFile {
        self.variable_files.push(path.into());
        self
    }

    /// Keeps the results of a step after a harmless change of its command, or of what its tasks have read.
    pub fn accept(&mut self, step: impl Into<String>) -> &mut FlowFile {
        self.accepted.push(step.into());
        self
    }

    /// Works like [`FlowFile::accept`] for all steps.
    pub fn accept_all(&mut self) -> &mut FlowFile {
        self.accept("")
    }

    /// Runs only this step and those that it needs. The results of the others stay.
    pub fn until(&mut self, step: impl Into<String>) -> &mut FlowFile {
        self.until.push(step.into());
        self
    }

    /// Sets limits for all steps, in place of their own.
    pub fn limits(&mut self, limits: &Limits) -> &mut FlowFile {
        self.settings.merge(&limits.settings);
        self
    }
}
