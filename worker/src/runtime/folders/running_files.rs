//! Lists and reads the files of a running task.
//!
//! They have the paths that they would have as outputs. The worker may be root, so it follows no link, and
//! reads only what belongs to the task's user.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;

use proto::limits::TREE_DEPTH;
use proto::messages::running::{FilesChunk, FilesPull, RunningFile};
use proto::record::encode;
use rustix::fs::{AtFlags, Dir, FileType, OFlags, fstat, readlinkat, statat};

use super::folder::{OUTPUTS, SCRATCH, WORK};
use crate::running::RunningTask;
use crate::runtime::outputs::inside::{open_inside, open_root};
use crate::runtime::outputs::listing::{below, shown};

const CHUNK_BYTES: u64 = 1 << 20;

/// The most entries of a list.
const ENTRIES: usize = 50_000;

type Listed = BTreeMap<Vec<u8>, RunningFile>;

pub(crate) struct RunningFiles {
    attempt: u64,
    /// The folders that the task has. Of two equal paths, that of the earlier folder counts.
    folders: Vec<Shown>,
    uid: u32,
}

struct Shown {
    open: OwnedFd,
    /// The scratch folder has inputs, and the folder of outputs, which is shown by itself.
    left_out: BTreeSet<Vec<u8>>,
}

impl RunningFiles {
    pub(crate) fn of(task: &RunningTask) -> io::Result<RunningFiles> {
        let root = open_root(task.stdout.parent().ok_or(ErrorKind::NotFound)?)?;
        let open = |path: &[u8]| open_inside(root.as_fd(), path, OFlags::DIRECTORY);
        let scratch = open(SCRATCH.as_bytes())?;
        let uid = fstat(&scratch)?.st_uid;
        let others =
            [open_inside(scratch.as_fd(), OUTPUTS, OFlags::DIRECTORY), open(WORK.as_bytes())];
        let others =
            others.into_iter().flatten().map(|open| Shown { open, left_out: BTreeSet::new() });
        let left_out = task.input_names.iter().cloned().chain([OUTPUTS.to_vec()]).collect();
        let folders = others.chain([Shown { open: scratch, left_out }]).collect();
        Ok(RunningFiles { attempt: task.attempt, folders, uid })
    }

    /// Returns the `files_chunk` for a request.
    pub(crate) fn answer(&self, pull: &FilesPull, path: &[u8]) -> io::Result<Vec<u8>> {
        if path.split(|byte| *byte == b'/').any(|name| name == b"..") {
            return Err(io::Error::other("the path leads out of the task's folder"));
        }
        let mut chunk = FilesChunk { attempt: self.attempt, ..FilesChunk::default() };
        let mut content = Vec::new();
        if pull.wants_list == 1 {
            content = postcard::to_stdvec(&self.list(path)?).map_err(io::Error::other)?;
        } else {
            let mut file = self.open_file(path)?;
            let state = file.metadata()?;
            chunk.inode = state.ino();
            chunk.size_bytes = state.len();
            file.seek(SeekFrom::Start(pull.offset))?;
            file.take(CHUNK_BYTES).read_to_end(&mut content)?;
        }
        Ok(encode(&chunk, &[&content]))
    }

    fn open_file(&self, path: &[u8]) -> io::Result<File> {
        let open = |folder: &Shown| open_inside(folder.open.as_fd(), path, OFlags::empty());
        let is_there = |opened: &io::Result<OwnedFd>| {
            !opened.as_ref().is_err_and(|error| error.kind() == ErrorKind::NotFound)
        };
        let found = self.folders.iter().map(open).find(is_there).ok_or_else(|| missing(path))?;
        // Some systems let a task make a hard link to a file that it may not read.
        let is_own = |file: &File| {
            file.metadata().is_ok_and(|state| state.is_file() && state.uid() == self.uid)
        };
        found.ok().map(File::from).filter(is_own).ok_or_else(|| {
            io::Error::other(format!("{} is not a plain file of the task", shown(path)))
        })
    }

    fn list(&self, path: &[u8]) -> io::Result<Vec<RunningFile>> {
        let (parent, name) = match path.iter().rposition(|byte| *byte == b'/') {
            Some(slash) => (&path[..slash], &path[slash + 1..]),
            None => (&b""[..], path),
        };
        let mut listed = Listed::new();
        let mut exists = path.is_empty();
        for folder in &self.folders {
            let Ok(above) = open_inside(folder.open.as_fd(), parent, OFlags::DIRECTORY) else {
                continue;
            };
            let mut names = if path.is_empty() { names_in(&above)? } else { vec![name.to_vec()] };
            names.retain(|name| !(path.is_empty() && folder.left_out.contains(name)));
            for name in names {
                exists |= add(above.as_fd(), parent, &name, &mut listed)?;
            }
        }
        if exists { Ok(listed.into_values().collect()) } else { Err(missing(path)) }
    }
}

/// Adds an entry of a folder, or all files below it. Returns false if the entry does not exist.
fn add(above: BorrowedFd<'_>, folder: &[u8], name: &[u8], listed: &mut Listed) -> io::Result<bool> {
    let path = below(folder, name);
    let Ok(state) = statat(above, OsStr::from_bytes(name), AtFlags::SYMLINK_NOFOLLOW) else {
        return Ok(false);
    };
    if listed.len() >= ENTRIES || path.split(|byte| *byte == b'/').count() > TREE_DEPTH {
        return Err(io::Error::other(format!(
            "the task has more than {ENTRIES} files there, or too deep a folder: name a folder inside"
        )));
    }
    // An output hides a file or folder of the working folder with its path.
    let inside = [&path[..], b"/"].concat();
    let is_folder_above =
        listed.range(inside.clone()..).next().is_some_and(|(other, _)| other.starts_with(&inside));
    let target = match FileType::from_raw_mode(state.st_mode) {
        _ if listed.contains_key(&path) => return Ok(true),
        FileType::Directory => {
            // The task may have removed it meanwhile.
            if let Ok(open) = open_inside(above, name, OFlags::DIRECTORY) {
                for name in names_in(&open)? {
                    add(open.as_fd(), &path, &name, listed)?;
                }
            }
            return Ok(true);
        }
        _ if is_folder_above => return Ok(true),
        FileType::Symlink => {
            Some(readlinkat(above, OsStr::from_bytes(name), Vec::new())?.into_bytes())
        }
        FileType::RegularFile => None,
        _ => return Ok(true),
    };
    let mode = (state.st_mode & 0o777) as u16;
    let size_bytes = state.st_size.unsigned_abs();
    listed.insert(path.clone(), RunningFile { path, mode, size_bytes, target });
    Ok(true)
}

fn names_in(folder: &OwnedFd) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(folder)? {
        names.push(entry?.file_name().to_bytes().to_vec());
    }
    names.retain(|name| name != b"." && name != b"..");
    Ok(names)
}

fn missing(path: &[u8]) -> io::Error {
    io::Error::other(format!("the running task has no file {}", shown(path)))
}
