//! The files, folders and links of a mirror, as the kernel knows them by their numbers.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;
use std::time::{SystemTime, UNIX_EPOCH};

use fuser::{BackingId, FileAttr, FileType, INodeNo};
use node::clock::time_of_day;
use node::files::time_of;
use proto::mirror::{Attributes, Kind, Original};
use proto::tree::ModificationTime;

use crate::logic::tree::FileOwner;
use crate::view::system_time;

/// It is never used again.
pub(super) type Number = u64;

pub(super) const ROOT: Number = 1;

/// A folder, and a name in it.
pub(super) type Place = (Number, OsString);

/// The size in which programs should read and write. Each write may be a request to this process.
const BLOCK_BYTES: u32 = 128 << 10;

pub(super) struct Node {
    pub(super) body: Body,
    pub(super) fate: Fate,
    /// The caller's entry that it began as.
    pub(super) original: Option<Original>,
    /// The place at which it began, or to which it was last moved.
    pub(super) place: Place,
    /// The place of the caller's entry.
    pub(super) first_place: Place,
    pub(super) mode: u16,
    /// A file on this machine has its own time.
    pub(super) modified: ModificationTime,
    /// The caller's device, between two of which nothing can be renamed.
    pub(super) device: u64,
    pub(super) link_count: u32,
    pub(super) open_count: u32,
    pub(super) decided: Decided,
    /// Set while the kernel reads a copy of the caller's file that other slots use too.
    pub(super) shared_backing: Option<BackingId>,
}

/// What becomes of the changes to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    ComesHome,
    Discarded,
    /// They stay for the slot's next task.
    Cached,
    Refused,
}

/// What a task has set on purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Decided {
    pub(super) mode: bool,
    pub(super) time: bool,
    pub(super) owner: bool,
}

pub(super) enum Body {
    /// It has the names that were met so far. `None` stands for one that the task has removed.
    Folder(BTreeMap<OsString, Option<Number>>),
    /// The caller's file, with the content that it has there.
    Stored,
    /// The same, and then the bytes of a local file.
    Appended(LocalFile),
    Written(LocalFile),
    Link(PathBuf),
    /// A pipe or a socket, which the kernel serves.
    Special(FileType),
}

/// A file on the worker's disk.
pub(super) struct LocalFile {
    pub(super) path: PathBuf,
    /// It is open while the task has it open.
    pub(super) file: Option<File>,
    /// Set while the kernel reads and writes it by itself.
    pub(super) backing: Option<BackingId>,
    pub(super) writes: Writes,
}

/// The ways in which a task has had a new file open. One that was only appended to can be added to the caller's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Writes {
    /// It was opened as by `touch`, which may have written nothing.
    Unknown,
    Appends,
    Any,
}

impl Node {
    pub(super) fn new(body: Body, fate: Fate, place: Place, mode: u16, device: u64) -> Node {
        Node {
            body,
            fate,
            original: None,
            first_place: place.clone(),
            place,
            mode,
            modified: now(),
            device,
            link_count: 1,
            open_count: 0,
            decided: Decided::default(),
            shared_backing: None,
        }
    }

    pub(super) fn of(original: Original, fate: Fate, place: Place) -> Node {
        let Attributes { ref kind, mode, modified, device, .. } = original.attributes;
        let body = match kind {
            Kind::File => Body::Stored,
            Kind::Folder => Body::Folder(BTreeMap::new()),
            Kind::Link { target, .. } => Body::Link(target.to_path_buf()),
        };
        Node { original: Some(original), modified, ..Node::new(body, fate, place, mode, device) }
    }

    pub(super) fn kind(&self) -> FileType {
        match self.body {
            Body::Folder(_) => FileType::Directory,
            Body::Stored | Body::Appended(_) | Body::Written(_) => FileType::RegularFile,
            Body::Link(_) => FileType::Symlink,
            Body::Special(kind) => kind,
        }
    }

    pub(super) fn local(&self) -> Option<&LocalFile> {
        if let Body::Appended(local) | Body::Written(local) = &self.body {
            Some(local)
        } else {
            None
        }
    }

    pub(super) fn local_mut(&mut self) -> Option<&mut LocalFile> {
        if let Body::Appended(local) | Body::Written(local) = &mut self.body {
            Some(local)
        } else {
            None
        }
    }

    pub(super) fn stored_length(&self) -> u64 {
        self.original.as_ref().map_or(0, |original| original.attributes.length)
    }

    pub(super) fn length_and_time(&self) -> io::Result<(u64, ModificationTime)> {
        let of = |local: &LocalFile, start: u64| {
            let found = local.file.as_ref().map_or_else(|| local.path.metadata(), File::metadata);
            found.map(|found| (start.saturating_add(found.len()), time_of(&found)))
        };
        match &self.body {
            Body::Appended(local) => of(local, self.stored_length()),
            Body::Written(local) => of(local, 0),
            Body::Link(target) => Ok((target.as_os_str().len() as u64, self.modified)),
            _ => Ok((self.stored_length(), self.modified)),
        }
    }

    pub(super) fn attributes(&self, number: Number, owner: FileOwner) -> io::Result<FileAttr> {
        let (size, modified) = self.length_and_time()?;
        let unchanged = self.original.as_ref().filter(|it| it.attributes.modified == modified);
        let mtime = system_time(modified);
        Ok(FileAttr {
            ino: INodeNo(number),
            size,
            blocks: size.div_ceil(512),
            atime: mtime,
            mtime,
            ctime: unchanged.map_or(mtime, |original| system_time(original.attributes.changed)),
            crtime: mtime,
            kind: self.kind(),
            perm: self.mode & 0o7777,
            nlink: self.link_count,
            uid: owner.uid,
            gid: owner.gid,
            rdev: 0,
            blksize: BLOCK_BYTES,
            flags: 0,
        })
    }

    /// Frees the disk of a node that has no name any more.
    pub(super) fn remove(self) {
        // What stays goes with its folder.
        _ = self.local().map(|local| fs::remove_file(&local.path));
    }
}

pub(super) fn now() -> ModificationTime {
    time_from(UNIX_EPOCH + time_of_day().to_std())
}

pub(super) fn time_from(time: SystemTime) -> ModificationTime {
    const SECOND_NS: i128 = 1_000_000_000;
    let nanoseconds = match time.duration_since(UNIX_EPOCH) {
        Ok(after) => after.as_nanos() as i128,
        Err(before) => -(before.duration().as_nanos() as i128),
    };
    ModificationTime {
        seconds: nanoseconds.div_euclid(SECOND_NS) as i64,
        nanoseconds: nanoseconds.rem_euclid(SECOND_NS) as u32,
    }
}
