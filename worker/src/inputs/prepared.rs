//! What a task can ask of the handle to its job's inputs.

use std::path::PathBuf;

use mount::FailedReads;
use proto::ids::TaskIndex;

use super::change_watch::SharedUse;
use super::mounted::SHOWN;
use super::{InputError, JobInputs, Prepared};
use crate::runtime::Cancel;

impl Prepared {
    /// Returns the prepared data, or `None` if the job needs nothing.
    pub(crate) fn view(&self) -> Option<&JobInputs> {
        self.view.as_deref()
    }

    /// Returns how often the mount has failed a task of this job, through no fault of the task,
    /// since the inputs were prepared.
    pub(crate) fn failed_reads(&self) -> FailedReads {
        let used = self.used.as_ref();
        used.and_then(|it| Some(it.shared.mounted.as_ref()?.failed_reads(it.key)))
            .unwrap_or_default()
    }

    /// Returns true if the task may have seen another task's change of the data.
    pub(crate) fn is_disturbed(&self) -> bool {
        self.shared_use.as_ref().is_some_and(SharedUse::is_disturbed)
    }

    /// Returns true if any task has changed the data.
    pub(crate) fn has_changed(&self) -> bool {
        self.shared_use.as_ref().is_some_and(SharedUse::has_changed)
    }

    /// Returns true if tasks no longer share the data, because one has changed it.
    pub(crate) fn is_own_copy(&self) -> bool {
        self.used.as_ref().is_some_and(|used| used.is_own_copy)
    }

    /// Returns a number that changes if the data is removed and prepared again.
    pub(crate) fn number(&self) -> u64 {
        self.used.as_ref().map_or(0, |it| it.number)
    }

    /// Returns a path for the data of [`Inputs::show`] that needs no new mount, if it is mounted. A
    /// process in an image sees only the mounts that are older than itself.
    pub(crate) fn path_in_plain_mount(&self) -> Option<PathBuf> {
        let used = self.used.as_ref()?;
        Some(used.shared.mounted.as_ref()?.plain_path(used.key)?.join(SHOWN))
    }

    /// Returns the value of `{line}` for a task, or `None` if the job has no lines.
    pub(crate) fn line(
        &self,
        task: TaskIndex,
        cancel: &Cancel,
    ) -> Result<Option<Vec<u8>>, InputError> {
        let reader = self.view.as_ref().and_then(|view| view.lines.as_ref());
        reader.map(|lines| lines.line(task, cancel)).transpose()
    }
}
