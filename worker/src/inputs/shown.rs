//! Mounts an input for one task alone. That needs no system call, because it is a folder of the plain mount.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{ResultTree, Selection};
use mount::{Aliases, FailedReads, Original};
use proto::description::{Input, InputSource};
use proto::ids::JobId;
use proto::tree::{Entry, ModificationTime, Node};

use super::mounted::{NO_IMAGE, SHOWN, input_of};
use super::{InputError, Inputs, NamedPath, Shared, file_owner, missing};

/// A folder of the mount that lasts as long as this value.
#[derive(Debug)]
pub(crate) struct Shown {
    pub(crate) path: PathBuf,
    shared: Arc<Shared>,
    /// The made-up job that has this input.
    pub(crate) job: JobId,
    tree: Option<Arc<ResultTree>>,
    _aliases: Option<Aliases>,
}

impl Inputs {
    /// Shows a folder with only the file at `path` of a per-task input, under `name`. Returns `None` if a
    /// copy is the only way.
    pub(crate) fn show_entry(
        &self,
        input: &Input,
        path: &[u8],
        name: &OsStr,
        modified: ModificationTime,
    ) -> Result<Option<Shown>, InputError> {
        let InputSource::Tree { tree, length } = input.source else { return Ok(None) };
        let found = self.cache().and_then(|it| it.file_at((tree, length), path));
        let Some((file, mode)) = found else {
            return Ok(None);
        };
        self.show_alone(&Selection::of_file(name.as_encoded_bytes(), mode, file), modified)
    }

    /// Shows a folder with a selection. Returns `None` if inputs are not mounted.
    pub(crate) fn show_alone(
        &self,
        selection: &Selection,
        modified: ModificationTime,
    ) -> Result<Option<Shown>, InputError> {
        let shared = self.owner.0.clone();
        let job = JobId(fastrand::u128(..));
        let Some(mounted) = &shared.mounted else { return Ok(None) };
        let tree = ResultTree::of_selection(selection, modified)
            .map_err(|it| missing(&shared.client, "an input", &it))?;
        let tree = Arc::new(tree);
        mounted.results.add(&tree);
        let path = mounted.show_plain(
            job,
            vec![(SHOWN.to_owned(), input_of(&tree))],
            file_owner(self.user),
        );
        let path = path.map_err(InputError::Trouble)?.join(SHOWN);
        Ok(Some(Shown { path, shared, job, tree: Some(tree), _aliases: None }))
    }

    pub(crate) fn is_in_mount(&self, path: &Path) -> bool {
        self.owner.0.mounted.as_ref().is_some_and(|mounted| mounted.contains(path))
    }

    /// Shows a folder whose entries stand for other paths. `own` has the inputs of this task alone.
    pub(crate) fn show_aliases(
        &self,
        inputs: &[&NamedPath],
        own: &[Shown],
    ) -> Result<Shown, InputError> {
        let shared = self.owner.0.clone();
        let job = JobId(fastrand::u128(..));
        let failed =
            |error| InputError::of_path(&error, format!("cannot arrange the inputs: {error}"));
        let entries = Vec::from_iter(inputs.iter().map(|input| {
            let own_file = own.iter().find_map(|shown| shown.file_at(&input.path));
            (&*input.name, own_file.unwrap_or(Original::Path(&input.path)))
        }));
        let aliases = Aliases::open(&entries).map_err(failed)?;
        let mounted =
            shared.mounted.as_ref().ok_or_else(|| failed(ErrorKind::Unsupported.into()))?;
        let path = mounted.show_aliases(job, &aliases, file_owner(self.user)).map_err(failed)?;
        Ok(Shown { path, shared, job, tree: None, _aliases: Some(aliases) })
    }
}

impl Shown {
    /// Describes the file that this shows, if it has that path.
    fn file_at(&self, path: &Path) -> Option<Original<'static>> {
        let Entry { name, mode, modified, node } = self.tree.as_ref()?.selected_file()?;
        let Node::File { file, length } = *node else { return None };
        let is_at_path = self.path.join(OsStr::from_bytes(name)) == path;
        is_at_path.then_some(Original::File { file, length, mode: *mode, modified: *modified })
    }

    /// Returns how often the mount has failed a reader of this folder.
    pub(crate) fn failed_reads(&self) -> FailedReads {
        self.shared.mounted.iter().map(|it| it.failed_reads(self.job)).sum()
    }
}

impl Drop for Shown {
    fn drop(&mut self) {
        self.shared.mounted.iter().for_each(|it| it.hide(self.job, NO_IMAGE));
    }
}
