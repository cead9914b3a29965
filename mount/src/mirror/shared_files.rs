//! Gives the slots of a job one copy of a large file that several of them read.
//!
//! Each mount has its own pages, so an index would be in memory once for each slot. The kernel can pass their reads
//! through to one local file instead. A file that only one slot reads is not worth that copy.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use fuser::Errno;
use parking_lot::Mutex;

use super::facts::SharedFile;
use super::nodes::{Body, Node, Number};
use super::tree::Tree;

const LARGE_BYTES: u64 = 16 << 20;

/// A copy must leave this part of the disk free.
const FREE_PART: u64 = 8;

impl Tree {
    /// Returns the shared copy of a file that was just opened for reading, if it should have one.
    pub(super) fn shared_copy(&mut self, number: Number) -> Option<Arc<File>> {
        if self.node(number).ok()?.stored_length() < LARGE_BYTES {
            return None;
        }
        let stored @ (file, length) = self.fetch(number).ok()?;
        let folder = &self.config.cache;
        let new = || Arc::new(SharedFile { first_reader: folder.clone(), copy: Mutex::default() });
        let shared =
            Arc::clone(self.config.facts.shared_files.lock().entry(file).or_insert_with(new));
        let mut copy = shared.copy.lock();
        if copy.is_none() && shared.first_reader != *folder && has_room(folder, length) {
            let path = folder.join("shared");
            let made = File::options().read(true).write(true).create_new(true).open(&path).ok()?;
            fs::remove_file(path).ok()?;
            self.copy_stored(stored, &made).ok()?;
            *copy = Some(made.into());
        }
        copy.clone()
    }

    /// A write must not reach the shared copy that a node is open with. So its name gets a new node, and the
    /// error makes the kernel try again with that.
    pub(super) fn leave_shared_copy(&mut self, number: Number) -> Result<(), Errno> {
        let old = self.node_mut(number)?;
        if old.shared_backing.is_none() {
            return Ok(());
        } else if old.link_count != 1 {
            return Err(Errno::ETXTBSY);
        }
        old.link_count = 0;
        let (folder, name) = old.place.clone();
        let new = Node {
            original: old.original.clone(),
            first_place: old.first_place.clone(),
            modified: old.modified,
            decided: old.decided,
            ..Node::new(Body::Stored, old.fate, old.place.clone(), old.mode, old.device)
        };
        let new = self.add(new);
        self.task.read_files.insert(new);
        self.children(folder)?.insert(name, Some(new));
        Err(Errno::ESTALE)
    }
}

/// The worker's cache keeps the blocks too.
fn has_room(folder: &Path, length: u64) -> bool {
    rustix::fs::statvfs(folder).is_ok_and(|disk| {
        disk.f_bavail.saturating_sub(disk.f_blocks / FREE_PART) * disk.f_frsize > 2 * length
    })
}
