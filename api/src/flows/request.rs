//! The options of one submission of a flow.

use std::collections::BTreeMap;
use std::path::PathBuf;

use crate::options::{Limits, Settings};

/// A job file that begins with `flow = "NAME"`. See [`Cluster::submit_flow`](crate::Cluster::submit_flow).
#[derive(Clone, Debug)]
pub struct FlowFile {
    pub(super) path: PathBuf,
    pub(super) variables: BTreeMap<String, String>,
    pub(super) fresh: Vec<String>,
    pub(crate) settings: Settings,
}

impl FlowFile {
    /// Names the file. Its folder is the project, and its paths start there.
    pub fn new(path: impl Into<PathBuf>) -> FlowFile {
        FlowFile {
            path: path.into(),
            variables: BTreeMap::new(),
            fresh: Vec::new(),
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

    /// Sets limits for all steps, in place of their own.
    pub fn limits(&mut self, limits: &Limits) -> &mut FlowFile {
        self.settings.merge(&limits.settings);
        self
    }
}
