//! Mounts trees as EROFS file systems from virtual images.
//!
//! `building` creates an image with `logic/image`. `server` exposes it as files of a hidden FUSE
//! connection, and `reading` fills their reads from the blocks of the plain mount. [`Images`]
//! mounts each distinct set of inputs once, however many holders it has. This is faster than plain
//! FUSE for data read before: listings, opens and cached reads stay in the kernel.
//!
//! The caller decides which inputs to mount, for how long, and how to fall back without EROFS.

mod building;
mod error;
mod reading;
mod server;

use std::collections::BTreeMap;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fs, io};

use parking_lot::{Mutex, MutexGuard};
use proto::digest::Digest;
use proto::ids::FileId;
use proto::status::BlockKind;

use self::building::Builder;
pub use self::error::{ImageMountError, ImagesError};
use self::server::{Served, Server, Table};
use crate::error::MountError;
use crate::files::Files;
use crate::fuse_session::FuseSession;
use crate::logic::failed_reads::FailedReads;
use crate::logic::image::{CollectError, Device, Image, Node, NodeCollector, NodeKind, build};
use crate::logic::inputs::ResolvedInput;
use crate::logic::tree::FileOwner;
use crate::{erofs, mounting};

/// The maximum number of mounted trees.
pub const TREES: usize = 256;

/// The number of threads that receive kernel requests. A pending read does not occupy one.
const THREADS: usize = 4;

/// The kernel's read-ahead in an image's primary file, in KiB. Excess read-ahead is fetched from
/// storage, but all files in one read are fetched together.
pub(crate) const READ_AHEAD_KIB: u32 = 128;

#[derive(Debug)]
struct MountedTree {
    number: u64,
    device: (u32, u32),
    served: Arc<Served>,
    /// The holders, each with the failure count at the time it began to hold the tree.
    holders: BTreeMap<u64, FailedReads>,
    /// True if the tree was lent since the last check for idle trees.
    was_looked_up: bool,
}

#[derive(Debug, Default)]
struct Trees {
    /// The trees by folder name.
    shown: BTreeMap<String, MountedTree>,
    has_ended: bool,
}

/// The trees mounted below one folder. Dropping this unmounts them.
pub struct Images {
    folder: PathBuf,
    builder: Builder,
    table: Arc<Table>,
    trees: Mutex<Trees>,
    serving: FuseSession,
}

impl std::fmt::Debug for Images {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Images").field("folder", &self.folder).finish_non_exhaustive()
    }
}

impl Images {
    /// Starts mounting trees below `folder`, using the blocks of `mount`.
    ///
    /// `hidden` is a private folder for the image files. Both folders are created if missing, and
    /// cleaned of mounts that a dead process left.
    ///
    /// # Errors
    /// [`ImagesError`] if the system, the kernel or this process's privileges do not allow it. The
    /// call mounts a test image to find out.
    pub(crate) fn start(
        files: &Arc<Files>,
        hidden: &Path,
        folder: &Path,
    ) -> Result<Images, ImagesError> {
        clean_trees(folder);
        let folder = made(folder, 0o711)?;
        let hidden = match made(hidden, 0o700) {
            Ok(hidden) => hidden,
            // A dead mount does not look like a folder. The next step reports an unusable mount
            // point.
            Err(_) => hidden.to_owned(),
        };
        let hidden = mounting::prepare(&hidden).map_err(MountError::from)?;
        let table = Arc::new(Table::new(Arc::clone(files)));
        let own = FileOwner::of_process();
        let server = Server::new(Arc::clone(&table), (own.uid, own.gid));
        let serving = FuseSession::start(
            server,
            hidden,
            THREADS,
            READ_AHEAD_KIB,
            (mounting::Visible::for_tasks(), mounting::Writing::Refused),
        )?;
        let builder = Builder::new(Arc::clone(files));
        let trees = Mutex::default();
        let images = Images { folder, builder, table, trees, serving };
        images.probe().map_err(ImagesError::Probe)?;
        Ok(images)
    }

    /// Mounts a test image that contains one link.
    fn probe(&self) -> Result<(), ImageMountError> {
        let node = |name: &str, kind| Node {
            parent: 0,
            name: name.into(),
            mode: 0o755,
            mtime: (0, 0),
            kind,
        };
        let link = NodeKind::Link { target: b"target".to_vec() };
        let nodes = [node("", NodeKind::Folder), node("link", link)];
        let mut trees = self.trees();
        let own = FileOwner::of_process();
        self.mount(&mut trees, "probe", build(&nodes, (own.uid, own.gid), [1; 16])?)?;
        let path = self.folder.join("probe").join("link");
        let read = fs::read_link(&path);
        self.unmount_tree(&mut trees, "probe");
        let read = read.map_err(|source| ImageMountError::Folder { path: path.clone(), source })?;
        if read == Path::new("target") {
            return Ok(());
        }
        let source = io::ErrorKind::InvalidData.into();
        Err(ImageMountError::Folder { path, source })
    }

    /// Mounts `inputs` for `holder` until [`Images::hide`], and returns their path.
    ///
    /// Holders of equal inputs with one owner share a mount. The call blocks until all tree files of the inputs
    /// are fetched.
    pub fn show(
        &self,
        holder: u64,
        inputs: &[(String, ResolvedInput)],
        owner: FileOwner,
    ) -> Result<PathBuf, ImageMountError> {
        self.stand(digest(inputs, owner), owner, Some(holder), || NodeCollector::of_inputs(inputs))
    }

    /// Mounts `inputs` without a holder, until [`Images::unmount_idle`] finds them unused.
    pub fn mount_shared(
        &self,
        inputs: &[(String, ResolvedInput)],
    ) -> Result<PathBuf, ImageMountError> {
        let owner = FileOwner::of_process();
        self.stand(digest(inputs, owner), owner, None, || NodeCollector::of_inputs(inputs))
    }

    /// Mounts one tree like [`Images::mount_shared`]. `length` is the size of its tree file.
    pub fn mount_shared_tree(&self, tree: FileId, length: u64) -> Result<PathBuf, ImageMountError> {
        // No input has an empty name, so this digest cannot match a set of inputs.
        let owner = FileOwner::of_process();
        let digest = digest(&[(String::new(), ResolvedInput::Tree { tree, length })], owner);
        self.stand(digest, owner, None, || Ok(NodeCollector::of_tree(tree, Some(length))))
    }

    /// Unmounts the lent trees that were not used since the previous calls.
    pub fn unmount_idle(&self) {
        let mut trees = self.trees();
        let lent = trees.shown.iter_mut().filter(|(_, shown)| shown.holders.is_empty());
        let idle = lent.filter_map(|(name, shown)| {
            // A process that was just directed to the tree may not have entered it yet.
            let was_lent = std::mem::take(&mut shown.was_looked_up);
            let is_idle =
                !was_lent && mounting::unmount_if_expired(&self.folder.join(name), shown.device);
            is_idle.then(|| name.clone())
        });
        let idle: Vec<String> = idle.collect();
        idle.iter().for_each(|name| self.unmount_tree(&mut trees, name));
    }

    /// Returns the mount point of the hidden FUSE connection.
    #[must_use]
    pub fn connection(&self) -> &Path {
        self.serving.at()
    }

    /// Mounts an image unless it is already mounted.
    fn stand(
        &self,
        digest: Digest,
        owner: FileOwner,
        holder: Option<u64>,
        gather: impl FnOnce() -> Result<NodeCollector, CollectError>,
    ) -> Result<PathBuf, ImageMountError> {
        let name = digest.file_id().to_string();
        if let Some(path) = self.hold(&mut self.trees(), &name, holder) {
            return Ok(path);
        }
        let uuid = digest.to_uuid().to_be_bytes();
        let image = self.builder.build(gather()?, owner, uuid)?;
        let mut trees = self.trees();
        // Another thread may have mounted it meanwhile.
        if let Some(path) = self.hold(&mut trees, &name, holder) {
            return Ok(path);
        }
        if trees.has_ended {
            return Err(ImageMountError::Ended);
        }
        if trees.shown.len() >= TREES {
            return Err(ImageMountError::Full);
        }
        self.mount(&mut trees, &name, image)?;
        let path = self.hold(&mut trees, &name, holder);
        path.ok_or_else(|| ImageMountError::Kernel("the mount is gone again".to_owned()))
    }

    /// Releases a tree from [`Images::show`]. The last release unmounts it, but processes inside it
    /// keep their access.
    pub fn hide(&self, holder: u64) {
        let mut trees = self.trees();
        let held = trees.shown.iter_mut().find_map(|(name, shown)| {
            shown.holders.remove(&holder)?;
            shown.holders.is_empty().then(|| name.clone())
        });
        if let Some(name) = held {
            self.unmount_tree(&mut trees, &name);
        }
    }

    /// Returns how many reads of the holder's tree failed since [`Images::show`], through no fault
    /// of the reader.
    #[must_use]
    pub fn failed_reads(&self, holder: u64) -> FailedReads {
        let trees = self.trees();
        let counted = trees.shown.values().find_map(|shown| {
            let before = shown.holders.get(&holder)?;
            Some(shown.served.failed_reads() - *before)
        });
        counted.unwrap_or_default()
    }

    /// Returns false once the hidden connection is no longer served, or it or a held tree was unmounted.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        let trees = self.trees();
        let held = trees.shown.iter().filter(|(_, tree)| !tree.holders.is_empty());
        self.serving.is_alive_with(held.map(|(name, tree)| (self.folder.join(name), tree.device)))
    }

    /// Returns true if the kernel has closed the connection. This does not read the table of mounts.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.serving.is_closed()
    }

    /// Returns the number of mounted trees.
    #[must_use]
    pub fn tree_count(&self) -> usize {
        self.trees().shown.len()
    }

    /// Returns the memory used by images, including unmounted ones that are still in use.
    #[must_use]
    pub fn memory_bytes(&self) -> u64 {
        self.table.memory_bytes()
    }

    /// Unmounts all trees and the hidden connection. Later mounts fail, because the folders may
    /// have a new owner.
    pub fn end(&self) {
        let mut trees = self.trees();
        trees.has_ended = true;
        let names: Vec<String> = trees.shown.keys().cloned().collect();
        names.iter().for_each(|name| self.unmount_tree(&mut trees, name));
        drop(trees);
        self.serving.end();
    }

    fn trees(&self) -> MutexGuard<'_, Trees> {
        // No update under this lock can panic halfway, so ignore poisoning.
        self.trees.lock()
    }

    fn hold(&self, trees: &mut Trees, name: &str, holder: Option<u64>) -> Option<PathBuf> {
        let shown = trees.shown.get_mut(name)?;
        match holder {
            Some(holder) => {
                let failures = shown.served.failed_reads();
                shown.holders.entry(holder).or_insert(failures);
            }
            None => shown.was_looked_up = true,
        }
        Some(self.folder.join(name))
    }

    fn mount(&self, trees: &mut Trees, name: &str, image: Image) -> Result<(), ImageMountError> {
        let has_big = image.big_bytes() > 0;
        let (number, served) = self.table.list(image).ok_or(ImageMountError::Full)?;
        let path = |device| self.serving.at().join(server::name(number, device));
        let big = has_big.then(|| path(Device::Big));
        let at = self.folder.join(name);
        let mounted = make_folder(&at, 0o700)
            .map_err(|source| ImageMountError::Folder { path: at.clone(), source })
            .and_then(|()| {
                let mounted = erofs::mount(&path(Device::Primary), big.as_deref(), &at);
                mounted.map_err(|refused| ImageMountError::Kernel(refused.to_string()))
            });
        match mounted {
            Ok(device) => {
                let holders = BTreeMap::new();
                let shown = MountedTree { number, device, served, holders, was_looked_up: false };
                trees.shown.insert(name.to_owned(), shown);
                Ok(())
            }
            Err(refused) => {
                let _ = fs::remove_dir(&at);
                self.table.unlist(number);
                Err(refused)
            }
        }
    }

    fn unmount_tree(&self, trees: &mut Trees, name: &str) {
        let Some(shown) = trees.shown.remove(name) else {
            return;
        };
        let at = self.folder.join(name);
        mounting::unmount_own(&at, shown.device);
        if let Err(error) = fs::remove_dir(&at) {
            tracing::warn!(at = %at.display(), %error, "the folder of a tree stays behind");
        }
        self.table.unlist(shown.number);
    }
}

impl Drop for Images {
    fn drop(&mut self) {
        self.end();
    }
}

/// Returns the digest that identifies a set of inputs with their owner.
fn digest(inputs: &[(String, ResolvedInput)], owner: FileOwner) -> Digest {
    let mut bytes = [owner.uid, owner.gid].map(u32::to_le_bytes).concat();
    for (name, input) in inputs {
        bytes.extend_from_slice(&(name.len() as u64).to_le_bytes());
        bytes.extend_from_slice(name.as_bytes());
        let (kind, file, length) = match input {
            ResolvedInput::File { file, length, is_executable: false } => (0, file, length),
            ResolvedInput::File { file, length, is_executable: true } => (1, file, length),
            ResolvedInput::Tree { tree, length } => (2, tree, length),
        };
        bytes.push(kind);
        bytes.extend_from_slice(&file.0.to_le_bytes());
        bytes.extend_from_slice(&length.to_le_bytes());
    }
    Digest::of(BlockKind::Content, &bytes)
}

/// Creates a folder if it is missing and returns its canonical path.
fn made(folder: &Path, mode: u32) -> Result<PathBuf, ImagesError> {
    let failed = |operation| {
        let path = folder.to_owned();
        move |source| ImagesError::Folder { operation, path, source }
    };
    make_folder(folder, mode).map_err(failed("make"))?;
    folder.canonicalize().map_err(failed("look at"))
}

fn make_folder(folder: &Path, mode: u32) -> io::Result<()> {
    match fs::DirBuilder::new().mode(mode).create(folder) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        _ => Ok(()),
    }
}

/// Unmounts the trees that a dead process left below `folder`, if the folder exists.
pub fn clean_trees(folder: &Path) {
    let Ok(folder) = folder.canonicalize() else {
        return;
    };
    erofs::unmount_all(&folder);
    // Only empty folders are ours to remove.
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let _ = fs::remove_dir(entry.path());
    }
}

#[cfg(test)]
mod tests;
