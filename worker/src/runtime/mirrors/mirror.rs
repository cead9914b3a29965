//! Lends one task a view of its caller's files.

use std::io;
use std::path::{Path, PathBuf};

use mount::CacheAccess;
use proto::ids::JobId;
use proto::mirror::{MirrorPlan, RawPath, Report};

use super::layout::{Host, below};
use super::views::{View, Views, Way};
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::process::startup::Variables;
use crate::spawn::{Command, Spawner};

#[derive(Debug)]
pub(crate) struct Mirror {
    view: View,
    /// Set once the task has ended, if it has changed or missed something.
    pub(crate) changes: Option<Changes>,
}

#[derive(Debug)]
pub(crate) struct Changes {
    pub(crate) report: Report,
    /// The folder of the worker that has the files.
    pub(crate) folder: PathBuf,
    /// True if the task could change that folder.
    pub(crate) is_of_task: bool,
    /// The caller's path of each placement that has an output, and the path of its file in the folder.
    pub(crate) files: Vec<(RawPath, PathBuf)>,
}

impl Mirror {
    pub(crate) fn provide(
        views: &Views,
        job: (JobId, &MirrorPlan),
        (host, cache): (Host, Option<CacheAccess>),
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> Result<Mirror, RunError> {
        let view = views.take(job, host, cache, cancel)?;
        if let Way::Mount(mount) = &view.way {
            mount.begin_task(folder.work());
        }
        Ok(Mirror { view, changes: None })
    }

    /// Returns the caller's path of the folder in which the task starts.
    pub(crate) fn folder(&self) -> &Path {
        &self.view.layout.plan.folder
    }

    /// Returns the path at which the task sees that folder.
    pub(crate) fn start(&self) -> PathBuf {
        self.view.layout.of_caller(self.folder())
    }

    /// Returns the path at which the task sees one of the worker's.
    pub(crate) fn seen(&self, path: &Path) -> PathBuf {
        self.view.layout.of_worker(path)
    }

    /// Returns a name that the task's paths have, unlike the caller's, if there is one.
    pub(crate) fn foreign_name(&self) -> Option<&[u8]> {
        Some(self.view.layout.prefix()?.parent()?.file_name()?.as_encoded_bytes())
    }

    pub(crate) fn set_variables(&self, all: &mut Variables, folder: &TaskFolder) {
        let layout = &self.view.layout;
        let temporary =
            if layout.prefix().is_some() { folder.short_temporary() } else { folder.temporary() };
        layout.set_variables(all, folder.path(), temporary);
    }

    /// Returns the spawner for the task's command.
    pub(crate) fn enclose(&self, command: &mut Command, spawner: &Spawner) -> Spawner {
        let View { layout, way, .. } = &self.view;
        let has = |path: &Path| matches!(way, Way::Mount(_)) || below(&layout.root, path).exists();
        layout.enclose(command, spawner, has)
    }

    /// Returns true if the task has got an error that it would not have got on the caller's machine.
    pub(crate) fn has_trouble(&self) -> bool {
        matches!(&self.view.way, Way::Mount(mount) if mount.trouble().is_some())
    }

    /// Finds out what the ended task has done. Fails if that does not count.
    pub(crate) fn finish(&mut self, views: &Views, folder: &TaskFolder) -> Result<(), RunError> {
        let View { layout, way, facts, .. } = &mut self.view;
        let ((report, mut files), folder, is_of_task) = match way {
            Way::Mount(mount) => {
                if let Some(why) = mount.trouble() {
                    views.forget(facts.job);
                    return Err(why.into());
                }
                (mount.report()?, folder.work(), false)
            }
            Way::Copy(copy) => (copy.report(layout)?, layout.root.clone(), true),
        };
        for (_, file) in &mut files {
            *file = file.strip_prefix(&folder).map_err(io::Error::other)?.to_owned();
        }
        let has_any = report != Report::default();
        self.changes = has_any.then_some(Changes { report, folder, is_of_task, files });
        Ok(())
    }

    pub(crate) fn has_refusals(&self) -> bool {
        self.changes.as_ref().is_some_and(|changes| !changes.report.refused.is_empty())
    }

    /// Keeps the view for another task. The outputs must be stored, and no process of the task be left.
    pub(crate) fn recycle(mut self, views: &Views, cancel: &Cancel) {
        let undone = match &mut self.view.way {
            Way::Mount(mount) if mount.trouble().is_some() => return,
            Way::Mount(mount) => mount.reset().map_err(RunError::from),
            Way::Copy(copy) => copy.undo(&self.view.layout, cancel),
        };
        match undone {
            Ok(()) => views.keep(self.view),
            Err(error) => tracing::debug!(?error, "a view of a caller's files is not used again"),
        }
    }
}
