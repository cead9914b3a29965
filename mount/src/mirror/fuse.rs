//! Translates FUSE requests into calls of a mirror's [`Tree`].
//!
//! The kernel checks permissions and keeps locks. It may cache all that it learns, because nothing changes behind
//! its back until a reset. Writes are not cached, so the tree has them when a task ends.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;

use fuser::{
    BackingId, BsdFileFlags, Errno, FileHandle, FileType, Filesystem, FopenFlags, Generation,
    INodeNo, InitFlags, KernelConfig, LockOwner, OpenAccMode, OpenFlags, RenameFlags, ReplyAttr,
    ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyOpen, ReplyStatfs,
    ReplyWrite, Request, TimeOrNow, WriteFlags,
};
use parking_lot::{Mutex, MutexGuard};
use proto::limits::NAME_BYTES;
use rustix::fs::FallocateFlags;

use super::contents::Settings;
use super::nodes::{Body, Fate, Number, time_from};
use super::tree::Tree;
use crate::cache_times::UNCHANGING;
use crate::fuse::{REQUEST_BYTES, nothing};
use crate::requester::Requester;

const GENERATION: Generation = Generation(0);

/// The number that a listing gives for each name. Only a look-up makes a node.
const UNKNOWN_NUMBER: INodeNo = INodeNo(0xffff_ffff);

/// The worker's disk may be an overlay, as in a container.
const STACK_DEPTH: u32 = 2;

pub(super) struct Connection {
    tree: Arc<Mutex<Tree>>,
    listings: Mutex<Listings>,
    /// True if the kernel can read and write the task's own files without this process.
    passes_through: bool,
}

/// The names of the open folders, as they were when their reading began.
#[derive(Default)]
struct Listings {
    open: HashMap<u64, Vec<(OsString, FileType)>>,
    last_handle: u64,
}

impl Connection {
    pub(super) fn new(tree: Arc<Mutex<Tree>>) -> Connection {
        Connection { tree, listings: Mutex::default(), passes_through: false }
    }

    fn tree(&self, request: &Request) -> MutexGuard<'_, Tree> {
        let mut tree = self.tree.lock();
        tree.requester = Requester::of(request);
        tree
    }

    fn make(
        &self,
        request: &Request,
        place: (Number, &OsStr),
        mode: u32,
        body: Body,
        reply: ReplyEntry,
    ) {
        let mut tree = self.tree(request);
        let made = tree.make(place, mode, |_, _, _| Ok(body));
        reply_entry(&tree, made, reply);
    }

    /// Returns the file through which the kernel serves a node that was just opened. All its openings must agree.
    fn backing<'a>(
        &self,
        tree: &'a mut Tree,
        (number, flags): (Number, OpenFlags),
        register: impl FnOnce(&std::fs::File) -> io::Result<BackingId>,
    ) -> Option<&'a BackingId> {
        let node = tree.node(number).ok()?;
        let may_begin = self.passes_through && node.open_count == 1;
        if matches!(node.body, Body::Stored) {
            if may_begin
                && flags.acc_mode() == OpenAccMode::O_RDONLY
                && let Some(copy) = tree.shared_copy(number)
            {
                tree.node_mut(number).ok()?.shared_backing = register(&copy).ok();
            }
            return tree.node(number).ok()?.shared_backing.as_ref();
        }
        let Body::Written(local) = &mut tree.node_mut(number).ok()?.body else { return None };
        if may_begin {
            local.backing = register(local.file.as_ref()?).ok();
        }
        local.backing.as_ref()
    }

    /// The pages of a file are outdated once a write has passed them by.
    fn caching(&self, tree: &Tree, number: Number) -> FopenFlags {
        let is_local = tree.node(number).is_ok_and(|node| node.local().is_some());
        if self.passes_through && is_local {
            FopenFlags::empty()
        } else {
            FopenFlags::FOPEN_KEEP_CACHE
        }
    }
}

fn reply_entry(tree: &Tree, number: Result<Number, Errno>, reply: ReplyEntry) {
    match number.and_then(|number| tree.attributes(number)) {
        Ok(attributes) => reply.entry(&UNCHANGING, &attributes, GENERATION),
        Err(error) => reply.error(error),
    }
}

fn reply_attributes(tree: &Tree, number: Result<Number, Errno>, reply: ReplyAttr) {
    match number.and_then(|number| tree.attributes(number)) {
        Ok(attributes) => reply.attr(&UNCHANGING, &attributes),
        Err(error) => reply.error(error),
    }
}

fn reply_empty(result: Result<(), Errno>, reply: ReplyEmpty) {
    match result {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(error),
    }
}

fn new_file(tree: &Tree, number: Number, fate: Fate) -> Result<Body, Errno> {
    Ok(Body::Written(tree.new_local(number, fate)?))
}

impl Filesystem for Connection {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Without it, a file would be fetched before it is emptied.
        _ = config.add_capabilities(InitFlags::FUSE_ATOMIC_O_TRUNC);
        _ = config.add_capabilities(InitFlags::FUSE_CACHE_SYMLINKS);
        _ = config.set_max_write(REQUEST_BYTES);
        // That needs root, and Linux 6.9.
        self.passes_through = rustix::process::geteuid().is_root()
            && config.add_capabilities(InitFlags::FUSE_PASSTHROUGH).is_ok()
            && config.set_max_stack_depth(STACK_DEPTH).is_ok();
        Ok(())
    }

    fn lookup(&self, request: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let mut tree = self.tree(request);
        match tree.child(folder.0, name).transpose() {
            Some(found) => reply_entry(&tree, found, reply),
            None => reply.entry(&UNCHANGING, &nothing(), GENERATION),
        }
    }

    fn getattr(&self, request: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        reply_attributes(&self.tree(request), Ok(number.0), reply);
    }

    fn setattr(
        &self,
        request: &Request,
        number: INodeNo,
        mode: Option<u32>,
        uid: Option<u32>,
        gid: Option<u32>,
        length: Option<u64>,
        _: Option<TimeOrNow>,
        modified: Option<TimeOrNow>,
        _: Option<SystemTime>,
        _: Option<FileHandle>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<SystemTime>,
        _: Option<BsdFileFlags>,
        reply: ReplyAttr,
    ) {
        let time = modified.map(|time| match time {
            TimeOrNow::SpecificTime(time) => Some(time_from(time)),
            TimeOrNow::Now => None,
        });
        let mut tree = self.tree(request);
        let set = tree.set_attributes(number.0, &Settings { mode, length, time, uid, gid });
        reply_attributes(&tree, set.map(|()| number.0), reply);
    }

    fn readlink(&self, request: &Request, number: INodeNo, reply: ReplyData) {
        match self.tree(request).read_link(number.0) {
            Ok(target) => reply.data(target.as_os_str().as_bytes()),
            Err(error) => reply.error(error),
        }
    }

    fn mknod(
        &self,
        request: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        _: u32,
        reply: ReplyEntry,
    ) {
        let kind = match mode & libc::S_IFMT {
            libc::S_IFIFO => FileType::NamedPipe,
            libc::S_IFSOCK => FileType::Socket,
            _ => return reply.error(Errno::EPERM),
        };
        self.make(request, (folder.0, name), mode, Body::Special(kind), reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        reply: ReplyEntry,
    ) {
        self.make(request, (folder.0, name), mode, Body::Folder([].into()), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        folder: INodeNo,
        name: &OsStr,
        target: &Path,
        reply: ReplyEntry,
    ) {
        self.make(request, (folder.0, name), 0o777, Body::Link(target.to_owned()), reply);
    }

    fn link(
        &self,
        request: &Request,
        number: INodeNo,
        folder: INodeNo,
        name: &OsStr,
        reply: ReplyEntry,
    ) {
        let mut tree = self.tree(request);
        let linked = tree.link(number.0, folder.0, name);
        reply_entry(&tree, linked.map(|()| number.0), reply);
    }

    fn unlink(&self, request: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.tree(request).remove(folder.0, name), reply);
    }

    fn rmdir(&self, request: &Request, folder: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        reply_empty(self.tree(request).remove(folder.0, name), reply);
    }

    fn rename(
        &self,
        request: &Request,
        folder: INodeNo,
        name: &OsStr,
        new_folder: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        reply: ReplyEmpty,
    ) {
        if !RenameFlags::RENAME_NOREPLACE.contains(flags) {
            return reply.error(Errno::EINVAL);
        }
        let mut tree = self.tree(request);
        reply_empty(
            tree.rename((folder.0, name), (new_folder.0, new_name), flags.is_empty()),
            reply,
        );
    }

    fn create(
        &self,
        request: &Request,
        folder: INodeNo,
        name: &OsStr,
        mode: u32,
        _: u32,
        flags: i32,
        reply: ReplyCreate,
    ) {
        let mut tree = self.tree(request);
        let created = tree.make((folder.0, name), mode, new_file).and_then(|number| {
            tree.open(number, OpenFlags(flags))?;
            tree.attributes(number)
        });
        let attributes = match created {
            Ok(attributes) => attributes,
            Err(error) => return reply.error(error),
        };
        let opening = (attributes.ino.0, OpenFlags(flags));
        let handle = FileHandle(0);
        let flags = FopenFlags::empty();
        match self.backing(&mut tree, opening, |file| reply.open_backing(file)) {
            Some(backing) => {
                reply.created_passthrough(
                    &UNCHANGING,
                    &attributes,
                    GENERATION,
                    handle,
                    flags,
                    backing,
                );
            }
            None => reply.created(&UNCHANGING, &attributes, GENERATION, handle, flags),
        }
    }

    fn open(&self, request: &Request, number: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        let mut tree = self.tree(request);
        if let Err(error) = tree.open(number.0, flags) {
            return reply.error(error);
        }
        let caching = self.caching(&tree, number.0);
        match self.backing(&mut tree, (number.0, flags), |file| reply.open_backing(file)) {
            Some(backing) => reply.opened_passthrough(FileHandle(0), FopenFlags::empty(), backing),
            None => reply.opened(FileHandle(0), caching),
        }
    }

    fn read(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u32,
        _: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyData,
    ) {
        self.tree(request).read(number.0, (offset, length), move |bytes| match bytes {
            Ok(bytes) => reply.data(&bytes),
            Err(error) => reply.error(error),
        });
    }

    fn write(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        bytes: &[u8],
        source: WriteFlags,
        flags: OpenFlags,
        _: Option<LockOwner>,
        reply: ReplyWrite,
    ) {
        // A page of a mapping has its own place, whichever opening carries it.
        let appends =
            flags.0 & libc::O_APPEND != 0 && !source.contains(WriteFlags::FUSE_WRITE_CACHE);
        match self.tree(request).write(number.0, offset, bytes, appends) {
            Ok(()) => reply.written(bytes.len() as u32),
            Err(error) => reply.error(error),
        }
    }

    fn fallocate(
        &self,
        request: &Request,
        number: INodeNo,
        _: FileHandle,
        offset: u64,
        length: u64,
        mode: i32,
        reply: ReplyEmpty,
    ) {
        let mode = FallocateFlags::from_bits_retain(mode.cast_unsigned());
        let mut tree = self.tree(request);
        let allocated = tree.whole_file(number.0).and_then(|file| {
            Ok(rustix::fs::fallocate(file, mode, offset, length).map_err(io::Error::from)?)
        });
        reply_empty(allocated, reply);
    }

    /// After this error, the kernel sends no further one and reports success. The same holds for the next two.
    fn flush(&self, _: &Request, _: INodeNo, _: FileHandle, _: LockOwner, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn fsync(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn fsyncdir(&self, _: &Request, _: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn release(
        &self,
        _: &Request,
        number: INodeNo,
        _: FileHandle,
        _: OpenFlags,
        _: Option<LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        self.tree.lock().release(number.0);
        reply.ok();
    }

    fn opendir(&self, _: &Request, _: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let mut listings = self.listings.lock();
        listings.last_handle += 1;
        reply.opened(FileHandle(listings.last_handle), FopenFlags::empty());
    }

    fn readdir(
        &self,
        request: &Request,
        number: INodeNo,
        handle: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        let mut listings = self.listings.lock();
        if offset == 0 || !listings.open.contains_key(&handle.0) {
            let mut names = Vec::from([".", ".."].map(|name| (name.into(), FileType::Directory)));
            match self.tree(request).list(number.0) {
                Ok(listed) => names.extend(listed),
                Err(error) => return reply.error(error),
            }
            listings.open.insert(handle.0, names);
        }
        let rest = listings.open[&handle.0].get(offset as usize..).unwrap_or_default();
        for ((name, kind), next) in rest.iter().zip(offset + 1..) {
            if reply.add(UNKNOWN_NUMBER, next, *kind, name) {
                break;
            }
        }
        reply.ok();
    }

    fn releasedir(
        &self,
        _: &Request,
        _: INodeNo,
        handle: FileHandle,
        _: OpenFlags,
        reply: ReplyEmpty,
    ) {
        self.listings.lock().open.remove(&handle.0);
        reply.ok();
    }

    fn statfs(&self, request: &Request, _: INodeNo, reply: ReplyStatfs) {
        match rustix::fs::statvfs(&self.tree(request).config.cache) {
            Ok(disk) => reply.statfs(
                disk.f_blocks,
                disk.f_bfree,
                disk.f_bavail,
                disk.f_files,
                disk.f_ffree,
                disk.f_bsize as u32,
                NAME_BYTES as u32,
                disk.f_frsize as u32,
            ),
            Err(error) => reply.error(io::Error::from(error).into()),
        }
    }
}
