//! Writes outputs to local paths. It replaces only what an earlier fetch has written, writes what it can, and names
//! the rest.
//!
//! A fetch first plans all its files, so that a mistake changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::{Client, content_id, local_id, output_length};
use proto::ids::FileId;
use proto::segment::Output;

use super::record::{Record, Written, stamp_of};
use crate::error::{Error, Result};

pub(crate) struct Writer<'a> {
    client: &'a Client,
    /// The folder at which relative paths begin.
    folder: &'a Path,
    pub(super) record: Record,
    overwrites: bool,
    /// True if a file that is found equal counts as fetched. That lets the copy of a flow's folder go on. Elsewhere it
    /// may be the user's original, which a task has passed through.
    pub(crate) adopts_equal_files: bool,
    /// All paths that have an output, and those of them that are yet to get it.
    wanted: BTreeSet<PathBuf>,
    missing: BTreeSet<PathBuf>,
    /// The paths at which something else is in the way.
    pub(crate) blocked: Vec<String>,
    made_folders: BTreeSet<PathBuf>,
}

/// What a path has, compared with its output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Standing {
    Absent,
    Equal,
    /// Another output, which an earlier fetch has written.
    Fetched,
    /// Something that no fetch has written, or that was changed since.
    Foreign,
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        client: &'a Client,
        folder: &'a Path,
        record: Record,
        overwrites: bool,
    ) -> Writer<'a> {
        Writer {
            client,
            folder,
            record,
            overwrites,
            adopts_equal_files: false,
            wanted: BTreeSet::new(),
            missing: BTreeSet::new(),
            blocked: Vec::new(),
            made_folders: BTreeSet::new(),
        }
    }

    /// Decides if a path is to get this output.
    pub(crate) fn plan(&mut self, path: &Path, output: &Output) -> Result<Standing> {
        self.wanted.insert(path.to_owned());
        let local = self.folder.join(path);
        let shown = local.strip_prefix(self.folder).unwrap_or(path).display();
        let wanted = content_id(output)?;
        let written = self.record.files.entry(key_of(path)).or_default();
        let standing = match local.symlink_metadata() {
            Err(error) if error.kind() == ErrorKind::NotFound => Standing::Absent,
            Err(error) => return Err(Error::cannot(format!("write {shown}"), &error)),
            Ok(found) if found.is_dir() => {
                self.blocked.push(format!("{shown} is a folder"));
                return Ok(Standing::Foreign);
            }
            Ok(found) => {
                let content = written.content(&local, &found, output)?;
                let mode = Some(output.mode);
                let is_fetched = content.is_some_and(|content| written.contents.contains(&content));
                if content == Some(wanted) && written.mode.or(mode) == mode {
                    if is_fetched || self.adopts_equal_files {
                        let stamp = Some(stamp_of(&found));
                        *written = Written { contents: vec![wanted], stamp, mode };
                    }
                    return Ok(Standing::Equal);
                } else if is_fetched {
                    Standing::Fetched
                } else {
                    Standing::Foreign
                }
            }
        };
        if standing == Standing::Foreign && !self.overwrites {
            self.blocked.push(format!("{shown} exists with other content"));
        } else {
            written.contents.push(wanted);
            written.stamp = None;
            self.missing.insert(path.to_owned());
        }
        Ok(standing)
    }

    pub(crate) fn missing(&self) -> &BTreeSet<PathBuf> {
        &self.missing
    }

    pub(crate) fn wanted_count(&self) -> usize {
        self.wanted.len()
    }

    /// Writes an output, if the plan says so. Returns true then.
    pub(crate) fn write(&mut self, path: &Path, output: &Output) -> Result<bool> {
        if !self.missing.contains(path) {
            return Ok(false);
        }
        let local = self.folder.join(path);
        self.make_folder(&local.with_file_name(""))?;
        self.client.get_output(output, &local, &mut |_| {})?;
        let written = Written {
            contents: vec![content_id(output)?],
            stamp: local.symlink_metadata().ok().as_ref().map(stamp_of),
            mode: Some(output.mode),
        };
        self.record.files.insert(key_of(path), written);
        Ok(true)
    }

    pub(crate) fn make_folder(&mut self, path: &Path) -> Result<()> {
        let folder = self.folder.join(path);
        if self.made_folders.insert(folder.clone()) {
            fs::create_dir_all(&folder)
                .map_err(|error| Error::cannot(format!("make {}", folder.display()), &error))?;
            _ = client::remove_leftovers(&folder);
        }
        Ok(())
    }

    /// Saves the record. Do that before the first write too, because the fetch may be killed.
    pub(crate) fn save(&mut self, place: &Path) -> Result<()> {
        self.record.files.retain(|key, written| {
            let path = path_of(key);
            let is_there = self.wanted.contains(path) || self.folder.join(path).is_file();
            is_there && !written.contents.is_empty()
        });
        let written = self.record.write(place);
        written.map_err(|error| Error::cannot(format!("write {}", place.display()), &error))
    }

    /// Returns the files of earlier fetches that this one has no output for.
    pub(crate) fn stale_files(&self) -> impl Iterator<Item = &Path> {
        let paths = self.record.files.keys().map(|key| path_of(key));
        paths.filter(|path| !self.wanted.contains(*path))
    }
}

impl Written {
    /// Returns the content of the local file, unless that plainly is neither the output nor a fetched one.
    fn content(
        &self,
        path: &Path,
        found: &fs::Metadata,
        output: &Output,
    ) -> Result<Option<FileId>> {
        if !found.is_file() || self.contents.is_empty() && found.len() != output_length(output) {
            Ok(None)
        } else if self.stamp == Some(stamp_of(found)) {
            Ok(self.contents.first().copied())
        } else {
            Ok(Some(local_id(path)?))
        }
    }
}

pub(super) fn key_of(path: &Path) -> Vec<u8> {
    path.as_os_str().as_bytes().to_vec()
}

fn path_of(key: &[u8]) -> &Path {
    Path::new(OsStr::from_bytes(key))
}

/// The paths that outputs have claimed, each with its owner.
pub(crate) struct Claims<T>(BTreeMap<PathBuf, T>);

impl<T> Default for Claims<T> {
    fn default() -> Claims<T> {
        Claims(BTreeMap::new())
    }
}

impl<T> Claims<T> {
    /// Fails with the earlier claim if the path is taken, or is a folder of another, or has one as its folder.
    pub(crate) fn add(&mut self, path: &Path, owner: T) -> Result<(), (&Path, &T)> {
        let later = self.0.range(path.to_owned()..).next().filter(|(it, _)| it.starts_with(path));
        let earlier =
            || self.0.range(..path.to_owned()).next_back().filter(|(it, _)| path.starts_with(it));
        let Some(taken) = later.or_else(earlier).map(|(taken, _)| taken.clone()) else {
            self.0.insert(path.to_owned(), owner);
            return Ok(());
        };
        let (taken, other) = self.0.get_key_value(&taken).expect("it was just found");
        Err((taken, other))
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&PathBuf, &T)> {
        self.0.iter()
    }

    pub(super) fn owner(&self, path: &Path) -> Option<&T> {
        self.0.get(path)
    }
}
