//! The place of a file that a task has written, and copies of those that others could change.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;

use node::files::{Files, RealFiles};
use rustix::fs::OFlags;

use super::inside::{open_inside, open_root};
use crate::runtime::cancel::Cancel;
use crate::runtime::inputs::copy::OWN_FOLDER;

/// A copy takes at most this part of the free space. Other tasks need the rest, and storage may share the disk.
const FREE_PART: u64 = 4;

#[derive(Debug)]
pub(crate) struct OutputFile {
    pub(crate) name: Vec<u8>,
    pub(crate) root: Arc<OwnedFd>,
    pub(crate) path: Vec<u8>,
    /// True if no later task can change the file.
    pub(crate) is_private: bool,
    /// True if it lies in the folder of `--in-place`.
    pub(crate) is_shared: bool,
}

impl OutputFile {
    pub(crate) fn open(&self) -> io::Result<File> {
        open_inside(self.root.as_fd(), &self.path, OFlags::empty()).map(File::from)
    }
}

/// Copies the files in a user's folder before a wait, in which the user may change them.
#[derive(Debug, Default)]
pub(crate) struct Copies {
    /// Where they go. It is `None` once that was tried.
    path: Option<PathBuf>,
    folder: Option<Folder>,
    /// The files that have a copy, while the uploads of this try may still read them.
    originals: Vec<File>,
}

impl Copies {
    pub(crate) fn in_folder(path: Option<PathBuf>) -> Copies {
        Copies { path, ..Copies::default() }
    }

    pub(crate) fn would_take(&self, file: &OutputFile) -> bool {
        self.path.is_some() && file.is_shared
    }

    /// Puts copies in the place of the files, each of which may be open. One without a copy is still stored,
    /// unless it changes.
    pub(crate) fn replace<'a>(
        &mut self,
        files: impl Iterator<Item = (&'a mut OutputFile, &'a mut Option<File>)>,
        cancel: &Cancel,
    ) {
        let Some(Ok(folder)) = self.path.take().map(Folder::make) else { return };
        let shared = files.filter(|(file, _)| file.is_shared).enumerate();
        for (number, (file, open)) in shared.take_while(|_| !cancel.is_cancelled()) {
            match folder.add(file, open.as_ref(), number) {
                Ok(copy) => {
                    *file = copy;
                    self.originals.extend(open.take());
                }
                Err(error) => tracing::debug!(%error, "an output that waits is not copied"),
            }
        }
        self.folder = Some(folder);
    }

    /// Returns true if this try has read a file that the next one takes from its copy.
    pub(crate) fn has_originals(&self) -> bool {
        !self.originals.is_empty()
    }

    pub(crate) fn close_originals(&mut self) {
        self.originals.clear();
    }
}

/// A folder that lasts as long as this value.
#[derive(Debug)]
struct Folder {
    path: PathBuf,
    open: Arc<OwnedFd>,
}

impl Folder {
    fn make(path: PathBuf) -> io::Result<Folder> {
        DirBuilder::new().mode(OWN_FOLDER).create(&path)?;
        Ok(Folder { open: Arc::new(open_root(&path)?), path })
    }

    /// Returns the place of the copy. `open` is the file itself, whose path may lead to another by now.
    fn add(
        &self,
        original: &OutputFile,
        open: Option<&File>,
        number: usize,
    ) -> io::Result<OutputFile> {
        let mut source = open.map_or_else(|| original.open(), File::try_clone)?;
        if source.metadata()?.len() > RealFiles.free_bytes(&self.path)? / FREE_PART {
            return Err(io::ErrorKind::StorageFull.into());
        }
        source.rewind()?;
        let name = number.to_string();
        io::copy(&mut source, &mut File::create_new(self.path.join(&name))?)?;
        Ok(OutputFile {
            name: original.name.clone(),
            root: self.open.clone(),
            path: name.into_bytes(),
            is_private: false,
            is_shared: false,
        })
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        // What stays goes with the task's folder.
        let _ = fs::remove_dir_all(&self.path);
    }
}
