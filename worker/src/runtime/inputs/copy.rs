//! Copies inputs, so that one task can have them for itself.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use crate::runtime::cancel::Cancel;
use crate::spawn::TaskUser;

/// The permissions that the owner of a copy always gets on its folders.
pub(crate) const OWN_FOLDER: u32 = 0o700;

/// The permissions that the owner of a copy always gets on its files.
const OWN_FILE: u32 = 0o600;

pub(crate) fn give(path: &Path, user: Option<TaskUser>) -> io::Result<()> {
    user.map_or(Ok(()), |user| lchown(path, Some(user.uid), Some(user.gid)))
}

/// Creates a folder unless it exists. Several inputs may share a parent.
pub(crate) fn make_folder(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        made => made,
    }
}

/// Copies the contents of a folder.
pub(crate) fn copy_all(
    from: &Path,
    to: &Path,
    user: Option<TaskUser>,
    cancel: &Cancel,
) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()), user, cancel)?;
    }
    Ok(())
}

/// Copies a file or folder and makes the copy writable for its owner.
pub(crate) fn copy(
    from: &Path,
    to: &Path,
    user: Option<TaskUser>,
    cancel: &Cancel,
) -> io::Result<()> {
    if cancel.is_cancelled() {
        return Err(io::ErrorKind::Interrupted.into());
    }
    let found = fs::symlink_metadata(from)?;
    if found.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
    } else if !found.is_dir() && !found.is_file() {
        // Reading a pipe would never end.
        return Ok(());
    } else {
        let least = if found.is_dir() {
            make_folder(to)?;
            copy_all(from, to, user, cancel)?;
            OWN_FOLDER
        } else {
            fs::copy(from, to)?;
            OWN_FILE
        };
        fs::set_permissions(to, Permissions::from_mode(found.mode() & 0o777 | least))?;
    }
    give(to, user)
}

/// Gives a copy the modes and times of its original. An index must not look older than its file.
pub(crate) fn copy_attributes(from: &Path, to: &Path) -> io::Result<()> {
    each_pair(from, to, &|original, copy| {
        copy.set_modified(original.modified()?)?;
        copy.set_permissions(original.permissions())
    })
}

/// Gives a copy only the times of its original.
pub(crate) fn copy_times(from: &Path, to: &Path) -> io::Result<()> {
    each_pair(from, to, &|original, copy| copy.set_modified(original.modified()?))
}

/// Visits each file and folder of a copy, with the state of its original. A folder comes after its entries.
fn each_pair(
    from: &Path,
    to: &Path,
    visit: &dyn Fn(&fs::Metadata, &fs::File) -> io::Result<()>,
) -> io::Result<()> {
    let found = fs::symlink_metadata(from)?;
    if found.is_symlink() {
        return Ok(());
    }
    if found.is_dir() {
        for entry in fs::read_dir(to)? {
            let entry = entry?;
            each_pair(&from.join(entry.file_name()), &entry.path(), visit)?;
        }
    }
    visit(&found, &fs::File::open(to)?)
}
