//! The record of the files that the fetches of a flow have written.

use std::collections::BTreeMap;
use std::path::Path;

use proto::flow;
use proto::ids::FileId;
use serde::{Deserialize, Serialize};

use super::project::state_file;
use crate::error::{Error, Result};
use crate::layout::Stamp;

const ENDING: &str = "fetched";

/// A path that a fetch has written, or was about to.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Written {
    /// After a fetch that was killed, it may have any of these.
    pub(super) contents: Vec<FileId>,
    /// Set if it had the only one of those in this state.
    pub(super) stamp: Option<Stamp>,
    /// The mode of the output that it was last.
    pub(super) mode: Option<u16>,
}

/// By the paths from the project's folder.
pub(super) type FetchRecord = BTreeMap<Vec<u8>, Written>;

pub(super) fn read(folder: &Path, flow: &str) -> FetchRecord {
    let bytes = std::fs::read(state_file(folder, flow, ENDING));
    bytes.ok().and_then(|bytes| flow::decode(&bytes)).unwrap_or_default()
}

pub(super) fn write(folder: &Path, flow: &str, record: &FetchRecord) -> Result<()> {
    let place = state_file(folder, flow, ENDING);
    node::keys::write_private(&place, &flow::encode(record))
        .map_err(|error| Error::cannot(format!("write {}", place.display()), &error))
}
