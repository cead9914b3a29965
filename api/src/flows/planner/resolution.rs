//! What the search for the inputs of a row finds.

use proto::flow::Skip;

use crate::flows::record::Absence;

/// A row is looked at again only when this has changed.
#[derive(Clone, Copy)]
pub(super) struct Wait {
    pub(super) step: usize,
    /// `None` for the step's table.
    pub(super) task: Option<usize>,
    pub(super) version: u64,
}

pub(super) enum Resolution {
    Waits(Wait),
    /// The sources whose results the planner must ask for. There is at least one.
    Unread(Vec<usize>),
    Absent(Absence),
    Ready(Inputs),
}

#[derive(Default)]
pub(super) struct Inputs {
    /// One list for each rule.
    pub(super) files: Vec<Vec<InputFile>>,
    pub(super) row_key: u128,
    /// The tasks among its sources whose outputs cannot be read now.
    pub(super) dropped: Vec<usize>,
    /// See `RowRecord` for these.
    pub(super) follows_execution: bool,
    pub(super) are_of_format_5: bool,
    pub(super) lacks_failed: bool,
    pub(super) skips: Vec<Skip>,
    pub(super) descriptions: Vec<String>,
}

pub(super) struct InputFile {
    pub(super) folder: String,
    pub(super) source: InputSource,
}

pub(super) enum InputSource {
    /// The text that names a file of the flow.
    Stored(String),
    Output {
        task: usize,
        path: Vec<u8>,
    },
}
