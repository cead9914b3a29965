//! A step with its rows, and with all that it names resolved.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::flow::{InputKind, InputRule, SearchPath};
use serde::{Deserialize, Serialize};

use super::spec::StepSpec;
use super::table::{Join, Table};
use crate::error::{Error, Result};

#[derive(Debug)]
pub(super) struct Step {
    pub(super) spec: StepSpec,
    pub(super) table: Arc<Table>,
    /// Its rows before `where`, `group-by` and `param`.
    pub(super) base: Arc<Table>,
    /// The step from which it has those.
    pub(super) parent: Option<usize>,
    /// With `where` or `where-not`, the rows of `base` that stay.
    pub(super) selected: Option<Vec<usize>>,
    /// With `group-by`, the rows of `base` in each group.
    pub(super) groups: Option<Vec<Vec<usize>>>,
    /// The columns that are known only at run time.
    pub(super) late_columns: BTreeSet<String>,
    /// If its parent decides which rows there are, that is the first.
    pub(super) inputs: Vec<StepInput>,
    /// The placeholders in its command and its outputs.
    pub(super) used: BTreeSet<String>,
    pub(super) gets: Vec<Get>,
    /// True if it or a step before it may skip a row. Only then do its tasks have reports.
    pub(super) may_skip: bool,
    /// True if reuse compares the times of the project's files even without a makefile.
    pub(super) needs_times: bool,
    pub(super) search_path: SearchPath,
    /// See [`proto::flow::ProjectPlan::program`].
    pub(super) program: Option<PathBuf>,
    /// False if `--until` leaves it out.
    pub(super) is_wanted: bool,
}

#[derive(Debug)]
pub(super) struct StepInput {
    pub(super) rule: InputRule,
    /// The key that names it.
    pub(super) key: &'static str,
    pub(super) source: InputSource,
}

#[derive(Debug)]
pub(super) enum InputSource {
    /// A path, a URL or a stored name, with placeholders.
    File(String),
    Step(Box<StepSource>),
}

#[derive(Debug)]
pub(super) struct StepSource {
    pub(super) step: usize,
    pub(super) join: Join,
    /// `None` if only the outcomes count.
    pub(super) pattern: Option<String>,
    /// True if that is an optional output.
    pub(super) may_lack: bool,
    /// For a reader of groups: finds the row of its parent that may have skipped each row of that step.
    pub(super) filter: Option<Join>,
    /// For a reader of groups with `where`: finds the rows of its base to which each row of that step belongs.
    pub(super) selection: Option<Join>,
}

/// Says where outputs are fetched to. Runs store it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Get {
    pub(super) pattern: String,
    pub(super) path: String,
    pub(super) is_optional: bool,
}

impl Step {
    /// Returns the rows of `base` from which a row comes.
    pub(super) fn members(&self, row: usize) -> Vec<usize> {
        let selected_count = self.selected.as_ref().map_or(self.base.rows.len(), Vec::len);
        let group_count = self.groups.as_ref().map_or(selected_count, Vec::len);
        let group = row / (self.table.rows.len() / group_count);
        match (&self.groups, &self.selected) {
            (Some(groups), _) => groups[group].clone(),
            (None, Some(selected)) => vec![selected[group]],
            (None, None) => vec![group],
        }
    }

    /// Returns true if this run has its tasks.
    pub(super) fn runs(&self) -> bool {
        self.spec.is_on && self.is_wanted
    }

    /// Returns the files and folders of the project that it gets.
    pub(super) fn included(&self) -> impl Iterator<Item = &Path> {
        let included = self.inputs.iter().filter(|input| input.rule.kind == InputKind::Included);
        included.map(|input| Path::new(&input.rule.name))
    }

    /// Returns the value of a column, unless only the workers will know it.
    pub(super) fn value(&self, row: usize, name: &str) -> Option<String> {
        if self.is_late(name) { None } else { self.table.value(row, name) }
    }

    /// Returns true if only a task knows the value of a placeholder.
    fn is_late(&self, placeholder: &str) -> bool {
        let column =
            self.table.find(placeholder).map(|(position, _)| &self.table.columns[position].name);
        self.late_columns.contains(placeholder)
            || column.is_some_and(|it| self.late_columns.contains(it))
    }

    pub(super) fn has_column(&self, name: &str) -> bool {
        self.late_columns.contains(name) || self.table.find(name).is_some() && !self.is_late(name)
    }

    pub(super) fn step_sources(&self) -> impl Iterator<Item = &StepSource> {
        self.inputs.iter().filter_map(|input| match &input.source {
            InputSource::Step(source) => Some(&**source),
            InputSource::File(_) => None,
        })
    }

    /// Returns true if a pattern asks for an optional output, and for no required one.
    pub(super) fn may_lack(&self, pattern: &str) -> bool {
        let any_fits =
            |outputs: &[String]| outputs.iter().any(|output| may_overlap(output, pattern));
        self.spec.optional_outputs.iter().any(|output| output == pattern)
            || any_fits(&self.spec.optional_outputs) && !any_fits(&self.spec.outputs)
    }

    /// Fails for a pattern that fits no output. Its file would be deleted with the task's folder.
    pub(super) fn check_may_make(&self, pattern: &str) -> Result<()> {
        let mut outputs = self.spec.all_outputs().map(String::as_str).chain(["stdout", "stderr"]);
        if !self.spec.is_on
            || pattern.is_empty()
            || outputs.any(|output| may_overlap(output, pattern))
        {
            return Ok(());
        }
        Err(Error::invalid(format!("{} has no output {pattern:?}", self.spec.name))
            .with_hint("correct the pattern, or add it to that step's output or optional-output"))
    }
}

/// Compares two patterns, by taking each for a path of the other.
pub(super) fn may_overlap(one: &str, other: &str) -> bool {
    let covers = |pattern: &str, path: &str| {
        let loose = template::placeholders::fill_pattern(pattern, &Default::default());
        template::pattern::Pattern::new(&loose).selects(path.as_bytes())
    };
    one == other || covers(one, other) || covers(other, one)
}
