//! Owns the mount of a mirror, and hands it from one task to the next.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use fuser::INodeNo;
use parking_lot::Mutex;
use proto::mirror::{RawPath, Report};

use super::facts::Unanswered;
use super::fuse::Connection;
use super::tree::{MirrorConfig, Tree, Trouble};
use crate::cache_access::CacheAccess;
use crate::error::MountError;
use crate::fuse_session::FuseSession;
use crate::mount::READ_AHEAD_KIB;
use crate::mounting::{Visible, Writing};

/// Dropping it unmounts it. This process must not use the mount, whose only thread may be waiting.
pub struct MirrorMount {
    tree: Arc<Mutex<Tree>>,
    trouble: Trouble,
    session: FuseSession,
}

impl std::fmt::Debug for MirrorMount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("MirrorMount").field("session", &self.session).finish_non_exhaustive()
    }
}

impl MirrorMount {
    /// Mounts at the canonical path of an empty folder. Stored files come through the worker's `cache`.
    pub fn start(
        at: PathBuf,
        config: MirrorConfig,
        cache: CacheAccess,
    ) -> Result<MirrorMount, MountError> {
        let tree = Tree::new(config, cache.0);
        let trouble = Arc::clone(&tree.trouble);
        let tree = Arc::new(Mutex::new(tree));
        let connection = Connection::new(Arc::clone(&tree));
        let access = (Visible::for_tasks(), Writing::Allowed);
        let session = FuseSession::start(connection, at, 1, READ_AHEAD_KIB, access)?;
        Ok(MirrorMount { tree, trouble, session })
    }

    /// Names the folder, which does not exist yet, for the files that the next task writes.
    pub fn begin_task(&self, folder: PathBuf) {
        self.tree.lock().task.folder = folder;
    }

    /// Returns a reason if the task has got an error that it would not have got on the caller's machine.
    #[must_use]
    pub fn trouble(&self) -> Option<Unanswered> {
        let is_closed = self.session.is_closed();
        let of_mount = is_closed.then(|| Unanswered::Failed("the task's mount is gone".to_owned()));
        self.trouble.lock().clone().or(of_mount)
    }

    /// Returns what the task has done, and for each placement that has an output its file in the task's folder.
    pub fn report(&self) -> io::Result<(Report, Vec<(RawPath, PathBuf)>)> {
        self.tree.lock().report()
    }

    /// Undoes what the task has done. None of its processes may be left. After an error, the mount is of no use.
    pub fn reset(&self) -> io::Result<()> {
        let outdated = self.tree.lock().reset();
        let kernel = self.session.notifier();
        for (folder, name) in &outdated.names {
            kernel.inval_entry(INodeNo(*folder), name)?;
        }
        // A negative offset means only the attributes.
        outdated.folders.iter().try_for_each(|folder| kernel.inval_inode(INodeNo(*folder), -1, 0))
    }
}
