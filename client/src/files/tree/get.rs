//! Downloads a tree to a local folder.
//!
//! Everything is created inside a new folder that is renamed when it is complete. No write can
//! escape that folder. Decoding rejects names that would lead outside. No link is followed, because
//! each name occurs once and this module creates every folder that it writes into.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions, Permissions};
use std::io::Write;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::path::{Path, PathBuf};

use proto::ids::FileId;
use proto::tree::{Entry, Folder, ModificationTime, Node};
use rustix::fs::Mode;

use super::{SMALL_BYTES, TreeProgress, Window, deeper};
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::modes::Modes;
use crate::files::partial::Partial;

impl Client {
    /// Recreates a tree as the folder `to`, which must be absent or empty; see
    /// [`Client::get_folder`].
    pub fn get_tree(
        &self,
        tree: FileId,
        to: &Path,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<TreeProgress, ClientError> {
        self.get_folder(&self.read_tree(tree)?, to, progress)
    }

    /// Recreates a folder of a tree as the folder `to`, which must be absent or empty. Restores
    /// files with their modes, links, empty folders, and any modification times in the tree.
    ///
    /// # Errors
    /// [`ClientError`], with the path that could not be created. A failed download leaves nothing
    /// behind.
    pub fn get_folder(
        &self,
        folder: &Folder,
        to: &Path,
        progress: &mut dyn FnMut(TreeProgress),
    ) -> Result<TreeProgress, ClientError> {
        fill_new_folder(to, |part| {
            let mut fetching = TreeDownload::new(self, self.modes, progress);
            fetching.folder(folder, part, 1)?;
            fetching.finish()
        })
    }
}

/// Fills a new folder next to `to` and renames it to `to` when it is complete. `to` must be absent
/// or empty. An error leaves nothing behind.
pub(crate) fn fill_new_folder<T>(
    to: &Path,
    fill: impl FnOnce(&Path) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    refuse_used(to)?;
    let partial = Partial::folder(to)?;
    let filled = fill(&partial.path)?;
    partial.finish(to)?;
    Ok(filled)
}

/// Fails early unless `to` is absent or an empty folder. Otherwise only the final rename would
/// fail.
fn refuse_used(to: &Path) -> Result<(), ClientError> {
    let is_free = match std::fs::read_dir(to) {
        Ok(mut entries) => entries.next().is_none(),
        Err(error) => error.kind() == std::io::ErrorKind::NotFound,
    };
    if is_free {
        return Ok(());
    }
    let there = std::io::Error::from(std::io::ErrorKind::AlreadyExists);
    Err(ClientError::file("make", to, there))
}

/// The final mode and modification time of a file or folder.
pub(crate) struct FinalAttributes {
    pub(crate) path: PathBuf,
    pub(crate) mode: u16,
    pub(crate) modified: Option<ModificationTime>,
}

impl FinalAttributes {
    fn of(path: PathBuf, entry: &Entry) -> FinalAttributes {
        FinalAttributes { path, mode: entry.mode, modified: entry.modified }
    }

    fn apply(&self, modes: Modes) -> Result<(), ClientError> {
        self.apply_with(modes, 0)
    }

    /// A folder in a group's folder has inherited its setgid bit, and keeps it.
    fn apply_to_folder(&self, modes: Modes) -> Result<(), ClientError> {
        let made =
            self.path.metadata().map_err(|it| ClientError::file("inspect", &self.path, it))?;
        self.apply_with(modes, made.permissions().mode() & Mode::SGID.bits())
    }

    fn apply_with(&self, modes: Modes, kept_bits: u32) -> Result<(), ClientError> {
        let mode = Permissions::from_mode(u32::from(modes.at(&self.path, self.mode)) | kept_bits);
        std::fs::set_permissions(&self.path, mode)
            .map_err(|it| ClientError::file("set the mode of", &self.path, it))?;
        set_time(&self.path, self.modified)
    }
}

/// A download of files and folders into a new folder.
pub(crate) struct TreeDownload<'a> {
    client: &'a Client,
    pub(crate) modes: Modes,
    progress: &'a mut dyn FnMut(TreeProgress),
    so_far: TreeProgress,
    /// The small files in flight, with their lengths.
    window: Window<Vec<u8>, (FinalAttributes, u64)>,
    /// The folders whose modes are set last, so that they stay writable while they are filled.
    /// Parents come first.
    folders: Vec<FinalAttributes>,
}

impl<'a> TreeDownload<'a> {
    pub(crate) fn new(
        client: &'a Client,
        modes: Modes,
        progress: &'a mut dyn FnMut(TreeProgress),
    ) -> TreeDownload<'a> {
        let so_far = TreeProgress::default();
        let window = Window::new();
        let folders = Vec::new();
        TreeDownload { client, modes, progress, so_far, window, folders }
    }

    /// Waits for all files, sets the modes of the folders, and returns the totals.
    pub(crate) fn finish(mut self) -> Result<TreeProgress, ClientError> {
        self.wait(true)?;
        self.folders.iter().rev().try_for_each(|it| it.apply_to_folder(self.modes))?;
        Ok(self.so_far)
    }

    fn folder(&mut self, folder: &Folder, to: &Path, depth: usize) -> Result<(), ClientError> {
        for entry in folder.entries() {
            let path = to.join(OsStr::from_bytes(&entry.name));
            match &entry.node {
                Node::File { file, length } => {
                    self.file(*file, *length, FinalAttributes::of(path, entry))?;
                }
                Node::Folder(inner) => self.inner_folder(inner, &path, entry, depth)?,
                Node::Tree { tree, .. } => {
                    let inner = self.client.read_tree(*tree).map_err(|it| it.at(&path))?;
                    self.inner_folder(&inner, &path, entry, depth)?;
                }
                Node::Link { target } => {
                    std::os::unix::fs::symlink(OsStr::from_bytes(target), &path)
                        .map_err(|it| ClientError::file("make the link", &path, it))?;
                    set_time(&path, entry.modified)?;
                }
            }
        }
        Ok(())
    }

    fn inner_folder(
        &mut self,
        folder: &Folder,
        path: &Path,
        entry: &Entry,
        depth: usize,
    ) -> Result<(), ClientError> {
        let depth = deeper(depth).map_err(|it| ClientError::from(it).at(path))?;
        self.make_folder(FinalAttributes::of(path.to_owned(), entry))?;
        self.folder(folder, path, depth)
    }

    /// Creates an empty folder.
    pub(crate) fn make_folder(&mut self, finish: FinalAttributes) -> Result<(), ClientError> {
        std::fs::create_dir(&finish.path)
            .map_err(|it| ClientError::file("make", &finish.path, it))?;
        self.finish_later(finish);
        Ok(())
    }

    /// Defers setting the mode of a folder until it is filled.
    pub(crate) fn finish_later(&mut self, finish: FinalAttributes) {
        self.folders.push(finish);
    }

    /// Creates a file from bytes in memory.
    pub(crate) fn packed(
        &mut self,
        bytes: &[u8],
        finish: &FinalAttributes,
    ) -> Result<(), ClientError> {
        let written = new_file(&finish.path)?.write_all(bytes);
        written.map_err(|it| ClientError::file("write", &finish.path, it))?;
        self.finish_file(finish, bytes.len() as u64, bytes.len() as u64)
    }

    /// Fetches a file.
    pub(crate) fn file(
        &mut self,
        file: FileId,
        length: u64,
        finish: FinalAttributes,
    ) -> Result<(), ClientError> {
        if length <= SMALL_BYTES {
            // Request one more byte, to detect a file that is longer than its tree entry claims.
            let begun = self.client.begin_get(file, 0..length + 1, length + 1);
            self.window.push((finish, length), begun, length);
            return self.wait(false);
        }
        let target = new_file(&finish.path)?;
        let written = self.client.write_pieces(file, &target, &finish.path, &mut |_| {});
        let found = written.map_err(|it| it.at(&finish.path))?;
        self.finish_file(&finish, length, found)
    }

    /// Waits for files and writes them until the window is within its limits, or empty if `all` is
    /// true.
    fn wait(&mut self, all: bool) -> Result<(), ClientError> {
        while let Some(((finish, length), begun)) = self.window.pop(all) {
            let content = begun.wait()?.map_err(|it| it.at(&finish.path))?;
            if length != content.len() as u64 {
                let found = content.len() as u64;
                return Err(ClientError::OtherLength { wanted: length, found }.at(&finish.path));
            }
            self.packed(&content, &finish)?;
        }
        Ok(())
    }

    fn finish_file(
        &mut self,
        finish: &FinalAttributes,
        wanted: u64,
        found: u64,
    ) -> Result<(), ClientError> {
        if wanted != found {
            return Err(ClientError::OtherLength { wanted, found }.at(&finish.path));
        }
        finish.apply(self.modes)?;
        self.so_far.files += 1;
        self.so_far.bytes += found;
        (self.progress)(self.so_far);
        Ok(())
    }
}

fn new_file(path: &Path) -> Result<File, ClientError> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    file.map_err(|it| ClientError::file("make", path, it))
}

fn set_time(path: &Path, modified: Option<ModificationTime>) -> Result<(), ClientError> {
    if modified.is_none() {
        return Ok(());
    }
    node::files::set_time(path, modified)
        .map_err(|it| ClientError::file("set the time of", path, it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_absent_or_empty_folder_is_written_to() {
        let place = tempfile::tempdir().unwrap();
        assert!(refuse_used(&place.path().join("absent")).is_ok());
        assert!(refuse_used(place.path()).is_ok());
        std::fs::write(place.path().join("file"), "").unwrap();
        assert!(refuse_used(place.path()).is_err());
        assert!(refuse_used(&place.path().join("file")).is_err());
    }

    #[test]
    fn links_get_their_own_time() {
        let place = tempfile::tempdir().unwrap();
        let target = place.path().join("target");
        let link = place.path().join("link");
        std::fs::write(&target, "").unwrap();
        std::os::unix::fs::symlink(&target, &link).unwrap();
        let modified = ModificationTime { seconds: -5, nanoseconds: 7 };
        set_time(&link, Some(modified)).unwrap();
        let time = |metadata: std::fs::Metadata| {
            use std::os::unix::fs::MetadataExt;
            (metadata.mtime(), metadata.mtime_nsec())
        };
        assert_eq!(time(std::fs::symlink_metadata(&link).unwrap()), (-5, 7));
        assert!(time(std::fs::metadata(&target).unwrap()).0 > 0);
    }
}
