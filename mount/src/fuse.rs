//! Translates FUSE requests into calls of [`View`], and rejects unsupported ones.
//!
//! Any thread may send a reply. `open` is not implemented: after the first attempt, the kernel
//! opens, reads and closes cached files without a request. The mount is read-only, so the kernel
//! rejects changes; this layer rejects them too.

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use fuser::{
    AccessFlags, BsdFileFlags, Errno, FileAttr, FileHandle, FileType, Filesystem, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, OpenFlags, RenameFlags, ReplyAttr, ReplyCreate,
    ReplyData, ReplyDirectory, ReplyDirectoryPlus, ReplyEmpty, ReplyEntry, ReplyLseek, ReplyOpen,
    ReplyStatfs, ReplyWrite, ReplyXattr, Request, TimeOrNow, WriteFlags,
};
use proto::limits::NAME_BYTES;

use crate::cache_times::UNCHANGING;
use crate::logic::inodes::Inode;
use crate::refusal::Refusal;
use crate::requester::Requester;
use crate::view::{Entry, LookupResult, Sink, View};

/// The maximum number of outstanding read-ahead requests from the kernel.
const BACKGROUND: u16 = 64;

/// The maximum request size, 1 MiB, which is the most that Linux sends.
pub(crate) const REQUEST_BYTES: u32 = 1 << 20;

/// The capabilities that speed up the connection if the kernel supports them. The last one lets the
/// kernel notice that a folder's listing changed.
const WANTED: [InitFlags; 7] = [
    InitFlags::FUSE_PARALLEL_DIROPS,
    InitFlags::FUSE_DO_READDIRPLUS,
    InitFlags::FUSE_READDIRPLUS_AUTO,
    InitFlags::FUSE_CACHE_SYMLINKS,
    InitFlags::FUSE_NO_OPEN_SUPPORT,
    InitFlags::FUSE_NO_OPENDIR_SUPPORT,
    InitFlags::FUSE_AUTO_INVAL_DATA,
];

/// Inode numbers are never reused, so one generation is enough.
const GENERATION: Generation = Generation(0);

/// The handler of the kernel's FUSE requests.
pub(crate) struct Connection {
    view: Arc<View>,
}

impl Connection {
    pub(crate) fn new(view: Arc<View>) -> Connection {
        Connection { view }
    }
}

fn inode(number: INodeNo) -> Inode {
    Inode(number.0)
}

struct List(ReplyDirectory);

impl Sink for List {
    const LOOKS_UP: bool = false;

    fn add(&mut self, next: u64, name: &[u8], entry: &Entry) -> bool {
        let attributes = &entry.attributes;
        self.0.add(attributes.ino, next, attributes.kind, OsStr::from_bytes(name))
    }

    fn end(self, refused: Result<(), Refusal>) {
        match refused {
            Ok(()) => self.0.ok(),
            Err(refusal) => self.0.error(refusal.errno()),
        }
    }
}

struct ListPlus(ReplyDirectoryPlus);

impl Sink for ListPlus {
    const LOOKS_UP: bool = true;

    fn add(&mut self, next: u64, name: &[u8], entry: &Entry) -> bool {
        let attributes = &entry.attributes;
        let name = OsStr::from_bytes(name);
        self.0.add(attributes.ino, next, name, &entry.lives, attributes, GENERATION)
    }

    fn end(self, refused: Result<(), Refusal>) {
        match refused {
            Ok(()) => self.0.ok(),
            Err(refusal) => self.0.error(refusal.errno()),
        }
    }
}

/// Returns the attributes of a negative entry, for a name that will never exist.
pub(crate) fn nothing() -> FileAttr {
    FileAttr {
        ino: INodeNo(0),
        size: 0,
        blocks: 0,
        atime: SystemTime::UNIX_EPOCH,
        mtime: SystemTime::UNIX_EPOCH,
        ctime: SystemTime::UNIX_EPOCH,
        crtime: SystemTime::UNIX_EPOCH,
        kind: FileType::RegularFile,
        perm: 0,
        nlink: 0,
        uid: 0,
        gid: 0,
        rdev: 0,
        blksize: 0,
        flags: 0,
    }
}

impl Filesystem for Connection {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        for flag in WANTED {
            // Older kernels lack some flags, which is fine.
            let _ = config.add_capabilities(flag);
        }
        let _ = config.set_max_background(BACKGROUND);
        let _ = config.set_max_write(REQUEST_BYTES);
        Ok(())
    }

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        self.view.lookup(Requester::of(request), inode(parent), name.as_bytes(), move |found| {
            match found {
                Ok(LookupResult::Entry(entry)) => {
                    let holds = attribute_ttl(&entry);
                    reply.entry_with_ttls(&holds, &entry.lives, &entry.attributes, GENERATION);
                }
                Ok(LookupResult::Nothing) => reply.entry(&UNCHANGING, &nothing(), GENERATION),
                Err(refusal) => reply.error(refusal.errno()),
            }
        });
    }

    fn forget(&self, _: &Request, number: INodeNo, times: u64) {
        self.view.forget(inode(number), times);
    }

    fn getattr(&self, request: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        self.view.getattr(Requester::of(request), inode(number), move |known| match known {
            Ok((attributes, lives)) => reply.attr(&lives, &attributes),
            Err(refusal) => reply.error(refusal.errno()),
        });
    }

    fn readlink(&self, request: &Request, number: INodeNo, reply: ReplyData) {
        self.view.readlink(Requester::of(request), inode(number), move |target| match target {
            Ok(target) => reply.data(target),
            Err(refusal) => reply.error(refusal.errno()),
        });
    }

    fn open(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.error(Errno::ENOSYS);
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        reply.error(Errno::ENOSYS);
    }

    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn read(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.view.read(
            Requester::of(request),
            inode(number),
            offset,
            size,
            move |bytes| match bytes {
                Ok(bytes) => reply.data(&bytes),
                Err(refusal) => reply.error(refusal.errno()),
            },
        );
    }

    fn readdir(
        &self,
        request: &Request,
        n: INodeNo,
        _: FileHandle,
        offset: u64,
        reply: ReplyDirectory,
    ) {
        self.view.list(Requester::of(request), inode(n), offset, List(reply));
    }

    fn readdirplus(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        reply: ReplyDirectoryPlus,
    ) {
        self.view.list(Requester::of(request), inode(number), offset, ListPlus(reply));
    }

    fn statfs(&self, _: &Request, _: INodeNo, reply: ReplyStatfs) {
        // A cluster's size is unknown and nothing is writable, so report zero blocks like other
        // diskless file systems.
        reply.statfs(0, 0, 0, 0, 0, 4_096, NAME_BYTES as u32, 4_096);
    }

    fn listxattr(&self, _: &Request, _: INodeNo, size: u32, reply: ReplyXattr) {
        // An empty list has two reply forms, and the wrong one breaks programs.
        if size == 0 {
            reply.size(0);
        } else {
            reply.data(&[]);
        }
    }

    fn getxattr(
        &self,
        request: &Request,
        number: INodeNo,
        name: &OsStr,
        size: u32,
        reply: ReplyXattr,
    ) {
        if !name.as_bytes().starts_with(b"user.") {
            // This error stops programs such as `ls` from querying further files.
            return reply.error(Errno::EOPNOTSUPP);
        }
        self.view.label(Requester::of(request), inode(number), name.as_bytes(), move |value| {
            match value {
                Ok(value) if size == 0 => reply.size(value.len() as u32),
                Ok(value) if value.len() > size as usize => reply.error(Errno::ERANGE),
                Ok(value) => reply.data(value.as_bytes()),
                Err(refusal) => reply.error(refusal.errno()),
            }
        });
    }

    fn access(&self, request: &Request, number: INodeNo, asked: AccessFlags, reply: ReplyEmpty) {
        // Only access(2) and chdir(2) of a mount for one user send this. That user may read all. As on other file systems, even
        // root cannot execute a file without an execute bit.
        if asked.contains(AccessFlags::W_OK) {
            return reply.error(Errno::EROFS);
        }
        if !asked.contains(AccessFlags::X_OK) {
            return reply.ok();
        }
        self.view.getattr(Requester::of(request), inode(number), move |known| match known {
            Ok((it, _)) if it.kind == FileType::RegularFile && it.perm & 0o111 == 0 => {
                reply.error(Errno::EACCES);
            }
            Ok(_) => reply.ok(),
            Err(refusal) => reply.error(refusal.errno()),
        });
    }

    fn lseek(&self, _: &Request, _: INodeNo, _: FileHandle, _: i64, _: i32, reply: ReplyLseek) {
        // The kernel then treats the whole file as data, which is correct here.
        reply.error(Errno::ENOSYS);
    }

    fn setattr(
        &self,
        _: &Request,
        _: INodeNo,
        _: Option<u32>,
        _: Option<u32>,
        _: Option<u32>,
        _: Option<u64>,
        _: Option<TimeOrNow>,
        _: Option<TimeOrNow>,
        _: Option<SystemTime>,
        _: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn mknod(&self, _: &Request, _: INodeNo, _: &OsStr, _: u32, _: u32, _: u32, reply: ReplyEntry) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn mkdir(&self, _: &Request, _: INodeNo, _: &OsStr, _: u32, _: u32, reply: ReplyEntry) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn unlink(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn rmdir(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn symlink(&self, _: &Request, _: INodeNo, _: &OsStr, _: &Path, reply: ReplyEntry) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn rename(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: INodeNo,
        _: &OsStr,
        _: RenameFlags,
        reply: ReplyEmpty,
    ) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn link(&self, _: &Request, _: INodeNo, _: INodeNo, _: &OsStr, reply: ReplyEntry) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn write(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: &[u8],
        _: WriteFlags,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn create(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: u32,
        _: u32,
        _: i32,
        reply: ReplyCreate,
    ) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn setxattr(
        &self,
        _: &Request,
        _: INodeNo,
        _: &OsStr,
        _: &[u8],
        _: i32,
        _: u32,
        reply: ReplyEmpty,
    ) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn removexattr(&self, _: &Request, _: INodeNo, _: &OsStr, reply: ReplyEmpty) {
        reply.error(Refusal::ReadOnly.errno());
    }

    fn fallocate(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: u64,
        _: u64,
        _: i32,
        reply: ReplyEmpty,
    ) {
        reply.error(Refusal::ReadOnly.errno());
    }
}

/// Returns how long an inode's attributes stay valid: forever, except for folders whose listings
/// change.
fn attribute_ttl(entry: &Entry) -> Duration {
    match inode(entry.attributes.ino) {
        Inode::NAMES | Inode::JOBS => entry.lives,
        _ => UNCHANGING,
    }
}
