//! Gives a task writable inputs. Its changes are private and are discarded with the task.
//!
//! If the tasks' user owns the inputs, as with EROFS mounts, an overlay is mounted over them and
//! only the changes take space. Otherwise, or if the kernel refuses the overlay, the task gets a
//! copy.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use mount::Overlay;

use super::copy::{OWN_FOLDER, copy, copy_all, give, make_folder};
use super::per_task_inputs::PerTaskInputs;
use crate::runtime::cancel::Cancel;
use crate::runtime::folders::folder::TaskFolder;

/// The writable inputs of one task. Dropping this unmounts the overlay; a copy stays in the task's
/// folder.
#[derive(Debug)]
pub(crate) struct WritableInputs {
    overlay: Option<Overlay>,
    /// The folder that takes the changes of an overlay.
    pub(crate) upper: PathBuf,
}

impl WritableInputs {
    /// Returns the folder that holds only what the task has changed, if there is one.
    pub(crate) fn changes(&self) -> Option<&Path> {
        self.overlay.as_ref().map(|_| &*self.upper)
    }

    /// Provides writable inputs in the task's `inputs` folder: the common inputs and copies of its
    /// own.
    ///
    /// # Errors
    /// Fails if the disk has no room for a copy or an input cannot be read. Fails with
    /// [`io::ErrorKind::Interrupted`] if the task is cancelled.
    pub(crate) fn over(
        inputs: &Path,
        own: &PerTaskInputs,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> io::Result<WritableInputs> {
        WritableInputs::at(&folder.inputs(), inputs, own, folder, cancel)
    }

    /// Like [`WritableInputs::over`], but at the empty folder `at`. A task has at most one layer.
    pub(crate) fn at(
        at: &Path,
        inputs: &Path,
        own: &PerTaskInputs,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> io::Result<WritableInputs> {
        let user = folder.user();
        let upper = make_upper(folder)?;
        for (name, from) in own.iter() {
            let around: Vec<&Path> = name.ancestors().skip(1).collect();
            for folder in around.into_iter().rev().map(|around| upper.join(around)) {
                make_folder(&folder)?;
                fs::set_permissions(&folder, Permissions::from_mode(0o755))?;
                give(&folder, user)?;
            }
            match own.writable().find(|(copied, _)| *copied == name) {
                Some((_, writable)) => symlink(writable, upper.join(name))?,
                None => copy(from, &upper.join(name), user, cancel)?,
            }
        }
        let overlay = mount(inputs, &upper, at, folder)?;
        if overlay.is_none() {
            copy_all(inputs, &upper, user, cancel)?;
            fs::remove_dir(at)?;
            fs::rename(&upper, at)?;
        }
        Ok(WritableInputs { overlay, upper })
    }
}

fn make_upper(folder: &TaskFolder) -> io::Result<PathBuf> {
    // Only the worker may enter this folder, or another task of the same user could plant links
    // in it.
    let changes = folder.path().join("changes");
    fs::create_dir(&changes)?;
    fs::set_permissions(&changes, Permissions::from_mode(OWN_FOLDER))?;
    let [upper, work] = ["upper", "work"].map(|name| changes.join(name));
    for folder in [&upper, &work] {
        fs::create_dir(folder)?;
    }
    fs::set_permissions(&upper, Permissions::from_mode(0o755))?;
    give(&upper, folder.user())?;
    Ok(upper)
}

fn mount(
    inputs: &Path,
    upper: &Path,
    at: &Path,
    folder: &TaskFolder,
) -> io::Result<Option<Overlay>> {
    let owner = folder.user().map_or(rustix::process::geteuid().as_raw(), |user| user.uid);
    if fs::metadata(inputs)?.uid() != owner {
        return Ok(None);
    }
    let mounted = Overlay::mount(inputs, upper, &upper.with_file_name("work"), at);
    Ok(mounted
        .inspect_err(|error| tracing::debug!(%error, "inputs are copied: no layer lies over them"))
        .ok())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::folders::temporary::TemporaryFolders;
    use crate::spawn::TaskUser;

    /// The inputs are copied because another user owns them, as when root materialised them, or
    /// because this process may not mount.
    #[test]
    fn a_copy_belongs_to_the_task_and_leaves_the_inputs_unchanged() {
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
        let none = PerTaskInputs::default();
        let layer = WritableInputs::over(&inputs, &none, &folder, &cancel).unwrap();
        assert!(layer.overlay.is_none());
        let copied = folder.inputs().join("closed/file");
        assert_eq!(fs::read(folder.inputs().join("link")).unwrap(), b"stored");
        let found = fs::metadata(&copied).unwrap();
        assert_eq!(found.mode() & 0o777, 0o644);
        assert_eq!(found.uid(), user.map_or(rustix::process::geteuid().as_raw(), |it| it.uid));
        fs::write(&copied, "changed").unwrap();
        assert_eq!(fs::read(inputs.join("closed/file")).unwrap(), b"stored");

        cancel.cancel();
        let refused = WritableInputs::over(&inputs, &none, &make(1), &cancel).unwrap_err();
        assert_eq!(refused.kind(), io::ErrorKind::Interrupted);
        fs::set_permissions(inputs.join("closed"), Permissions::from_mode(0o755)).unwrap();
    }
}
