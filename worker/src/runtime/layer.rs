//! Inputs that a task may write over and beside: what it changes is its own, and goes with it.
//!
//! Where the inputs belong to the user of the tasks, as those that are mounted as EROFS do, a layer of
//! the kernel lies in front of them, in which only the changes take room. Elsewhere, and where the
//! kernel refuses that, the task gets a copy.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, lchown, symlink};
use std::path::Path;

use mount::Overlay;

use super::Cancel;
use super::folder::TaskFolder;
use super::own_inputs::OwnInputs;
use crate::spawn::TaskUser;

/// What the owner of a copy may do with its folders, whatever they allowed before.
const OWN_FOLDER: u32 = 0o700;

/// As above with its files.
const OWN_FILE: u32 = 0o600;

/// The inputs of one task. Dropped, the layer is gone; a copy stays in the task's folder.
#[derive(Debug)]
pub(super) struct Layer {
    _overlay: Option<Overlay>,
}

impl Layer {
    /// Makes inputs writable, in the place where the folder of a task has them: those of all tasks, and
    /// copies of its own.
    ///
    /// # Errors
    /// Where there is no room for a copy, or an input cannot be read; and
    /// [`io::ErrorKind::Interrupted`] where the task was cancelled meanwhile.
    pub(super) fn over(
        inputs: &Path,
        own: &OwnInputs,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> io::Result<Layer> {
        Layer::at(&folder.inputs(), inputs, own, folder, cancel)
    }

    /// As [`Layer::over`], in the place of the empty folder `at`. A task has one layer at most.
    pub(super) fn at(
        at: &Path,
        inputs: &Path,
        own: &OwnInputs,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> io::Result<Layer> {
        let user = folder.user();
        // Nobody but the worker enters it: another task of the same user could put links there.
        let changes = folder.path().join("changes");
        fs::create_dir(&changes)?;
        fs::set_permissions(&changes, Permissions::from_mode(OWN_FOLDER))?;
        let [upper, work] = ["upper", "work"].map(|name| changes.join(name));
        for folder in [&upper, &work] {
            fs::create_dir(folder)?;
        }
        fs::set_permissions(&upper, Permissions::from_mode(0o755))?;
        give(&upper, user)?;
        for (name, from) in own.iter() {
            let around: Vec<&Path> = name.ancestors().skip(1).collect();
            for folder in around.into_iter().rev().map(|around| upper.join(around)) {
                make_folder(&folder)?;
                fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
                give(&folder, user)?;
            }
            copy(from, &upper.join(name), user, cancel)?;
        }
        let owner = user.map_or(rustix::process::geteuid().as_raw(), |user| user.uid);
        if fs::metadata(inputs)?.uid() == owner {
            match Overlay::mount(inputs, &upper, &work, at) {
                Ok(overlay) => return Ok(Layer { _overlay: Some(overlay) }),
                Err(error) => tracing::debug!(%error, "inputs are copied: no layer lies over them"),
            }
        }
        copy_all(inputs, &upper, user, cancel)?;
        fs::remove_dir(at)?;
        fs::rename(&upper, at)?;
        Ok(Layer { _overlay: None })
    }
}

fn give(path: &Path, user: Option<TaskUser>) -> io::Result<()> {
    user.map_or(Ok(()), |user| lchown(path, Some(user.uid), Some(user.gid)))
}

/// Makes a folder that may be there, because inputs stand in one together.
fn make_folder(path: &Path) -> io::Result<()> {
    match fs::create_dir(path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        made => made,
    }
}

/// Copies what is in a folder.
fn copy_all(from: &Path, to: &Path, user: Option<TaskUser>, cancel: &Cancel) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        copy(&entry.path(), &to.join(entry.file_name()), user, cancel)?;
    }
    Ok(())
}

/// Copies a file or folder, and lets its owner write to it.
fn copy(from: &Path, to: &Path, user: Option<TaskUser>, cancel: &Cancel) -> io::Result<()> {
    if cancel.is_cancelled() {
        return Err(io::ErrorKind::Interrupted.into());
    }
    let found = fs::symlink_metadata(from)?;
    if found.is_symlink() {
        symlink(fs::read_link(from)?, to)?;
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

#[cfg(test)]
mod tests {
    use super::super::temporary::TemporaryFolders;
    use super::*;

    /// Inputs of another user, as those that root materialised are, or of one who may not mount.
    #[test]
    fn a_copy_belongs_to_the_task_and_leaves_the_inputs_as_they_are() {
        let place = tempfile::tempdir().unwrap();
        let inputs = place.path().join("inputs");
        fs::create_dir_all(inputs.join("closed")).unwrap();
        fs::write(inputs.join("closed/file"), "stored").unwrap();
        symlink("closed/file", inputs.join("link")).unwrap();
        for (path, mode) in [("closed/file", 0o444), ("closed", 0o555)] {
            fs::set_permissions(inputs.join(path), Permissions::from_mode(mode)).unwrap();
        }
        let is_root = rustix::process::geteuid().is_root();
        let user = is_root.then_some(TaskUser { uid: 65_534, gid: 65_534 });
        let cancel = Cancel::new(std::thread::current());
        let temporary = TemporaryFolders::open(place.path()).unwrap();
        let make = |index: u8| {
            TaskFolder::make_for(user, place.path().join(index.to_string()), &temporary).unwrap()
        };
        let folder = make(0);
        let none = OwnInputs::default();
        let layer = Layer::over(&inputs, &none, &folder, &cancel).unwrap();
        assert!(layer._overlay.is_none());
        let copied = folder.inputs().join("closed/file");
        assert_eq!(fs::read(folder.inputs().join("link")).unwrap(), b"stored");
        let found = fs::metadata(&copied).unwrap();
        assert_eq!(found.mode() & 0o777, 0o644);
        assert_eq!(found.uid(), user.map_or(rustix::process::geteuid().as_raw(), |it| it.uid));
        fs::write(&copied, "changed").unwrap();
        assert_eq!(fs::read(inputs.join("closed/file")).unwrap(), b"stored");

        cancel.cancel();
        let refused = Layer::over(&inputs, &none, &make(1), &cancel).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::Interrupted);
        fs::set_permissions(inputs.join("closed"), Permissions::from_mode(0o755)).unwrap();
    }
}
