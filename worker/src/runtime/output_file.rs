//! The place of a file that a task has written, and copies of those that others could change.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Seek};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::sync::Arc;

use node::files::{Files, RealFiles};
use rustix::fs::OFlags;

use super::copy::OWN_FOLDER;
use super::inside::{open_inside, open_root};

/// A copy takes at most this part of the free space. Other tasks need the rest, and storage may share the disk.
const FREE_PART: u64 = 4;

#[derive(Debug)]
pub(super) struct OutputFile {
    pub(super) name: Vec<u8>,
    pub(super) root: Arc<OwnedFd>,
    pub(super) path: Vec<u8>,
    /// True if no later task can change the file.
    pub(super) is_private: bool,
    /// True if it lies in the folder of `--in-place`.
    pub(super) is_shared: bool,
}

impl OutputFile {
    pub(super) fn open(&self) -> io::Result<File> {
        open_inside(self.root.as_fd(), &self.path, OFlags::empty()).map(File::from)
    }
}

/// A folder that lasts as long as this value.
#[derive(Debug)]
pub(super) struct Copies {
    path: PathBuf,
    open: Arc<OwnedFd>,
}

impl Copies {
    pub(super) fn make(path: PathBuf) -> io::Result<Copies> {
        DirBuilder::new().mode(OWN_FOLDER).create(&path)?;
        Ok(Copies { open: Arc::new(open_root(&path)?), path })
    }

    /// Returns the place of the copy. `open` is the file itself, whose path may lead to another by now.
    pub(super) fn add(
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

impl Drop for Copies {
    fn drop(&mut self) {
        // What stays goes with the task's folder.
        let _ = fs::remove_dir_all(&self.path);
    }
}
