//! Lists, reads and writes the files of a backup, in a folder or in S3.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::ops::Range;
use std::os::unix::fs::{DirBuilderExt, FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::keys::NODE_FILE;
use remuda::remote::error::{Error, Result};
use rustix::io::Errno;

use super::vault::{BLOCKS, Files, Vault};

/// The name of the masters' state among the [`Files`] of a backup. The other file is a master's key.
pub(super) const STATE_FILE: &str = "state";

/// The errors with which file systems report a bad sector or a wrong checksum.
const DAMAGE: [Errno; 3] = [Errno::IO, Errno::BADMSG, Errno::UCLEAN];

const LOST_TURN: &str = "the backup was interrupted, or has lost its lock";

/// Returns false once another backup may have got the lock, and may rely on or delete any pack.
pub(super) type HasTurn<'a> = &'a dyn Fn() -> bool;

pub(super) fn check_turn(has_turn: HasTurn<'_>) -> Result<()> {
    if has_turn() { Ok(()) } else { Err(Error::Failed(LOST_TURN.into())) }
}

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
    pub(super) fn replace_newest(&self, files: &Files, has_turn: HasTurn<'_>) -> Result<()> {
        let folder = match self {
            Place::Folder(folder) => folder,
            Place::S3(vault) => return vault.write(files, || check_turn(has_turn)),
        };
        for name in [STATE_FILE, NODE_FILE] {
            at(&folder.join(name), |path| match files.get(name) {
                Some(bytes) => write(path, bytes, has_turn),
                // An earlier backup may have left the key of a master that is revoked by now.
                None => unless_missing(std::fs::remove_file(path)).map(drop),
            })?;
        }
        Ok(())
    }

    /// Removes the states that earlier backups have written and not yet renamed. One that was only
    /// paused can then publish nothing. `is_state` tells their names below `blocks/`.
    pub(super) fn remove_unfinished(&self, is_state: fn(&str) -> bool) -> Result<()> {
        let Place::Folder(folder) = self else { return Ok(()) };
        remove_unfinished(folder, |name| [STATE_FILE, NODE_FILE].contains(&name))?;
        remove_unfinished(&folder.join(BLOCKS), is_state)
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
        let read = |path: &Path| unless_damaged(std::fs::read(path));
        match self {
            Place::Folder(folder) => at(&folder.join(BLOCKS).join(name), read),
            Place::S3(vault) => vault.get(name),
        }
    }

    /// Writes all bytes durably, or none under this name.
    pub(super) fn put(&self, name: &str, bytes: Vec<u8>) -> Result<()> {
        self.put_in_turn(name, bytes, &|| true)
    }

    /// Like [`Place::put`], for a file that makes a backup count.
    pub(super) fn put_in_turn(
        &self,
        name: &str,
        bytes: Vec<u8>,
        has_turn: HasTurn<'_>,
    ) -> Result<()> {
        match self {
            Place::Folder(folder) => {
                at(&folder.join(BLOCKS).join(name), |path| write(path, &bytes, has_turn))
            }
            Place::S3(vault) => check_turn(has_turn).and_then(|()| vault.put(name, bytes)),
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

/// Reads a part of a file below `blocks/`. Returns `None` if that part is gone or damaged.
pub(super) fn read_part(folder: &Path, name: &str, part: &Range<u64>) -> Result<Option<Vec<u8>>> {
    at(&folder.join(BLOCKS).join(name), |path| {
        unless_damaged(File::open(path).and_then(|file| read_range(&file, part)))
    })
}

pub(super) fn read_range(file: &File, range: &Range<u64>) -> io::Result<Vec<u8>> {
    if range.end > file.metadata()?.len() {
        return Err(ErrorKind::UnexpectedEof.into());
    }
    let mut bytes = vec![0; (range.end - range.start) as usize];
    file.read_exact_at(&mut bytes, range.start)?;
    Ok(bytes)
}

/// Acts on a file, and puts its path into an error.
fn at<T>(path: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> Result<T> {
    act(path).map_err(|error| Error::from(error).at(path.display()))
}

/// The turn is checked while the file is unfinished. The backup with the next turn removes such files
/// first, so the rename fails however long this process pauses before it.
fn write(path: &Path, bytes: &[u8], has_turn: HasTurn<'_>) -> io::Result<()> {
    let folder = path.with_file_name(".");
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(path.with_file_name(""))?;
    let unfinished = path.with_added_extension(format!("{:08x}.new", node::random::bits()? as u32));
    let mut file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(&unfinished)?;
    let mut finish = || {
        file.write_all(bytes)?;
        file.sync_data()?;
        if !has_turn() {
            return Err(io::Error::other(LOST_TURN));
        }
        std::fs::rename(&unfinished, path)
    };
    finish().inspect_err(|_| _ = std::fs::remove_file(&unfinished))?;
    File::open(folder)?.sync_all()
}

fn remove_unfinished(folder: &Path, is_own: impl Fn(&str) -> bool) -> Result<()> {
    at(folder, |folder| {
        for entry in unless_missing(folder.read_dir())?.into_iter().flatten() {
            let entry = entry?;
            let name = entry.file_name();
            let finished =
                name.to_str().and_then(|name| name.strip_suffix(".new")?.rsplit_once('.'));
            if finished.is_some_and(|(name, _)| is_own(name)) {
                unless_missing(std::fs::remove_file(entry.path()))?;
            }
        }
        Ok(())
    })
}

fn unless_damaged<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => Ok(None),
        Err(error) if Errno::from_io_error(&error).is_some_and(|it| DAMAGE.contains(&it)) => {
            Ok(None)
        }
        result => unless_missing(result),
    }
}

fn unless_missing<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_backup_that_loses_its_turn_at_any_moment_replaces_nothing() {
        let folder = tempfile::tempdir().unwrap();
        let place = Place::Folder(folder.path().to_owned());
        let state = |text: &str| Files::from([(STATE_FILE.to_owned(), text.into())]);
        let later_backup = || {
            place.remove_unfinished(|_| false).unwrap();
            place.replace_newest(&state("later"), &|| true).unwrap();
        };
        // It either notices the loss, or is paused just after its last look at the lock.
        for is_noticed in [true, false] {
            let has_turn = || {
                later_backup();
                !is_noticed
            };
            assert!(place.replace_newest(&state("paused"), &has_turn).is_err());
            assert_eq!(place.read_newest().unwrap(), state("later"));
        }
    }
}
