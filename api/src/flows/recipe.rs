//! Says how a step gets its rows, so that they can be made again when an earlier task has given more.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::record::Absence;
use super::table::{Cells, Choices, Column, Grouping, Join, Table};

/// The name of the column that tells apart the rows of a task's table that are equal in all that the flow names.
pub(super) const REPETITION: &str = "#";

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Recipe {
    /// The rows from this machine. Without them it begins with those of its parent, or with one.
    pub(super) given: Option<Arc<Table>>,
    /// Multiplies the rows of its parent.
    pub(super) expansion: Option<Expansion>,
    pub(super) wanted: Option<Choices>,
    pub(super) unwanted: Option<Choices>,
    pub(super) grouping: Option<Grouping>,
    pub(super) parameters: Vec<Parameter>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Parameter {
    Values(Column, Cells),
    Lines(Expansion),
}

/// Makes several rows of one, from the outputs of an earlier task.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Expansion {
    pub(super) source: usize,
    /// Finds that task. Without it, the row is the task's own.
    pub(super) join: Option<Join>,
    pub(super) pattern: String,
    pub(super) form: Form,
    pub(super) columns: Vec<Column>,
    /// True if the pattern is that of an optional output.
    pub(super) may_lack: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Form {
    /// A row for each matching file.
    Pieces { most: Option<u32> },
    /// A row for each line.
    List,
    /// `doubtful` are names in braces that may also be the code of a program.
    Sheet { doubtful: Vec<String> },
}

/// Why a placeholder has not been replaced.
#[derive(Clone, Debug)]
pub(super) enum Fate {
    /// It waits for a task of this step.
    Waits(usize),
    Absent(Absence),
}

impl Recipe {
    pub(super) fn expansions(&self) -> impl Iterator<Item = &Expansion> {
        let of_lines = self.parameters.iter().filter_map(|parameter| match parameter {
            Parameter::Lines(expansion) => Some(expansion),
            Parameter::Values(..) => None,
        });
        self.expansion.iter().chain(of_lines)
    }
}

impl Fate {
    /// Returns the fate of a later step's row.
    pub(super) fn passed_on(&self) -> Fate {
        match self {
            Fate::Waits(step) => Fate::Waits(*step),
            Fate::Absent(absence) => Fate::Absent(absence.for_reader(false)),
        }
    }

    /// A group has the most urgent fate of its members.
    pub(super) fn urgency(&self) -> u8 {
        match self {
            Fate::Waits(_) => 2,
            Fate::Absent(absence) => absence.is_failure().into(),
        }
    }
}
