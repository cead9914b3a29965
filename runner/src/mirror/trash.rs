//! Keeps the files that tasks have deleted for a week, each at its absolute path below a folder of its run.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use node::clock::time_of_day;
use rustix::fs::{Access, access};

const KEPT: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3_600);

/// The beginning of the name of a trash on another file system than the runs' folder.
pub(super) const FOREIGN: &str = ".remuda-trash-";

/// Moves a file, which was at `path`, into the trash of a run.
pub(super) fn keep(file: &Path, path: &Path, run: &str) -> io::Result<()> {
    let own = client::private_folder::of_runs().join("trash");
    let mut result = Ok(());
    for trash in [own].into_iter().chain(foreign_trashes(file)) {
        let folder = trash.join(run);
        if !folder.exists() {
            remove_old(&trash);
        }
        result = move_into(&folder, file, path);
        if result.is_ok() {
            break;
        }
    }
    result
}

pub(super) fn remove_old_of_runs() {
    remove_old(&client::private_folder::of_runs().join("trash"));
}

fn move_into(folder: &Path, file: &Path, path: &Path) -> io::Result<()> {
    let mut place = folder.join(path.strip_prefix("/").unwrap_or(path));
    DirBuilder::new().recursive(true).mode(0o700).create(place.parent().unwrap_or(folder))?;
    // Several tasks may delete one name in turn.
    while place.symlink_metadata().is_ok() {
        place.as_mut_os_string().push("~");
    }
    fs::rename(file, place)
}

/// Returns the possible places on the file system of a file, the highest first.
fn foreign_trashes(file: &Path) -> impl Iterator<Item = PathBuf> {
    let device = file.symlink_metadata().map(|found| found.dev()).ok();
    let user = rustix::process::geteuid().as_raw();
    let above = file.ancestors().skip(2);
    let above = above.take_while(move |it| it.metadata().map(|found| found.dev()).ok() == device);
    let open = Vec::from_iter(above.filter(|folder| access(*folder, Access::WRITE_OK).is_ok()));
    let trashes = open.into_iter().rev().map(move |folder| folder.join(format!("{FOREIGN}{user}")));
    // Another user may have taken the name.
    trashes.filter(move |it| {
        it.symlink_metadata().ok().is_none_or(|it| it.is_dir() && it.uid() == user)
    })
}

fn remove_old(trash: &Path) {
    let now = UNIX_EPOCH + time_of_day().to_std();
    for entry in fs::read_dir(trash).into_iter().flatten().flatten() {
        if entry.metadata().and_then(|it| it.modified()).is_ok_and(|time| time + KEPT < now) {
            // The next run tries again.
            _ = fs::remove_dir_all(entry.path());
        }
    }
}
