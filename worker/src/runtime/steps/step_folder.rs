//! Makes the inputs of a flow's task appear in its working folder.
//!
//! They are real files and folders there, because `find`, `tar` and `cp -r` follow no link.

use std::collections::BTreeSet;
use std::ffi::OsStr;
use std::fs::{self, File, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;

use crate::runtime::cancel::Cancel;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::inputs::copy::{OWN_FOLDER, copy, copy_attributes, copy_times, give};
use crate::runtime::inputs::input_mounts::InputMounts;
use crate::runtime::inputs::shown_inputs::{Contents, ShownInputs, paths_below};

/// The name under which a copy is made in the task's folder. Another task of the same user could plant
/// links in the working folder.
const UNFINISHED: &str = "unfinished-input";

const READABLE_FOLDER: u32 = 0o555;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Form {
    Writable,
    /// A second mount of a mounted folder if the worker can make one, and otherwise a copy.
    ReadOnly,
    /// The same with a link in place of the copy of a mounted input.
    Linked,
}

/// Shows the entries `names` of the folder `originals`, unless a checkpoint has brought them.
pub(crate) fn show(
    originals: &Path,
    names: &BTreeSet<Vec<u8>>,
    contents: &Contents,
    form: Form,
    folder: &TaskFolder,
    mounts: &mut InputMounts,
    cancel: &Cancel,
) -> io::Result<ShownInputs> {
    let mut shown = ShownInputs::new(originals.to_owned(), folder.scratch());
    for name in names {
        let original = originals.join(OsStr::from_bytes(name));
        let at = folder.scratch().join(OsStr::from_bytes(name));
        if at.symlink_metadata().is_ok() {
            continue;
        }
        if form != Form::Writable && mounts.show_folder(&original, &at)? {
            shown.add_mount(name);
        } else {
            place(&original, &at, form, folder, cancel)?;
            shown.add_entries(name, contents)?;
        }
    }
    Ok(shown)
}

/// Puts a copy of `original`, a link to it, or the fetched original itself at the free path `at`.
fn place(
    original: &Path,
    at: &Path,
    form: Form,
    folder: &TaskFolder,
    cancel: &Cancel,
) -> io::Result<()> {
    let unfinished = folder.path().join(UNFINISHED);
    let is_fetched = original.starts_with(folder.path());
    match form {
        Form::Writable => {
            copy(original, &unfinished, folder.user(), cancel)?;
            copy_times(original, &unfinished)?;
            fs::rename(unfinished, at)
        }
        _ if is_fetched => {
            for path in paths_below(original.to_owned())? {
                give(&path, folder.user())?;
            }
            move_read_only(original, at)
        }
        Form::Linked => symlink(original, at),
        Form::ReadOnly => {
            copy(original, &unfinished, folder.user(), cancel)?;
            copy_attributes(original, &unfinished)?;
            move_read_only(&unfinished, at)
        }
    }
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
