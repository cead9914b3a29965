//! Gives the states of paths on this machine.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::{OsStr, OsString};
use std::fs::{self, Metadata};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use node::clock::time_of_day;
use proto::digest::Digest;
use proto::ids::FileId;
use proto::mirror::RawPath;
use proto::reads::{FileState, Read, Stamp, State, Subject, is_litter};
use proto::status::BlockKind;

use crate::logic::files::FilePlanner;

/// A larger file counts by its length and times. A task may read only a little of a large database.
const HASHED_FILE_BYTES: u64 = 64 << 20;

/// A private file up to this size counts by its length and times too.
const SECRET_BYTES: u64 = 1 << 10;

/// The coarsest step of the times of files, that of FAT.
const TIME_STEP_NS: i64 = 2_000_000_000;

/// The most contents that are remembered.
const KNOWN_FILES: usize = 200_000;

/// It remembers the contents of the files that it has read.
#[derive(Debug)]
pub struct Inspector {
    machine: u32,
    contents: BTreeMap<(Stamp, u64), FileId>,
}

/// Resolves a program, given as a path or as a name to look up in `path`.
#[must_use]
pub fn look_up(program: &[u8], path: Option<&OsStr>) -> Option<PathBuf> {
    let name = OsStr::from_bytes(program);
    if program.contains(&b'/') {
        return Some(name.into());
    }
    let is_executable = |path: &PathBuf| {
        path.is_absolute() && path.metadata().is_ok_and(|it| it.is_file() && it.mode() & 0o111 != 0)
    };
    std::env::split_paths(path?).map(|folder| folder.join(name)).find(is_executable)
}

fn state_of_error(error: &io::Error) -> State {
    match error.kind() {
        ErrorKind::NotFound | ErrorKind::NotADirectory => State::Absent,
        _ => State::Opaque,
    }
}

impl Default for Inspector {
    fn default() -> Inspector {
        let name = Digest::of(BlockKind::Content, node::machine::host_name().as_bytes());
        Inspector { machine: name.file_id().0 as u32, contents: BTreeMap::new() }
    }
}

impl Inspector {
    /// Returns the state of a path, without the content of a file.
    #[must_use]
    pub fn path(&self, path: &Path) -> State {
        let found = path.symlink_metadata();
        if found.as_ref().is_ok_and(Metadata::is_symlink)
            && let Ok(target) = fs::read_link(path)
        {
            return State::Link {
                target: RawPath(target),
                state: self.state_of(path.metadata()).into(),
            };
        }
        self.state_of(found)
    }

    fn state_of(&self, found: io::Result<Metadata>) -> State {
        match found {
            Err(error) => state_of_error(&error),
            Ok(found) if found.is_dir() => State::Folder,
            Ok(found) if !found.is_file() => State::Opaque,
            Ok(found) => {
                let nanoseconds = |seconds: i64, rest: i64| {
                    seconds.saturating_mul(1_000_000_000).saturating_add(rest)
                };
                let changed_ns = nanoseconds(found.ctime(), found.ctime_nsec());
                let age_ns = (time_of_day().as_micros() as i64 * 1_000).saturating_sub(changed_ns);
                State::File(FileState {
                    length: found.len(),
                    is_executable: found.mode() & 0o111 != 0,
                    content: None,
                    stamp: Some(Stamp {
                        machine: self.machine,
                        inode: found.ino(),
                        modified_ns: nanoseconds(found.mtime(), found.mtime_nsec()),
                        changed_ns,
                        is_settled: age_ns > TIME_STEP_NS,
                    }),
                })
            }
        }
    }

    #[must_use]
    pub fn listing(folder: &Path) -> State {
        let names = fs::read_dir(folder).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<OsString>>>()
        });
        match names {
            Ok(mut names) => {
                names.retain(|name| !is_litter(name.as_bytes()));
                State::Names(BTreeSet::from_iter(names.into_iter().map(RawPath::of)))
            }
            Err(error) => state_of_error(&error),
        }
    }

    #[must_use]
    pub fn program(name: &Path, search_path: &OsStr) -> State {
        let found = look_up(name.as_os_str().as_bytes(), Some(search_path));
        found.map_or(State::Absent, |path| State::Found(RawPath(path)))
    }

    /// Adds the content to the state of a file, unless that takes more than `budget_bytes`, which it lowers.
    pub fn add_content(&mut self, path: &Path, file: &mut FileState, budget_bytes: &mut u64) {
        let Some(stamp) = file.stamp else { return };
        file.content = self.contents.get(&(stamp, file.length)).copied();
        if file.content.is_some() || file.length > HASHED_FILE_BYTES.min(*budget_bytes) {
            return;
        }
        // Whoever reads the job sees the content's UUID, and could guess a password from it.
        let is_hidden = path.file_name().is_some_and(|name| name.as_bytes().starts_with(b"."));
        let is_closed = || path.metadata().is_ok_and(|found| found.mode() & 0o004 == 0);
        if file.length <= SECRET_BYTES && (is_hidden || is_closed()) {
            return;
        }
        *budget_bytes -= file.length;
        file.content =
            fs::read(path).ok().and_then(|bytes| Some(FilePlanner::plan(&bytes).ok()?.file));
        if self.contents.len() == KNOWN_FILES {
            self.contents.clear();
        }
        if stamp.is_settled {
            self.contents.extend(file.content.map(|content| ((stamp, file.length), content)));
        }
    }

    /// Returns the present state of each subject. A file with the stamp that it had then is not read.
    pub fn present(
        &mut self,
        reads: &[Read],
        search_path: &OsStr,
        variables: &State,
    ) -> Vec<State> {
        let mut budget_bytes = u64::MAX;
        let present = |Read { subject, state: then }: &Read| match subject {
            Subject::Path(path) => {
                let mut state = self.path(path);
                if let Some(file) = state.file_mut() {
                    let is_same = |old: &&FileState| {
                        old.length == file.length
                            && old.stamp == file.stamp
                            && old.stamp.is_some_and(|stamp| stamp.is_settled)
                    };
                    file.content = then.file().filter(is_same).and_then(|old| old.content);
                    if file.content.is_none() && then.file().is_none_or(|old| old.content.is_some())
                    {
                        self.add_content(path, file, &mut budget_bytes);
                    }
                }
                state
            }
            Subject::Listing(folder) => Inspector::listing(folder),
            Subject::Program(name) => Inspector::program(name, search_path),
            Subject::Variables => variables.clone(),
            Subject::ProjectPath { .. } | Subject::ProjectListing { .. } | Subject::Overflow => {
                State::Changing
            }
        };
        reads.iter().map(present).collect()
    }
}
