//! The hidden FUSE file system that serves images as files, and the table of those images.
//!
//! An image is one file, or two if it contains large files (see `logic/image`). Image numbers are
//! never reused, because the kernel caches file content. An image stays until it is closed, so a
//! process inside an unmounted tree can keep reading it.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use fuser::{
    Errno, FileAttr, FileHandle, FileType, Filesystem, FopenFlags, Generation, INodeNo, InitFlags,
    KernelConfig, LockOwner, OpenFlags, ReplyAttr, ReplyData, ReplyDirectory, ReplyEmpty,
    ReplyEntry, ReplyOpen, Request,
};
use parking_lot::{Mutex, MutexGuard};
use proto::ids::BlockId;

use super::reading;
use crate::blocks::WantedBlock;
use crate::cache_times::UNCHANGING;
use crate::files::Files;
use crate::logic::failed_reads::FailedReads;
use crate::logic::image::{BLOCK_BYTES, Device, Failures, Image};
use crate::logic::read_ahead::ReadAhead;
use crate::refusal::Refusal;
use crate::requester::Requester;

/// The memory limit for all images in bytes, including unmounted ones that are still in use. It
/// holds an estimated four million files.
const IMAGES_BYTES: u64 = 512 << 20;

/// The maximum number of open image files. The kernel opens each file of an image once.
const OPENS: u64 = 4_096;

/// The maximum number of outstanding read-ahead requests from the kernel.
const BACKGROUND: u16 = 64;

/// The maximum request size, 1 MiB, which is the most that Linux sends.
const REQUEST_BYTES: u32 = 1 << 20;

/// The number of image blocks whose files are prefetched for a new reader. A folder's small files
/// are adjacent and are usually read in order.
const AHEAD_FIRST: u32 = 16;

/// The number of image blocks whose files are prefetched for a sequential reader.
const AHEAD_BLOCKS: u32 = 64;

const ROOT: u64 = 1;

const GENERATION: Generation = Generation(0);

/// An image being served.
#[derive(Debug)]
pub(super) struct Served {
    pub(super) image: Image,
    retryable: Mutex<Failures>,
    lasting: Mutex<Failures>,
    ahead: Mutex<ReadAhead<()>>,
}

impl Served {
    pub(super) fn failed_reads(&self) -> FailedReads {
        FailedReads {
            retryable: lock(&self.retryable).count(),
            lasting: lock(&self.lasting).count(),
        }
    }

    fn bytes(&self, device: Device) -> u64 {
        match device {
            Device::Primary => self.image.primary_bytes(),
            Device::Big => self.image.big_bytes(),
        }
    }
}

struct Slot {
    served: Arc<Served>,
    open_count: u64,
    /// False once the image is unlisted.
    is_listed: bool,
}

#[derive(Default)]
struct State {
    slots: BTreeMap<u64, Slot>,
    last_number: u64,
    bytes: u64,
    open_count: u64,
}

/// The table of all images.
pub(super) struct Table {
    files: Arc<Files>,
    state: Mutex<State>,
}

// No update under this lock can panic halfway, so ignore poisoning.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Table {
    pub(super) fn new(files: Arc<Files>) -> Table {
        Table { files, state: Mutex::default() }
    }

    /// Adds an image and returns its number, or `None` if it would exceed the memory limit.
    pub(super) fn list(&self, image: Image) -> Option<(u64, Arc<Served>)> {
        let mut state = lock(&self.state);
        let bytes = state.bytes.saturating_add(image.memory_bytes());
        if bytes > IMAGES_BYTES {
            return None;
        }
        state.bytes = bytes;
        state.last_number += 1;
        let number = state.last_number;
        let ahead = Mutex::new(ReadAhead::new(AHEAD_FIRST, AHEAD_BLOCKS, 1));
        let (retryable, lasting) = Default::default();
        let served = Arc::new(Served { image, retryable, lasting, ahead });
        let slot = Slot { served: Arc::clone(&served), open_count: 0, is_listed: true };
        state.slots.insert(number, slot);
        Some((number, served))
    }

    /// Hides an image from lookups and removes it once it is closed.
    pub(super) fn unlist(&self, number: u64) {
        let mut state = lock(&self.state);
        if let Some(slot) = state.slots.get_mut(&number) {
            slot.is_listed = false;
        }
        state.forget_unused(number);
    }

    /// Returns the memory used by all images, including unlisted ones that are still open.
    pub(super) fn memory_bytes(&self) -> u64 {
        lock(&self.state).bytes
    }

    pub(super) fn find(&self, inode: u64) -> Option<(Arc<Served>, Device)> {
        let (number, device) = place(inode);
        let state = lock(&self.state);
        let served = state.slots.get(&number).map(|slot| Arc::clone(&slot.served))?;
        (served.bytes(device) > 0).then_some((served, device))
    }

    pub(super) fn look_up(&self, name: &OsStr) -> Option<u64> {
        let name = name.to_str()?;
        let (digits, device) = match name.strip_suffix(BIG) {
            Some(digits) => (digits, Device::Big),
            None => (name, Device::Primary),
        };
        let number = digits.parse().ok().filter(|number: &u64| number.to_string() == digits)?;
        let is_listed = lock(&self.state).slots.get(&number).is_some_and(|slot| slot.is_listed);
        is_listed.then(|| inode(number, device))
    }

    pub(super) fn open(&self, inode: u64) -> Result<Device, Errno> {
        let (number, device) = place(inode);
        let mut state = lock(&self.state);
        if state.open_count >= OPENS {
            return Err(Errno::ENFILE);
        }
        let slot = state.slots.get_mut(&number).ok_or(Errno::ESTALE)?;
        slot.open_count += 1;
        state.open_count += 1;
        Ok(device)
    }

    pub(super) fn release(&self, inode: u64) {
        let (number, _) = place(inode);
        let mut state = lock(&self.state);
        if let Some(slot) = state.slots.get_mut(&number) {
            slot.open_count = slot.open_count.saturating_sub(1);
            state.open_count = state.open_count.saturating_sub(1);
        }
        state.forget_unused(number);
    }

    pub(super) fn read(
        &self,
        requester: Requester,
        inode: u64,
        offset: u64,
        size: u32,
        then: impl FnOnce(Result<Bytes, Refusal>) + Send + 'static,
    ) {
        let Some((served, device)) = self.find(inode) else {
            return then(Err(Refusal::Unknown));
        };
        let size = u64::from(size);
        let reader = Arc::clone(&served);
        let files = Arc::clone(&self.files);
        let source = Arc::clone(&served);
        let read = move |then| reading::read(&files, &source.image, device, (offset, size), then);
        requester.patiently(read, move |bytes| {
            let (failures, failed) = match bytes {
                Err(Refusal::Unavailable) => (&reader.retryable, FailedReads::RETRYABLE),
                Err(Refusal::Failed) => (&reader.lasting, FailedReads::LASTING),
                _ => return then(bytes),
            };
            let range = offset..offset.saturating_add(size);
            let page_bytes = rustix::param::page_size() as u64;
            lock(failures).note(device, range, page_bytes, || requester.take_blame(failed));
            then(bytes);
        });
        if device == Device::Primary {
            self.read_neighbours(&served, offset.saturating_add(size));
        }
    }

    /// Prefetches the small files that follow a read ending at `end`, for sequential readers.
    fn read_neighbours(&self, served: &Served, end: u64) {
        let all = served.image.primary_bytes();
        let metadata = served.image.metadata().len() as u64;
        if end <= metadata {
            return;
        }
        let block = |at: u64| u32::try_from(at / BLOCK_BYTES).unwrap_or(u32::MAX);
        let ahead = lock(&served.ahead).read(&(), block(end.min(all) - 1), block(all));
        let at = |block: u32| u64::from(block) * BLOCK_BYTES;
        let range = at(ahead.start)..at(ahead.end);
        let pieces = served.image.pieces(Device::Primary, range);
        let begun = pieces.filter(|piece| piece.within.start == 0);
        let names = begun.map(|piece| WantedBlock::content(BlockId(piece.file.0), piece.length));
        self.files.blocks().fetch_ahead(names);
    }
}

impl State {
    fn forget_unused(&mut self, number: u64) {
        let is_unused = |slot: &Slot| !slot.is_listed && slot.open_count == 0;
        if self.slots.get(&number).is_some_and(is_unused)
            && let Some(slot) = self.slots.remove(&number)
        {
            self.bytes = self.bytes.saturating_sub(slot.served.image.memory_bytes());
        }
    }
}

/// The name suffix of an image's second file.
const BIG: &str = ".big";

/// Returns the name of one of an image's files.
pub(super) fn name(number: u64, device: Device) -> String {
    match device {
        Device::Primary => number.to_string(),
        Device::Big => format!("{number}{BIG}"),
    }
}

/// Returns the inode of an image's file. Image numbers start at 1, so this is never the root's
/// inode.
fn inode(number: u64, device: Device) -> u64 {
    number.saturating_mul(2).saturating_add(u64::from(device == Device::Big))
}

fn place(inode: u64) -> (u64, Device) {
    (inode / 2, if inode.is_multiple_of(2) { Device::Primary } else { Device::Big })
}

/// The handler of the kernel's FUSE requests.
pub(super) struct Server {
    table: Arc<Table>,
    owner: (u32, u32),
}

impl Server {
    pub(super) fn new(table: Arc<Table>, owner: (u32, u32)) -> Server {
        Server { table, owner }
    }

    fn attributes(&self, inode: u64) -> Option<FileAttr> {
        let (kind, mode, size) = match inode {
            ROOT => (FileType::Directory, 0o500, 0),
            _ => {
                let (served, device) = self.table.find(inode)?;
                (FileType::RegularFile, 0o400, served.bytes(device))
            }
        };
        Some(FileAttr {
            ino: INodeNo(inode),
            size,
            blocks: size.div_ceil(512),
            atime: UNIX_EPOCH,
            mtime: UNIX_EPOCH,
            ctime: UNIX_EPOCH,
            crtime: UNIX_EPOCH,
            kind,
            perm: mode,
            nlink: 1,
            uid: self.owner.0,
            gid: self.owner.1,
            rdev: 0,
            blksize: BLOCK_BYTES as u32,
            flags: 0,
        })
    }
}

impl Filesystem for Server {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> io::Result<()> {
        // Older kernels lack this flag, which is fine.
        let _ = config.add_capabilities(InitFlags::FUSE_PARALLEL_DIROPS);
        let _ = config.set_max_background(BACKGROUND);
        let _ = config.set_max_write(REQUEST_BYTES);
        Ok(())
    }

    fn lookup(&self, _: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let found = if parent.0 == ROOT { self.table.look_up(name) } else { None };
        match found.and_then(|inode| self.attributes(inode)) {
            // Do not let the kernel cache the name, or it would still find a removed image.
            Some(attributes) => {
                reply.entry_with_ttls(&UNCHANGING, &Duration::ZERO, &attributes, GENERATION);
            }
            None => reply.error(Errno::ENOENT),
        }
    }

    fn getattr(&self, _: &Request, number: INodeNo, _: Option<FileHandle>, reply: ReplyAttr) {
        match self.attributes(number.0) {
            Some(attributes) => reply.attr(&UNCHANGING, &attributes),
            None => reply.error(Errno::ESTALE),
        }
    }

    /// Lists no images, so that `du`, `tar` and the like pass over the worker's folder without
    /// fetching them. The kernel opens them by name.
    fn readdir(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        offset: u64,
        mut reply: ReplyDirectory,
    ) {
        for (next, name) in [(1, "."), (2, "..")] {
            if next > offset && reply.add(INodeNo(ROOT), next, FileType::Directory, name) {
                break;
            }
        }
        reply.ok();
    }

    fn open(&self, _: &Request, number: INodeNo, flags: OpenFlags, reply: ReplyOpen) {
        if flags.0 & libc::O_ACCMODE != libc::O_RDONLY {
            return reply.error(Errno::EROFS);
        }
        // Never use passthrough to a local file: EROFS refuses stacked file systems.
        match self.table.open(number.0) {
            Ok(Device::Primary) => {
                let flags = FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH;
                reply.opened(FileHandle(0), flags);
            }
            // Use direct I/O so that large files are cached only once, in the mounted tree.
            Ok(Device::Big) => {
                let flags = FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_NOFLUSH;
                reply.opened(FileHandle(0), flags);
            }
            Err(errno) => reply.error(errno),
        }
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
        self.table.read(Requester::of(request), number.0, offset, size, move |bytes| match bytes {
            Ok(bytes) => reply.data(&bytes),
            Err(refusal) => reply.error(refusal.errno()),
        });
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
        self.table.release(number.0);
        reply.ok();
    }
}
