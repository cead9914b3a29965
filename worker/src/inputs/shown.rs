//! Mounts an input for one task alone. That needs no system call, because it is a folder of the plain mount.

use std::ffi::OsStr;
use std::path::PathBuf;
use std::sync::Arc;

use client::ResultTree;
use mount::{FailedReads, ResolvedInput};
use proto::description::{Input, InputSource};
use proto::ids::JobId;
use proto::limits::PACKED_OUTPUT_BYTES;

use super::{InputError, Inputs, Shared};

/// A folder of the mount that lasts as long as this value.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) path: PathBuf,
    shared: Arc<Shared>,
    /// The made-up job that has this input.
    job: JobId,
    _tree: Option<Arc<ResultTree>>,
}

impl Inputs {
    /// Shows a folder with only the file at `path` of a per-task input, under `name`. Returns `None` if a
    /// copy is cheaper, or the only way.
    pub(crate) fn show_entry(
        &self,
        input: &Input,
        path: &[u8],
        name: &OsStr,
    ) -> Result<Option<Shown>, InputError> {
        let InputSource::Tree { tree, length } = input.source else { return Ok(None) };
        let found = self.cache().and_then(|it| it.file_at((tree, length), path));
        let large = found.filter(|((_, length), _)| *length > PACKED_OUTPUT_BYTES as u64);
        let Some((((file, length), is_executable), name)) = large.zip(name.to_str()) else {
            return Ok(None);
        };
        self.show_alone(name, ResolvedInput::File { file, length, is_executable }, None)
    }

    /// Shows a folder with one input. Returns `None` if inputs are not mounted.
    pub(super) fn show_alone(
        &self,
        name: &str,
        input: ResolvedInput,
        tree: Option<Arc<ResultTree>>,
    ) -> Result<Option<Shown>, InputError> {
        let (shared, job) = (self.owner.0.clone(), JobId(fastrand::u128(..)));
        let Some(mounted) = &shared.mounted else { return Ok(None) };
        tree.iter().for_each(|it| mounted.results.add(it));
        let path = mounted.show_plain(job, vec![(name.to_owned(), input)]);
        Ok(Some(Shown { path: path.map_err(InputError::Trouble)?, shared, job, _tree: tree }))
    }
}

impl Shown {
    /// Returns how often the mount has failed a reader of this folder.
    pub(crate) fn failed_reads(&self) -> FailedReads {
        self.shared.mounted.iter().map(|it| it.failed_reads(self.job)).sum()
    }
}

impl Drop for Shown {
    fn drop(&mut self) {
        self.shared.mounted.iter().for_each(|it| it.hide(self.job, super::mounted::NO_IMAGE));
    }
}
