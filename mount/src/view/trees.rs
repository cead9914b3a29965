//! The `trees` folder, whose entries are links to trees mounted as EROFS.
//!
//! `trees/names/NAME` has the same content as `names/NAME`, but as its own file system
//! ([`Images`]). Without EROFS it links to the plain folder, so the path works everywhere. A lookup
//! mounts the tree. These folders therefore list nothing, since inspecting all names would mount
//! all trees.

use std::io;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;
use std::sync::Arc;

use proto::ids::{FileId, JobId};

use super::{LookupResult, TreeMounter, View, canonical, refused};
use crate::cache_times::CHANGING;
use crate::files::FileKind;
use crate::images::{ImageMountError, Images};
use crate::logic::inodes::{Inode, Part, PartKey, Source};
use crate::logic::inputs::INPUTS;
use crate::logic::tree::{LINK_MODE, Tree};
use crate::refusal::Refusal;
use crate::thread_pool::ThreadPool;

/// The number of threads that mount trees. They wait for the lookup threads and so must be separate
/// from them.
const THREADS: usize = 4;

/// The maximum number of lookups queued for these threads.
const QUEUED: usize = 1_024;

impl View {
    /// Enables mounting trees on lookup.
    pub(crate) fn mount_trees(&self, images: Arc<Images>) -> io::Result<()> {
        let workers = ThreadPool::start("mount-trees", THREADS, QUEUED)?;
        // Ignore a second call, which would give the same paths.
        let _ = self.lending.set(TreeMounter { images, workers });
        Ok(())
    }

    /// Looks up a name in a subfolder of `trees`.
    pub(super) fn lookup_tree(
        self: &Arc<View>,
        folder: Inode,
        name: &[u8],
        then: impl FnOnce(Result<LookupResult, Refusal>) + Send + 'static,
    ) {
        let Ok(name) = str::from_utf8(name).map(str::to_owned) else {
            return then(Ok(LookupResult::Nothing));
        };
        let view = Arc::clone(self);
        let work = move || {
            let target = match folder {
                Inode::TREE_FILES => view.tree_of_file(&name),
                Inode::TREE_JOBS => view.tree_of_job(&name),
                _ => view.tree_of_name(&name),
            };
            then(target.and_then(|target| view.link(&target)));
        };
        match self.lending.get() {
            Some(lending) => lending.workers.resolve(work),
            None => self.files.resolve(work),
        }
    }

    fn tree_of_file(self: &Arc<View>, name: &str) -> Result<Vec<u8>, Refusal> {
        let file: FileId = canonical(name.as_bytes()).ok_or(Refusal::NoEntry)?;
        match self.files.recognise(file)? {
            FileKind::Tree(length) => {
                let plain = format!("../../files/{file}");
                Ok(self.target(|images| images.mount_shared_tree(file, length), plain))
            }
            FileKind::File(_) => Err(Refusal::NoEntry),
        }
    }

    fn tree_of_name(&self, name: &str) -> Result<Vec<u8>, Refusal> {
        let named = self.files.origin().name(name).map_err(|it| refused(&it, "a name", name))?;
        let pointer = named.pointer;
        if !pointer.is_tree {
            return Err(Refusal::NoEntry);
        }
        let plain = format!("../../names/{name}");
        Ok(self.target(|images| images.mount_shared_tree(pointer.file, pointer.length), plain))
    }

    fn tree_of_job(&self, name: &str) -> Result<Vec<u8>, Refusal> {
        let job: JobId = canonical(name.as_bytes()).ok_or(Refusal::NoEntry)?;
        let inputs = self.files.origin().inputs(job);
        let inputs = inputs.map_err(|it| refused(&it, "the inputs of a job", name))?;
        let plain = format!("../../jobs/{job}/{INPUTS}");
        Ok(self.target(|images| images.mount_shared(&inputs), plain))
    }

    /// Mounts a tree and returns its mount point, or `plain` if that fails.
    fn target(
        &self,
        mount_shared: impl FnOnce(&Images) -> Result<PathBuf, ImageMountError>,
        plain: String,
    ) -> Vec<u8> {
        let images = self.lending.get().map(|lending| &lending.images);
        match images.filter(|images| images.is_alive()).map(|images| mount_shared(images)) {
            Some(Ok(mounted)) => mounted.into_os_string().into_vec(),
            Some(Err(error)) => {
                let error = node::log::chain(&error);
                tracing::info!(plain, error, "a tree is not mounted as EROFS");
                plain.into_bytes()
            }
            None => plain.into_bytes(),
        }
    }

    /// Returns a link entry. Each target gets its own inode, because the kernel caches link
    /// targets.
    fn link(&self, target: &[u8]) -> Result<LookupResult, Refusal> {
        self.found(PartKey::Link(target.to_owned()), CHANGING, || Part {
            source: Source::Given(Arc::new(Tree::of_link(target))),
            parent: Inode::TREES,
            mode: LINK_MODE,
            modified: None,
            owner: None,
        })
    }
}
