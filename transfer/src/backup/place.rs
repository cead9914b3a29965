//! Lists, reads and writes the files of a backup, in a folder or in S3.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::keys::{NODE_FILE, write_private};
use remuda::remote::error::{Error, Result};
use rustix::io::Errno;

use super::vault::{BLOCKS, Files, Vault};

/// The name of the masters' state among the [`Files`] of a backup. The other file is a master's key.
pub(super) const STATE_FILE: &str = "state";

/// The errors with which file systems report a bad sector or a wrong checksum.
const DAMAGE: [Errno; 3] = [Errno::IO, Errno::BADMSG, Errno::UCLEAN];

/// A place as its user names it.
#[derive(Clone, Copy, Debug)]
pub struct Address<'a> {
    /// A folder, or `s3://BUCKET/PREFIX`.
    pub folder: &'a Path,
    /// The file with the key for S3.
    pub key: Option<&'a Path>,
}

#[derive(Clone)]
pub(super) enum Place {
    Folder(PathBuf),
    S3(Arc<Vault>),
}

impl Place {
    /// Makes no request yet.
    pub(super) fn open(address: Address<'_>) -> Result<Place> {
        match (address.folder.to_str().filter(|text| text.contains("://")), address.key) {
            (None, None) => Ok(Place::Folder(address.folder.to_owned())),
            (None, Some(_)) => Err(Error::Invalid("--key is only for a backup in S3".into())),
            (Some(url), Some(key)) => Ok(Place::S3(Vault::open(url, key)?.into())),
            (Some(_), None) => Err(Error::Invalid(
                "a backup holds all secrets, so in S3 it needs --key FILE".into(),
            )
            .hint("make a key once, and keep it elsewhere: openssl rand -base64 32 >FILE")),
        }
    }

    /// Fails if the place was encrypted with another key. All its packs would seem damaged.
    pub(super) fn check_key(&self) -> Result<()> {
        match self {
            Place::Folder(_) => Ok(()),
            Place::S3(vault) => vault.read().map(drop),
        }
    }

    /// Returns the files of the newest whole backup, or none.
    pub(super) fn read_newest(&self) -> Result<Files> {
        let folder = match self {
            Place::Folder(folder) => folder,
            Place::S3(vault) => return vault.read(),
        };
        let mut files = Files::new();
        for name in [STATE_FILE, NODE_FILE] {
            let found = at(&folder.join(name), |path| unless_missing(std::fs::read(path)))?;
            files.extend(found.map(|bytes| (name.to_owned(), bytes)));
        }
        Ok(files)
    }

    /// Replaces those files. The state changes in one step.
    pub(super) fn replace_newest(&self, files: &Files) -> Result<()> {
        let folder = match self {
            Place::Folder(folder) => folder,
            Place::S3(vault) => return vault.write(files),
        };
        for name in [STATE_FILE, NODE_FILE] {
            at(&folder.join(name), |path| match files.get(name) {
                Some(bytes) => write(path, bytes),
                // An earlier backup may have left the key of a master that is revoked by now.
                None => unless_missing(std::fs::remove_file(path)).map(drop),
            })?;
        }
        Ok(())
    }
}

/// # The files below `blocks/`
impl Place {
    /// Returns the names with their lengths.
    pub(super) fn list(&self) -> Result<BTreeMap<String, u64>> {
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
            Place::Folder(folder) => at(&folder.join(BLOCKS), list),
            Place::S3(vault) => vault.list(),
        }
    }

    /// Returns `None` for a file that is gone, or known to be damaged.
    pub(super) fn get(&self, name: &str) -> Result<Option<Vec<u8>>> {
        let read = |path: &Path| match std::fs::read(path) {
            Err(error) if Errno::from_io_error(&error).is_some_and(|it| DAMAGE.contains(&it)) => {
                Ok(None)
            }
            read => unless_missing(read),
        };
        match self {
            Place::Folder(folder) => at(&folder.join(BLOCKS).join(name), read),
            Place::S3(vault) => vault.get(name),
        }
    }

    /// Writes all bytes durably, or none under this name.
    pub(super) fn put(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        match self {
            Place::Folder(folder) => {
                at(&folder.join(BLOCKS).join(name), |path| write(path, &bytes))
            }
            Place::S3(vault) => vault.put(name, bytes),
        }
    }

    pub(super) fn remove(&self, name: &str) -> Result<()> {
        match self {
            Place::Folder(folder) => at(&folder.join(BLOCKS).join(name), |path| {
                unless_missing(std::fs::remove_file(path)).map(drop)
            }),
            Place::S3(vault) => vault.remove(name),
        }
    }
}

/// Acts on a file, and puts its path into an error.
fn at<T>(path: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
    act(path).map_err(|error| Error::from(error).at(path.display()))
}

fn write(path: &Path, bytes: &[u8]) -> io::Result<()> {
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""))?;
    write_private(path, bytes)
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
