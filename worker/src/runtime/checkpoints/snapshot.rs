//! Stores the folders and streams of a running task as one tree, and fails if a file changes meanwhile.
//!
//! The worker may be root. As in `listing.rs`, it opens each name relative to its parent and follows no link.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;

use client::logic::transfer::PutReport;
use client::{Client, ClientError, PendingResult};
use node::clock::time_of_day;
use node::descriptors::path_of;
use proto::ids::FileId;
use proto::limits::TREE_DEPTH;
use proto::tree::{Entry, Folder, ModificationTime, Node};
use rustix::fs::{AtFlags, Dir, FileType, OFlags, Stat, fstat, readlinkat, statat};

use super::layout::{BEFORE, FACTS, FOLDERS, Facts, Surroundings};
use crate::inputs::is_outage;
use crate::runtime::folders::folder::{SCRATCH, WORK};
use crate::runtime::folders::stable_paths::{outside_target, seen_folder};
use crate::runtime::inputs::shown_inputs::ShownInputs;
use crate::runtime::outputs::inside::{open_inside, open_root};
use crate::runtime::outputs::listing::{STREAMS, below, shown};
use crate::runtime::outputs::stamp::Stamp;
use crate::runtime::outputs::streams::{StreamLengths, copy_streams};
use crate::secrets::Secrets;
use crate::spawn::TaskUser;

/// The most files that are being stored at once. Each holds a descriptor.
const UNDER_WAY: usize = 64;

/// The time in which a `tee` or another filter passes on what the task has just printed (estimated).
const SETTLING: std::time::Duration = std::time::Duration::from_millis(20);

/// The files of one attempt.
pub(super) struct TaskFiles {
    pub(super) folder: PathBuf,
    pub(super) user: Option<TaskUser>,
    pub(super) secrets: Secrets,
    pub(super) surroundings: Surroundings,
    pub(super) inputs_time: ModificationTime,
    /// Each attempt gets these anew, so they are not saved.
    pub(super) inputs: Arc<ShownInputs>,
    pub(super) unsaved: Vec<PathBuf>,
    /// With `--only-changed`, the matches of the patterns that no earlier attempt has changed.
    pub(super) old: BTreeMap<Vec<u8>, Stamp>,
}

/// The state of these files at one moment.
pub(super) struct Snapshot<'a> {
    files: &'a TaskFiles,
    stamps: BTreeMap<Vec<u8>, Stamp>,
    streams: [File; 2],
}

/// A durable tree.
pub(super) struct StoredTree {
    pub(super) tree: FileId,
    pub(super) tree_length: u64,
    pub(super) size_bytes: u64,
    /// The tree without the save before it.
    pub(super) own: Folder,
}

/// An entry of a folder, as a walk has found it.
struct Found<'a> {
    above: BorrowedFd<'a>,
    name: &'a [u8],
    path: &'a [u8],
    state: &'a Stat,
}

/// Returns the node for an entry that is not a folder, or `None` to leave it out.
type Visit<'a> = &'a mut dyn FnMut(Found<'_>) -> io::Result<Option<Node>>;

impl TaskFiles {
    /// Notes the state of all files, and copies the streams up to these lengths.
    pub(super) fn snapshot(&self, lengths: StreamLengths) -> io::Result<Snapshot<'_>> {
        std::thread::sleep(SETTLING);
        let stamps = self.stamps()?;
        let now = time_of_day();
        let pause = stamps.values().map(|stamp| stamp.rest_of_tick(now)).max();
        std::thread::sleep(pause.unwrap_or_default().to_std());
        Ok(Snapshot {
            files: self,
            stamps,
            streams: copy_streams(&self.folder, lengths, &self.secrets)?,
        })
    }

    fn stamps(&self) -> io::Result<BTreeMap<Vec<u8>, Stamp>> {
        let mut stamps = BTreeMap::new();
        self.walk(&mut |Found { path, state, .. }| {
            let is_saved = matches!(
                FileType::from_raw_mode(state.st_mode),
                FileType::RegularFile | FileType::Symlink
            );
            if is_saved {
                stamps.insert(path.to_vec(), Stamp::of(state));
            }
            Ok(None)
        })?;
        Ok(stamps)
    }

    fn walk(&self, visit: Visit<'_>) -> io::Result<Vec<Entry>> {
        let names = self.inputs.names();
        if let Some(name) = names.iter().find(|name| self.inputs.is_changed(name)) {
            return Err(io::Error::other(format!(
                "the task has changed {}, and a checkpoint has no inputs: change a copy of it",
                shown(name)
            )));
        }
        let unsaved = self.unsaved.iter().flat_map(|path| path.strip_prefix(&self.folder));
        let unsaved = unsaved.map(|path| path.as_os_str().as_bytes().to_vec());
        let left_out =
            names.iter().map(|name| below(SCRATCH.as_bytes(), name)).chain(unsaved).collect();
        let root = open_root(&self.folder)?;
        let present = FOLDERS.into_iter().filter(|name| self.folder.join(name).exists());
        present
            .filter_map(|name| {
                entry_of(root.as_fd(), b"", name.as_bytes(), &left_out, visit).transpose()
            })
            .collect()
    }

    fn is_unchanged(&self, name: &[u8], old: Stamp) -> bool {
        // The stamp is that of a link or of its target.
        let path = self.folder.join(WORK).join(OsStr::from_bytes(name));
        [rustix::fs::lstat(&path), rustix::fs::stat(&path)]
            .iter()
            .flatten()
            .any(|found| Stamp::of(found) == old)
    }
}

fn entry_of(
    above: BorrowedFd<'_>,
    folder: &[u8],
    name: &[u8],
    left_out: &BTreeSet<Vec<u8>>,
    visit: Visit<'_>,
) -> io::Result<Option<Entry>> {
    let path = below(folder, name);
    if left_out.contains(&path) {
        return Ok(None);
    }
    let failed = |error: io::Error| match error.raw_os_error() {
        Some(libc::ENOENT) => changed(&path),
        Some(_) => io::Error::other(format!("cannot read {}: {error}", shown(inner(&path)))),
        None => error,
    };
    let state = statat(above, OsStr::from_bytes(name), AtFlags::SYMLINK_NOFOLLOW)
        .map_err(|error| failed(error.into()))?;
    let node = if FileType::from_raw_mode(state.st_mode) != FileType::Directory {
        visit(Found { above, name, path: &path, state: &state }).map_err(failed)?
    } else if path.split(|byte| *byte == b'/').count() >= TREE_DEPTH {
        return Err(io::Error::other(format!(
            "the folder {:.200} is too deep",
            shown(inner(&path))
        )));
    } else {
        let open = open_inside(above, name, OFlags::DIRECTORY).map_err(failed)?;
        let mut entries = Vec::new();
        for entry in Dir::read_from(&open)? {
            match entry?.file_name().to_bytes() {
                b"." | b".." => {}
                name => entries.extend(entry_of(open.as_fd(), &path, name, left_out, visit)?),
            }
        }
        Some(Node::Folder(Folder::new(entries).map_err(io::Error::other)?))
    };
    let modified =
        Some(ModificationTime { seconds: state.st_mtime, nanoseconds: state.st_mtime_nsec as u32 });
    Ok(node.map(|node| Entry {
        name: name.to_vec(),
        mode: (state.st_mode & 0o777) as u16,
        modified,
        node,
    }))
}

/// Returns a path as the task knows it.
fn inner(path: &[u8]) -> &[u8] {
    path.splitn(2, |byte| *byte == b'/').last().unwrap_or(path)
}

fn changed(path: &[u8]) -> io::Error {
    let name = shown(inner(path));
    io::Error::other(format!(
        "{name} changed during the save: pause its writer, or keep it in $TMPDIR"
    ))
}

impl Snapshot<'_> {
    /// Stores the files, unless they differ from the snapshot by the time that they are durable. `before` is
    /// the stored save that stays with this one.
    pub(super) fn store(self, client: &Client, before: Option<Folder>) -> io::Result<StoredTree> {
        let upload = Upload {
            client,
            files: self.files,
            under_way: VecDeque::new(),
            first_names: BTreeMap::new(),
            hard_links: Vec::new(),
            size_bytes: 0,
        };
        let stored = upload.store_tree(self.streams, before);
        // A change also explains a failure.
        let before = &self.stamps;
        let after = self.files.stamps()?;
        match before.keys().chain(after.keys()).find(|name| before.get(*name) != after.get(*name)) {
            Some(path) => Err(changed(path)),
            None => stored,
        }
    }
}

struct Upload<'a> {
    client: &'a Client,
    files: &'a TaskFiles,
    under_way: VecDeque<Put>,
    /// The first path of each file that has several, by its device and inode.
    first_names: BTreeMap<(u64, u64), Vec<u8>>,
    /// See [`Facts`].
    hard_links: Vec<(Vec<u8>, Vec<u8>)>,
    size_bytes: u64,
}

struct Put {
    result: PendingResult<PutReport>,
    /// The client reads through this descriptor, so it must stay open.
    _source: Option<File>,
}

impl Upload<'_> {
    fn store_tree(mut self, streams: [File; 2], before: Option<Folder>) -> io::Result<StoredTree> {
        let files = self.files;
        let unchanged = files.old.iter().filter(|(name, old)| files.is_unchanged(name, **old));
        let unchanged = unchanged.map(|(name, _)| name.clone()).collect();
        let mut entries = files.walk(&mut |found| self.store_entry(&found))?;
        let facts = Facts {
            surroundings: files.surroundings.clone(),
            unchanged,
            hard_links: std::mem::take(&mut self.hard_links),
        };
        let own =
            |name: &[u8], node| Entry { name: name.to_vec(), mode: 0o644, modified: None, node };
        for (name, stream) in STREAMS.into_iter().zip(streams) {
            entries.push(own(name, self.store_file(stream)?));
        }
        let (file, length) =
            self.store_bytes(postcard::to_stdvec(&facts).map_err(io::Error::other)?)?;
        let facts = own(FACTS.as_bytes(), Node::File { file, length });
        entries.push(Entry { modified: Some(files.inputs_time), ..facts });
        let own = Folder::new(entries.clone()).map_err(io::Error::other)?;
        entries.extend(before.map(|before| Entry {
            name: BEFORE.into(),
            mode: 0o755,
            modified: None,
            node: Node::Folder(before),
        }));
        let encoded =
            Folder::new(entries).and_then(|folder| folder.encode()).map_err(io::Error::other)?;
        for folder in encoded.folders {
            self.store_bytes(folder.bytes)?;
        }
        let (tree, tree_length) = self.store_bytes(encoded.root.bytes)?;
        self.wait(0)?;
        Ok(StoredTree { tree, tree_length, size_bytes: self.size_bytes, own })
    }

    fn store_entry(&mut self, found: &Found<'_>) -> io::Result<Option<Node>> {
        let &Found { above, name, path, state } = found;
        match FileType::from_raw_mode(state.st_mode) {
            FileType::Symlink => {
                let target = readlinkat(above, OsStr::from_bytes(name), Vec::new())?.into_bytes();
                let target = outside_target(&seen_folder(&self.files.folder), path, target);
                Ok(Some(Node::Link { target }))
            }
            FileType::RegularFile => {
                let file = open_inside(above, name, OFlags::empty())?;
                let open = fstat(&file)?;
                // Some systems let a task make a hard link to a file that it may not read.
                let is_foreign = self.files.user.is_some_and(|user| user.uid != open.st_uid);
                if is_foreign || open.st_mode != state.st_mode {
                    return Err(io::Error::from_raw_os_error(libc::EACCES));
                }
                if open.st_nlink > 1 {
                    let inode = (open.st_dev, open.st_ino);
                    let first = self.first_names.entry(inode).or_insert_with(|| path.to_vec());
                    if first != path {
                        self.hard_links.push((path.to_vec(), first.clone()));
                    }
                }
                self.store_file(file.into()).map(Some)
            }
            // Pipes and sockets hold no data.
            _ => Ok(None),
        }
    }

    fn store_file(&mut self, open: fs::File) -> io::Result<Node> {
        let path = path_of(&open);
        let (file, length, begun) =
            self.client.begin_put_file(&path).map_err(|error| unstored(&error))?;
        self.size_bytes += length;
        self.under_way.push_back(Put { result: begun, _source: Some(open) });
        self.wait(UNDER_WAY).map(|()| Node::File { file, length })
    }

    fn store_bytes(&mut self, content: Vec<u8>) -> io::Result<(FileId, u64)> {
        let length = content.len() as u64;
        let (file, begun) =
            self.client.begin_put_bytes(content).map_err(|error| unstored(&error))?;
        self.under_way.push_back(Put { result: begun, _source: None });
        self.wait(UNDER_WAY).map(|()| (file, length))
    }

    /// Waits until at most `most` files are not durable.
    fn wait(&mut self, most: usize) -> io::Result<()> {
        for put in self.under_way.drain(..self.under_way.len().saturating_sub(most)) {
            put.result
                .wait()
                .map_err(ClientError::Stopped)
                .flatten()
                .map_err(|error| unstored(&error))?;
        }
        Ok(())
    }
}

/// The kind of the error of a save while storage or the masters are away.
pub(super) const OUTAGE: io::ErrorKind = io::ErrorKind::HostUnreachable;

pub(super) fn unstored(error: &ClientError) -> io::Error {
    let kind = if is_outage(error) { OUTAGE } else { io::ErrorKind::Other };
    io::Error::new(kind, node::log::chain(error))
}
