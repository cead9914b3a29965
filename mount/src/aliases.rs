//! Describes a folder whose entries stand for other paths, so that a user without root can arrange inputs.

use std::fs::File;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::PathBuf;

use proto::ids::FileId;

use crate::logic::inputs::{Leaf, tree_of_leaves};
use crate::logic::tree::{EntryKind, LINK_MODE, Tree};
use crate::view::UUID_ATTRIBUTE;

#[derive(Clone, Debug)]
pub enum Alias {
    /// A symbolic link to any path.
    Link(PathBuf),
    /// A real file or folder with the content of this one of the mount. Two folders share their files' cached pages.
    Real(PathBuf),
}

/// Named aliases. This value must live as long as they are shown.
#[derive(Debug)]
pub struct Aliases {
    pub(crate) tree: Tree,
    /// The kernel forgets no open folder, so their inode numbers stay valid.
    originals: Vec<File>,
}

impl Aliases {
    /// # Errors
    /// Fails if an original cannot be opened, or a name is invalid.
    pub fn open(entries: &[(String, Alias)]) -> io::Result<Aliases> {
        let mut originals = Vec::new();
        let mut leaves = Vec::new();
        for (name, alias) in entries {
            let leaf = match alias {
                Alias::Link(target) => {
                    let what = EntryKind::Link { target: target.as_os_str().as_bytes().into() };
                    Leaf { mode: LINK_MODE, modified: None, what }
                }
                Alias::Real(path) => {
                    let original =
                        File::options().read(true).custom_flags(libc::O_NOFOLLOW).open(path)?;
                    let found = original.metadata()?;
                    let what = match found.is_dir() {
                        true => EntryKind::Alias { original_inode: found.ino() },
                        false => EntryKind::File { file: id_of(&original)?, length: found.len() },
                    };
                    originals.push(original);
                    Leaf {
                        mode: (found.mode() & 0o777) as u16,
                        modified: Some(node::files::time_of(&found)),
                        what,
                    }
                }
            };
            leaves.push((name.as_str(), leaf));
        }
        Ok(Aliases { tree: tree_of_leaves(leaves).map_err(io::Error::other)?, originals })
    }

    /// Returns true if all originals lie on this device. A mount that was made again has another one.
    pub(crate) fn are_on(&self, device: u64) -> bool {
        self.originals.iter().all(|it| it.metadata().is_ok_and(|found| found.dev() == device))
    }
}

fn id_of(file: &File) -> io::Result<FileId> {
    let mut text = [0; 64];
    let length = rustix::fs::fgetxattr(file, UUID_ATTRIBUTE, &mut text)?;
    String::from_utf8_lossy(&text[..length]).parse().map_err(io::Error::other)
}
