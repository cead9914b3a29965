//! Measures how much an upload would read, without sending anything. It walks the same folders and fails in the
//! same cases as the upload.

use std::iter::Sum;
use std::path::Path;

use proto::ids::FileId;
use proto::sentence::Sentence;
use proto::tree::{Folder, Node};

use crate::error::ClientError;
use crate::files::tree::FolderOptions;
use crate::files::tree::walk::{Visitor, walk};

/// A count of local files and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Extent {
    pub files: u64,
    pub bytes: u64,
}

impl Extent {
    /// Measures a local file or folder.
    pub fn of_path(path: &Path) -> Result<Extent, ClientError> {
        Extent::with_options(path, &FolderOptions::default(), &mut Vec::new())
    }

    /// Works like [`Extent::of_path`], and adds the notes that storing a folder would give.
    pub fn with_options(
        path: &Path,
        options: &FolderOptions,
        notes: &mut Vec<Sentence>,
    ) -> Result<Extent, ClientError> {
        let metadata = std::fs::metadata(path);
        let metadata = metadata.map_err(|error| ClientError::file("look at", path, error))?;
        if !metadata.is_dir() {
            return of_file(path);
        }
        let mut sum = Extent::default();
        notes.extend(walk(path, options, &mut sum)?.1);
        Ok(sum)
    }
}

fn of_file(path: &Path) -> Result<Extent, ClientError> {
    let opened = std::fs::File::open(path).and_then(|file| file.metadata());
    let metadata = opened.map_err(|error| ClientError::file("read", path, error))?;
    Ok(Extent { files: 1, bytes: metadata.len() })
}

impl Sum for Extent {
    fn sum<I: Iterator<Item = Extent>>(parts: I) -> Extent {
        parts.fold(Extent::default(), |sum, part| Extent {
            files: sum.files + part.files,
            bytes: sum.bytes + part.bytes,
        })
    }
}

impl Visitor for Extent {
    fn file(&mut self, path: &Path, _: u64) -> Result<(FileId, u64), ClientError> {
        let file = of_file(path)?;
        *self = [*self, file].into_iter().sum();
        Ok((FileId(1), file.bytes))
    }

    fn folder(&mut self, _: &Path, _: Folder) -> Result<Node, ClientError> {
        Ok(Node::Folder(Folder::default()))
    }
}

#[cfg(test)]
mod tests {
    use rustix::fs::{CWD, FileType, Mode, mknodat};

    use super::*;

    #[test]
    fn links_and_pipes_are_no_files() {
        let here = tempfile::tempdir().unwrap();
        let folder = here.path();
        std::fs::create_dir(folder.join("inner")).unwrap();
        std::fs::write(folder.join("a"), "12345").unwrap();
        std::fs::write(folder.join("inner/b"), "123").unwrap();
        std::os::unix::fs::symlink("nowhere", folder.join("link")).unwrap();
        mknodat(CWD, folder.join("pipe"), FileType::Fifo, Mode::from_raw_mode(0o600), 0).unwrap();
        assert_eq!(Extent::of_path(folder).unwrap(), Extent { files: 2, bytes: 8 });
    }
}
