//! Reads a fuzzer's input as a list of changes to the files of a valid data folder.

use std::path::PathBuf;

use fake_disk::FakeDisk;
use node::files::{Files, Open, read_all};

/// The files of a data folder, each with its content.
#[derive(Clone)]
pub(super) struct Image(pub(super) Vec<(PathBuf, Vec<u8>)>);

impl Image {
    pub(super) fn of(files: &FakeDisk) -> Image {
        let with_content =
            |path: PathBuf| (path.clone(), read_all(files, &path).expect("a listed file"));
        Image(files.paths().into_iter().map(with_content).collect())
    }

    /// Returns a copy with the changes of `input`. A change has a file number, a kind, two bytes
    /// of offset, a length, and that many bytes.
    pub(super) fn damaged(&self, mut input: &[u8]) -> Image {
        let mut files = self.0.clone();
        while let Some((&[file, kind, low, high, length], rest)) = input.split_first_chunk()
            && !files.is_empty()
        {
            let bytes;
            (bytes, input) = rest.split_at(rest.len().min(length.into()));
            let file = usize::from(file) % files.len();
            let content = &mut files[file].1;
            let at = usize::from(u16::from_le_bytes([low, high])) % (content.len() + 1);
            match kind % 8 {
                0 => content.truncate(at),
                1 => drop(files.remove(file)),
                2 => content[at..].fill(0),
                // Moved records keep their valid checksums.
                3 => drop(content.drain(at..content.len().min(at + usize::from(length)))),
                _ => drop(
                    content.splice(at..content.len().min(at + bytes.len()), bytes.iter().copied()),
                ),
            }
        }
        Image(files)
    }

    /// Returns a disk with these files.
    pub(super) fn disk(&self) -> FakeDisk {
        let disk = FakeDisk::default();
        for (path, content) in &self.0 {
            path.parent()
                .map(|folder| disk.create_dir_all(folder))
                .transpose()
                .expect("room for a folder");
            disk.open(path, Open::Either)
                .and_then(|file| file.write_all_at(content, 0))
                .expect("room for a file");
        }
        disk
    }
}

/// Returns one change of each kind for each of the first files.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    (0..8).flat_map(|file| (0..5).map(move |kind| vec![file, kind, 64, 0, 1, 0xff])).collect()
}
