//! Describes a folder whose entries stand for other paths of the mount, so that inputs can be arranged without root.

use std::fs::File;
use std::io;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use proto::ids::FileId;
use proto::tree::ModificationTime;

use crate::logic::inputs::{Leaf, tree_of_leaves};
use crate::logic::tree::{EntryKind, Tree};

/// Real files and folders under further names. Like hard links, they share their cached pages and locks with
/// the originals. This value must live as long as they are shown.
#[derive(Debug)]
pub struct Aliases {
    pub(crate) tree: Tree,
    /// The kernel forgets nothing that is open, so their inode numbers stay valid.
    originals: Vec<File>,
}

/// What an alias shows.
#[derive(Clone, Copy, Debug)]
pub enum Original<'a> {
    Path(&'a Path),
    /// A file whose lock nobody shares. This saves a request of the kernel for each name in its path.
    File {
        file: FileId,
        length: u64,
        mode: u16,
        modified: Option<ModificationTime>,
    },
}

impl Aliases {
    /// Takes each name with its original.
    ///
    /// # Errors
    /// Fails if an original cannot be opened, or a name is invalid.
    pub fn open(entries: &[(&str, Original<'_>)]) -> io::Result<Aliases> {
        let mut originals = Vec::new();
        let mut leaves = Vec::new();
        for (name, original) in entries {
            let path = match *original {
                Original::Path(path) => path,
                Original::File { file, length, mode, modified } => {
                    let what = EntryKind::File { file, length };
                    leaves.push((*name, Leaf { mode, modified, what }));
                    continue;
                }
            };
            let flags = libc::O_PATH | libc::O_NOFOLLOW;
            let original = File::options().read(true).custom_flags(flags).open(path)?;
            let found = original.metadata()?;
            let original_inode = found.ino();
            let what = if found.is_dir() {
                EntryKind::Alias { original_inode }
            } else if found.is_file() {
                EntryKind::FileAlias { original_inode, length: found.len() }
            } else {
                return Err(io::Error::from_raw_os_error(libc::ELOOP));
            };
            let mode = (found.mode() & 0o777) as u16;
            leaves.push((*name, Leaf { mode, modified: Some(node::files::time_of(&found)), what }));
            originals.push(original);
        }
        Ok(Aliases { tree: tree_of_leaves(leaves).map_err(io::Error::other)?, originals })
    }

    /// Returns true if all originals lie on this device. A mount that was made again has another one.
    pub(crate) fn are_on(&self, device: u64) -> bool {
        self.originals.iter().all(|it| it.metadata().is_ok_and(|found| found.dev() == device))
    }
}
