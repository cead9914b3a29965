//! A step with its rows, and with all that it names resolved.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use proto::flow::{InputKind, InputRule};
use serde::{Deserialize, Serialize};
use template::placeholders::{Values, names};

use super::recipe::{Fate, Recipe};
use super::spec::StepSpec;
use super::table::{Join, Role, Table};
use super::variables::Variable;
use crate::error::{Error, Result};

/// The name of the input through which a step learns which rows its parent has skipped. No user's has a blank.
pub(super) const ROWS_INPUT: &str = "the rows";

/// The placeholders for an attempt's limits.
pub(super) const RESOURCES: [&str; 2] = ["cpus", "mem"];

/// A planner on a worker gets it without what its recipe makes, and without what only the client needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) spec: Arc<StepSpec>,
    pub(super) recipe: Recipe,
    /// The step from which it has its rows.
    pub(super) parent: Option<usize>,
    /// True if it or a step from which it has its rows gets some from a task.
    pub(super) has_late_rows: bool,
    #[serde(skip)]
    pub(super) table: Arc<Table>,
    /// Those of the placeholders in `table`.
    #[serde(skip)]
    pub(super) fates: BTreeMap<usize, Fate>,
    /// Its rows before `where`, `group-by` and `param`.
    #[serde(skip)]
    pub(super) base: Arc<Table>,
    /// The row of its parent for each of those, unless they are the same.
    #[serde(skip)]
    pub(super) parent_rows: Option<Arc<[usize]>>,
    /// With `where` or `where-not`, the rows of `base` that stay.
    #[serde(skip)]
    pub(super) selected: Option<Arc<[usize]>>,
    /// With `group-by`, the rows of `base` in each group.
    #[serde(skip)]
    pub(super) groups: Option<Arc<[Vec<usize>]>>,
    /// With `param`, the row before that for each row.
    #[serde(skip)]
    pub(super) origins: Option<Arc<[usize]>>,
    /// If its parent decides which rows there are, that is the first.
    pub(super) inputs: Vec<StepInput>,
    /// The placeholders in its command and its outputs.
    pub(super) used: BTreeSet<String>,
    pub(super) gets: Vec<Get>,
    /// True if it or a step before it may skip a row.
    pub(super) may_skip: bool,
    /// True if reuse compares the times of the project's files even without a makefile.
    pub(super) needs_times: bool,
    /// See [`proto::flow::StepPlan::search_path`].
    #[serde(skip)]
    pub(super) search_path: Vec<PathBuf>,
    /// See [`proto::flow::ProjectPlan::program`].
    #[serde(skip)]
    pub(super) program: Option<PathBuf>,
    /// False if `--until` leaves it out.
    pub(super) is_wanted: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct StepInput {
    pub(super) rule: InputRule,
    /// The key that names it.
    pub(super) key: String,
    pub(super) source: InputSource,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum InputSource {
    /// A path, a URL or a stored name, with placeholders.
    File(String),
    Step(Box<StepSource>),
}

#[derive(Clone, Debug, Serialize, Deserialize)]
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
    /// Returns one without rows and inputs.
    pub(super) fn new(spec: StepSpec, used: BTreeSet<String>) -> Step {
        Step {
            spec: spec.into(),
            recipe: Recipe::default(),
            parent: None,
            has_late_rows: false,
            table: Arc::default(),
            fates: BTreeMap::new(),
            base: Arc::default(),
            parent_rows: None,
            selected: None,
            groups: None,
            origins: None,
            inputs: Vec::new(),
            used,
            gets: Vec::new(),
            may_skip: false,
            needs_times: false,
            search_path: Vec::new(),
            program: None,
            is_wanted: true,
        }
    }

    /// Returns the rows of `base` from which a row comes.
    pub(super) fn members(&self, row: usize) -> Vec<usize> {
        let group = self.origins.as_ref().map_or(row, |origins| origins[row]);
        match (&self.groups, &self.selected) {
            (Some(groups), _) => groups[group].clone(),
            (None, Some(selected)) => vec![selected[group]],
            (None, None) => vec![group],
        }
    }

    /// Returns its number of rows, unless that depends on earlier tasks.
    pub(super) fn row_count(&self) -> Option<u64> {
        let is_open = self.table.columns.iter().any(|column| column.is_late())
            || self.has_late_rows && self.selected.is_some();
        (!is_open).then_some(self.table.rows.len() as u64)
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

    pub(super) fn has_column(&self, name: &str) -> bool {
        self.table.find(name).is_some()
    }

    /// Returns the values that reach a task.
    pub(super) fn values(&self, row: usize) -> Values {
        let value = |name: &String| {
            let variable = self.spec.variables.get(name).map(Variable::for_command);
            variable.or_else(|| self.table.value(row, name))
        };
        self.used.iter().filter_map(|name| Some((name.clone(), value(name)?))).collect()
    }

    /// Returns the values for a pattern of its outputs. The reader's row gives those that its own lacks.
    pub(super) fn values_in(&self, row: usize, pattern: &str, reader: (&Table, usize)) -> Values {
        let value = |name: &str| {
            let (table, row) = if self.has_column(name) { (&*self.table, row) } else { reader };
            Some((name.to_owned(), table.value(row, name)?))
        };
        names(pattern).filter_map(value).collect()
    }

    /// Returns true if a text of `--fresh` means this task.
    pub(super) fn is_named_by(&self, row: usize, text: &str) -> bool {
        let by_column = text.split_once('=').is_some_and(|(name, wanted)| {
            self.table.value(row, name).is_some_and(|value| value == wanted)
        });
        by_column
            || self.spec.name == text
            || self.table.positions(Role::Key).any(|column| *self.table.rows[row][column] == *text)
    }

    /// Returns the steps whose tasks it reads, waits for, or has rows from. One may come several times.
    pub(super) fn sources(&self) -> impl Iterator<Item = usize> {
        let of_rows = self.recipe.expansions().map(|expansion| expansion.source);
        self.step_sources().map(|source| source.step).chain(of_rows)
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
