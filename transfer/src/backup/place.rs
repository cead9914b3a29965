//! Lists, reads and writes the packs and indexes of a backup, in a folder or in S3.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use remuda::remote::error::{Error, Result};

use super::vault::{BLOCKS, Vault};

#[derive(Clone, Copy)]
pub(super) enum Place<'a> {
    Folder(&'a Path),
    S3(&'a Vault),
}

impl Place<'_> {
    /// Returns the names with their lengths.
    pub(super) fn list(self) -> Result<BTreeMap<String, u64>> {
        let list = |folder: &Path| {
            let entries = unless_missing(folder.read_dir())?.into_iter().flatten();
            let entry = |file: std::fs::DirEntry| {
                Ok((file.file_name().to_string_lossy().into(), file.path().metadata()?.len()))
            };
            entries
                .filter_map(|listed| unless_missing(listed.and_then(entry)).transpose())
                .collect()
        };
        match self {
            Place::Folder(folder) => with_path(folder, "", list),
            Place::S3(vault) => vault.list(),
        }
    }

    pub(super) fn get(self, name: &str) -> Result<Option<Vec<u8>>> {
        match self {
            Place::Folder(folder) => {
                with_path(folder, name, |path| unless_missing(std::fs::read(path)))
            }
            Place::S3(vault) => vault.get(name),
        }
    }

    /// Writes all bytes durably, or none under this name.
    pub(super) fn put(self, name: &str, bytes: Vec<u8>) -> Result<()> {
        match self {
            Place::Folder(folder) => with_path(folder, name, |path| {
                std::fs::DirBuilder::new()
                    .recursive(true)
                    .mode(0o700)
                    .create(folder.join(BLOCKS))?;
                node::keys::write_private(path, &bytes)
            }),
            Place::S3(vault) => vault.put(name, bytes),
        }
    }

    pub(super) fn remove(self, name: &str) -> Result<()> {
        match self {
            Place::Folder(folder) => with_path(folder, name, |path| std::fs::remove_file(path)),
            Place::S3(vault) => vault.remove(name),
        }
    }
}

/// Acts on a file of a backup, and puts its path into an error.
fn with_path<T>(folder: &Path, name: &str, act: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
    let path = folder.join(BLOCKS).join(name);
    act(&path).map_err(|error| Error::from(error).at(path.display()))
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
