//! Makes the inputs of a flow's task appear in its working folder.
//!
//! They are real files and folders there, because `find`, `tar` and `cp -r` follow no link.

use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::Path;

use super::cancel::Cancel;
use super::copy::{OWN_FOLDER, copy, copy_times};
use super::folder::TaskFolder;
use super::input_mounts::InputMounts;

/// The name under which a copy is made in the task's folder. Another task of the same user could plant
/// links in the working folder.
const UNFINISHED: &str = "unfinished-input";

const READABLE_FOLDER: u32 = 0o555;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Writable,
    /// A second mount of a mounted input if the worker can make one, and otherwise a copy.
    ReadOnly,
    /// The same with a link in place of the copy of a mounted input.
    Linked,
}

/// Shows the file or folder `input` at the free path `at`.
pub(super) fn show(
    input: &Path,
    at: &Path,
    form: Form,
    folder: &TaskFolder,
    mounts: &mut InputMounts,
    cancel: &Cancel,
) -> io::Result<()> {
    let unfinished = folder.path().join(UNFINISHED);
    if form == Form::Writable {
        copy(input, &unfinished, folder.user(), cancel)?;
        copy_times(input, &unfinished)?;
        return fs::rename(unfinished, at);
    }
    if mounts.show_folder(input, at)? {
        return Ok(());
    }
    let is_mounted = input.symlink_metadata()?.dev() != folder.path().metadata()?.dev();
    if form == Form::Linked && is_mounted {
        return symlink(input, at);
    }
    copy_read_only(input, &unfinished, cancel)?;
    move_read_only(&unfinished, at)
}

/// Files on the same disk get hard links.
fn copy_read_only(from: &Path, to: &Path, cancel: &Cancel) -> io::Result<()> {
    if cancel.is_cancelled() {
        return Err(io::ErrorKind::Interrupted.into());
    }
    let found = from.symlink_metadata()?;
    if found.is_symlink() {
        return symlink(fs::read_link(from)?, to);
    }
    if found.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy_read_only(&from.join(&name), &to.join(&name), cancel)?;
        }
    } else if fs::hard_link(from, to).is_ok() {
        return Ok(());
    } else {
        fs::copy(from, to)?;
    }
    let made = File::open(to)?;
    made.set_modified(found.modified()?)?;
    made.set_permissions(found.permissions())
}

/// Only root can move a read-only folder into another one.
fn move_read_only(from: &Path, to: &Path) -> io::Result<()> {
    if !from.symlink_metadata()?.is_dir() {
        return fs::rename(from, to);
    }
    let open = File::open(from)?;
    open.set_permissions(Permissions::from_mode(OWN_FOLDER))?;
    fs::rename(from, to)?;
    open.set_permissions(Permissions::from_mode(READABLE_FOLDER))
}
