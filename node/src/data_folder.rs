//! A daemon's data folder, which holds its identity and all its data.
//!
//! Opening the folder locks it (one daemon per folder) and checks its tier and cluster. It also
//! makes the new incarnation durable before the node can send anything under it. See `identity` for
//! the identity file. The tiers manage all other files.

mod error;
mod identity;

use std::fs::{self, OpenOptions};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use proto::ids::{ClusterId, Incarnation, NodeId, StoreId};
use proto::status::Role;
use rustix::fs::FlockOperation;
use rustix::io::Errno;

pub use self::error::DataFolderError;
use self::error::LOCK;
use self::identity::Identity;
use crate::files::{Files, RealFiles};

/// The number of starts that [`DataFolder::leap`] skips. If that is too few, the node leaps again.
const LEAP: u64 = 1_000;

/// An open data folder. Its lock is released on drop, or when the process ends for any reason.
#[derive(Debug)]
pub struct DataFolder {
    path: PathBuf,
    identity: Identity,
    lock: Lock,
}

impl DataFolder {
    /// Opens the folder for a node of `tier`, creating it if needed.
    ///
    /// If `cluster` is given, a folder of another cluster is rejected, and a folder without a
    /// cluster is bound to it.
    ///
    /// # Errors
    /// [`DataFolderError`]. On error nothing has changed, except that the folder may have been
    /// created.
    pub fn open(
        path: &Path,
        tier: Role,
        cluster: Option<ClusterId>,
    ) -> Result<DataFolder, DataFolderError> {
        let failed = |source| DataFolderError::Io { path: path.to_owned(), source };
        make(path).map_err(failed)?;
        let lock = lock(path)?;
        let identity = identity::start(&RealFiles, path, tier, cluster, &mut crate::random::bits)?;
        Ok(DataFolder { path: path.to_owned(), identity, lock })
    }

    /// Durably binds the folder to `cluster`. Does nothing if it already belongs to that cluster.
    ///
    /// # Errors
    /// [`DataFolderError::OtherCluster`], or an error in writing the identity.
    pub fn join(&mut self, cluster: ClusterId) -> Result<(), DataFolderError> {
        identity::join(&RealFiles, &self.path, &mut self.identity, cluster)
    }

    /// Durably gives the folder a new node UUID, so that it starts as another node.
    ///
    /// # Errors
    /// An error in writing the identity.
    pub fn renew(self) -> io::Result<()> {
        self.become_node(NodeId::from_random(crate::random::bits()?), Incarnation(0))
    }

    /// Durably makes the folder that of `node`, whose next start follows `incarnation`.
    ///
    /// # Errors
    /// An error in writing the identity.
    pub fn become_node(self, node: NodeId, incarnation: Incarnation) -> io::Result<()> {
        let renewed = Identity { node, incarnation, ..self.identity.clone() };
        identity::store(&RealFiles, &self.path, &renewed)
    }

    /// Durably raises the incarnation past the starts that a rolled-back folder has missed, and
    /// draws a new store ID, because the cluster must not count on what the folder had.
    ///
    /// # Errors
    /// An error in writing the identity.
    pub fn leap(self) -> io::Result<()> {
        let store = StoreId::from_random(crate::random::bits()?);
        let incarnation = Incarnation(self.identity.incarnation.0 + LEAP);
        let leapt = Identity { store, incarnation, ..self.identity.clone() };
        identity::store(&RealFiles, &self.path, &leapt)
    }

    /// Returns the ID of this copy of the folder in this boot of the machine.
    #[must_use]
    pub fn copy(&self) -> u128 {
        let file = self.lock.0.metadata().map(|it| (it.dev(), it.ino(), it.created().ok()));
        crate::machine::id(&format!("{} {:?}", crate::machine::id(""), file.ok())).0
    }

    /// Returns the reason why the folder cannot be written, if there is one. This writes nothing,
    /// so it does not wait for a busy disk.
    #[must_use]
    pub fn write_error(&self) -> Option<io::Error> {
        let opened = OpenOptions::new().write(true).open(self.path.join(LOCK)).map(drop);
        let allowed = || Ok(rustix::fs::access(&self.path, rustix::fs::Access::WRITE_OK)?);
        let is_of_disk = |error: &io::Error| {
            let codes = [Errno::ROFS, Errno::IO, Errno::ACCESS, Errno::PERM, Errno::STALE];
            Errno::from_io_error(error).is_some_and(|code| codes.contains(&code))
        };
        opened.and_then(|()| allowed()).err().filter(is_of_disk)
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the node's ID, which is the same at every start.
    #[must_use]
    pub fn node(&self) -> NodeId {
        self.identity.node
    }

    /// Returns the ID of the block store. It changes if the folder is emptied.
    #[must_use]
    pub fn store(&self) -> StoreId {
        self.identity.store
    }

    /// Returns the folder's cluster, or `None` until the node has joined one.
    #[must_use]
    pub fn cluster(&self) -> Option<ClusterId> {
        self.identity.cluster
    }

    /// Returns how many times the folder was opened, including this time. The number starts at 1
    /// and never repeats.
    #[must_use]
    pub fn incarnation(&self) -> Incarnation {
        self.identity.incarnation
    }
}

/// Durably creates the folder and its missing parents.
fn make(path: &Path) -> io::Result<()> {
    let missing: Vec<&Path> = path
        .ancestors()
        .take_while(|folder| !folder.as_os_str().is_empty() && !folder.exists())
        .collect();
    RealFiles.create_dir_all(path)?;
    for folder in missing {
        let above = folder.parent().filter(|above| !above.as_os_str().is_empty());
        RealFiles.sync_dir(above.unwrap_or(Path::new(".")))?;
    }
    Ok(())
}

/// The locked file.
#[derive(Debug)]
struct Lock(fs::File);

impl Drop for Lock {
    fn drop(&mut self) {
        // Closing is not enough: a child that another thread is spawning holds a copy of the
        // descriptor until it calls exec. A failure cannot be handled here.
        let _ = rustix::fs::flock(&self.0, FlockOperation::Unlock);
    }
}

/// Converts a lock failure to an error, with advice if the file system lacks locks. Network file
/// systems support locks only if configured to.
#[must_use]
pub fn lock_error(error: Errno) -> io::Error {
    if ![Errno::NOLCK, Errno::NOSYS, Errno::OPNOTSUPP].contains(&error) {
        return error.into();
    }
    io::Error::other(format!(
        "its file system does not support locks ({error}): choose a folder on a local disk, such as \
         one in $TMPDIR; or run NFS's lock service, or mount Lustre with -o flock"
    ))
}

fn lock(path: &Path) -> Result<Lock, DataFolderError> {
    let failed = |source| DataFolderError::Io { path: path.to_owned(), source };
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let mut file = options.open(path.join(LOCK)).map_err(failed)?;
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => {}
        Err(Errno::WOULDBLOCK) => {
            let mut text = String::new();
            // There is no PID if the other process is still writing it or wrote something else.
            let read = file.take(32).read_to_string(&mut text);
            let pid = read.ok().and_then(|_| text.trim().parse().ok());
            return Err(DataFolderError::InUse { path: path.to_owned(), pid });
        }
        Err(error) => return Err(failed(lock_error(error))),
    }
    let pid = format!("{}\n", std::process::id());
    file.set_len(0).and_then(|()| file.write_all(pid.as_bytes())).map_err(failed)?;
    Ok(Lock(file))
}

#[cfg(test)]
mod tests;
