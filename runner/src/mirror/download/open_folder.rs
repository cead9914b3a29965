//! Opens a read-only folder for the time of a write.
//!
//! A locked mark in the state folder names it meanwhile, so the next run closes what a killed one has left open.

use std::ffi::OsStr;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

/// The permission with which its owner writes into a folder.
pub(super) const OWNER_WRITES: u32 = 0o200;

/// A read-only folder that can be written until this value is dropped.
pub(super) struct OpenFolder {
    path: PathBuf,
    mode: u32,
    mark: PathBuf,
    lock: File,
}

impl OpenFolder {
    pub(super) fn open(path: &Path) -> io::Result<OpenFolder> {
        let found = path.metadata()?;
        let marks = folder_of_marks();
        DirBuilder::new().recursive(true).mode(0o700).create(&marks)?;
        let mark = marks.join(format!("{:x}", node::random::bits()?));
        let lock = File::create_new(&mark)?;
        lock.lock()?;
        let text = text_of_mark(&path.canonicalize()?, &found);
        let mut open = OpenFolder { path: path.to_owned(), mode: found.mode(), mark, lock };
        open.lock.write_all(&text)?;
        fs::set_permissions(path, Permissions::from_mode(open.mode | OWNER_WRITES))?;
        Ok(open)
    }
}

impl Drop for OpenFolder {
    fn drop(&mut self) {
        _ = fs::set_permissions(&self.path, Permissions::from_mode(self.mode));
        _ = fs::remove_file(&self.mark);
    }
}

/// Closes the folders that killed runs have left open.
pub(crate) fn close_left() {
    for mark in fs::read_dir(folder_of_marks()).into_iter().flatten().flatten() {
        if File::open(mark.path()).is_ok_and(|file| file.try_lock_shared().is_ok()) {
            // The folder may be gone.
            _ = fs::read(mark.path()).and_then(|text| close(&text));
            _ = fs::remove_file(mark.path());
        }
    }
}

/// Spares another folder at that path, and one to which the user has given another mode.
fn close(mark: &[u8]) -> io::Result<()> {
    let path = mark.split(|byte| *byte == 0).next().unwrap_or_default();
    let path = Path::new(OsStr::from_bytes(path));
    let found = path.symlink_metadata()?;
    if text_of_mark(path, &found) == mark {
        fs::set_permissions(path, Permissions::from_mode(found.mode() & !OWNER_WRITES))?;
    }
    Ok(())
}

fn text_of_mark(path: &Path, found: &Metadata) -> Vec<u8> {
    let identity = format!("\0{} {:o}", found.ino(), found.mode() | OWNER_WRITES);
    [path.as_os_str().as_bytes(), identity.as_bytes()].concat()
}

/// Machines may share the state folder, but neither its locks nor their other files.
fn folder_of_marks() -> PathBuf {
    client::private_folder::of_runs().join("open-folders").join(node::machine::host_name())
}
