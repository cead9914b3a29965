//! Resolves paths in the mount: its fixed folders, the parts below them, and their attributes.
//!
//! Every operation passes its result to a closure. The closure runs on the caller's thread if the
//! data is cached, and otherwise on a thread that may block. Links are returned unresolved; the
//! kernel follows them, even out of the mount.
//!
//! See `logic/inodes.rs` for inodes and parts, `logic/tree.rs` for entries and `files.rs` for
//! content.

mod labels;
mod listing;
mod reading;
mod trees;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use client::Named;
use fuser::{FileAttr, FileType, INodeNo};
use parking_lot::{Mutex, MutexGuard};
use proto::ids::{FileId, JobId};
use proto::limits::NAME_BYTES;
use proto::tree::ModificationTime;

use crate::cache_times::{CHANGING, UNCHANGING};
use crate::files::{FileKind, Files};
use crate::images::Images;
use crate::logic::failed_reads::FailedReads;
use crate::logic::inodes::{Inode, Inodes, Part, PartId, PartKey, Source};
use crate::logic::inputs::{InvalidInput, ResolvedInput, tree_of};
use crate::logic::listing::Listing;
use crate::logic::read_ahead::ReadAhead;
use crate::logic::tree::{
    EntryKind, FILE_MODE, FOLDER_MODE, FileOwner, Item, LINK_MODE, NO_TIME, PRIVATE_FOLDER_MODE,
    Tree,
};
use crate::refusal::Refusal;
use crate::remote_store::RemoteError;
use crate::requester::Requester;
use crate::thread_pool::ThreadPool;

/// The reported size of a folder, as on most file systems.
const FOLDER_BYTES: u64 = 4_096;

/// The permission bits of a file accessed by UUID, which has no stored mode.
const BY_UUID_MODE: u16 = 0o444;

/// The number of small files read ahead for a new reader in a folder. A reader of one file usually
/// reads others, and together they are less than one block.
const AHEAD_FIRST: u32 = 16;

/// The number of small files read ahead for a sequential reader.
const AHEAD_FILES: u32 = 64;

/// The number of folders whose read positions are tracked.
const AHEAD_FOLDERS: usize = 1_024;

/// A folder entry with its attributes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry {
    pub(crate) attributes: FileAttr,
    /// The time for which the kernel may cache the name.
    pub(crate) lives: Duration,
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum LookupResult {
    /// The name exists.
    Entry(Entry),
    /// The name does not exist and never will.
    Nothing,
}

/// A receiver of folder entries.
pub(crate) trait Sink: Send + 'static {
    /// True if listing an entry counts as a lookup.
    const LOOKS_UP: bool;

    /// Adds an entry, or returns true if there is no room for it. `next` is the offset at which the
    /// listing resumes.
    fn add(&mut self, next: u64, name: &[u8], entry: &Entry) -> bool;

    /// Finishes the listing when it is complete, full or failed.
    fn end(self, refused: Result<(), Refusal>);
}

/// What a mount shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scope {
    /// All that the client's key may read.
    Cluster,
    /// Only the inputs of the added jobs. Tasks have no key, and must not read with their worker's.
    AddedJobs,
}

/// The state of the mounted file system.
pub(crate) struct View {
    scope: Scope,
    files: Arc<Files>,
    inodes: Mutex<Inodes>,
    names: Mutex<Listing<Named>>,
    jobs: Mutex<Listing<JobId>>,
    siblings: Mutex<ReadAhead<Inode>>,
    /// The failed reads in the inputs of each added job.
    failures: Mutex<BTreeMap<JobId, FailedReads>>,
    /// The mounter of trees, if the system supports it.
    lending: OnceLock<TreeMounter>,
    /// The owner of all files but those of added jobs.
    owner: FileOwner,
}

// No update under these locks can panic halfway, so ignore poisoning.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl View {
    pub(crate) fn new(files: Arc<Files>, owner: FileOwner, scope: Scope) -> View {
        View {
            scope,
            files,
            inodes: Mutex::default(),
            names: Mutex::default(),
            jobs: Mutex::default(),
            siblings: Mutex::new(ReadAhead::new(AHEAD_FIRST, AHEAD_FILES, AHEAD_FOLDERS)),
            failures: Mutex::default(),
            lending: OnceLock::new(),
            owner,
        }
    }

    pub(crate) fn files(&self) -> &Arc<Files> {
        &self.files
    }

    /// Serves a job's inputs until [`View::remove_job`]. Returns true if they replace different
    /// inputs, which the kernel may have cached.
    pub(crate) fn add_job(
        &self,
        job: JobId,
        inputs: &[(String, ResolvedInput)],
        owner: FileOwner,
    ) -> Result<bool, InvalidInput> {
        Ok(self.add_tree(job, tree_of(inputs)?, owner))
    }

    /// Like [`View::add_job`], with the tree of the job's folder.
    pub(crate) fn add_tree(&self, job: JobId, tree: Tree, owner: FileOwner) -> bool {
        let source = Source::Given(Arc::new(tree));
        let origin = PartKey::Job(job);
        let mut inodes = lock(&self.inodes);
        let known = inodes.find(&origin).and_then(|part| inodes.part(part));
        let is_another =
            known.is_some_and(|part| part.source != source || part.owner != Some(owner));
        if is_another {
            inodes.release(&origin);
        }
        let make = || Part { mode: PRIVATE_FOLDER_MODE, owner: Some(owner), ..job_part(source) };
        let part = inodes.enter(origin, make);
        inodes.keep(part);
        lock(&self.failures).entry(job).or_default();
        is_another
    }

    /// Undoes [`View::add_job`]. Returns false if the job was not present.
    pub(crate) fn remove_job(&self, job: JobId) -> bool {
        lock(&self.failures).remove(&job);
        lock(&self.inodes).release(&PartKey::Job(job)).is_some()
    }

    /// Returns the failed reads in a job's inputs since the job was added.
    pub(crate) fn failed_reads(&self, job: JobId) -> FailedReads {
        lock(&self.failures).get(&job).copied().unwrap_or_default()
    }

    /// Counts a failure against the requester's task, or else the job that `part` belongs to.
    fn count<T>(&self, requester: Requester, part: PartId, answer: &Result<T, Refusal>) {
        let failed = match answer {
            Err(Refusal::Unavailable) => FailedReads::RETRYABLE,
            Err(Refusal::Failed) => FailedReads::LASTING,
            _ => return,
        };
        let job = lock(&self.inodes).job_of(part);
        if !requester.take_blame(failed)
            && let Some(job) = job
            && let Some(failures) = lock(&self.failures).get_mut(&job)
        {
            *failures = *failures + failed;
        }
    }

    /// Looks up a name in a folder. A found inode counts as held by the kernel.
    pub(crate) fn lookup(
        self: &Arc<View>,
        requester: Requester,
        folder: Inode,
        name: &[u8],
        then: impl FnOnce(Result<LookupResult, Refusal>) + Send + 'static,
    ) {
        if name.len() > NAME_BYTES {
            return then(Err(Refusal::NameTooLong));
        }
        if let Some((part, number)) = folder.place() {
            let view = Arc::clone(self);
            let name = name.to_owned();
            return self.with_tree(requester, part, move |tree| {
                then(tree.and_then(|tree| view.child(part, &tree, number, &name)));
            });
        }
        match folder {
            Inode::ROOT | Inode::TREES => then(Ok(self.own_folder(folder, name))),
            Inode::FILES => match canonical::<FileId>(name) {
                Some(file) => self.lookup_file(file, then),
                None => then(Ok(LookupResult::Nothing)),
            },
            Inode::NAMES => match std::str::from_utf8(name) {
                Ok(name) => self.lookup_name(name.to_owned(), then),
                Err(_) => then(Ok(LookupResult::Nothing)),
            },
            Inode::JOBS => match canonical::<JobId>(name) {
                Some(job) => self.lookup_job(job, then),
                None => then(Ok(LookupResult::Nothing)),
            },
            Inode::TREE_FILES | Inode::TREE_JOBS | Inode::TREE_NAMES => {
                self.lookup_tree(folder, name, then);
            }
            _ => then(Err(Refusal::Unknown)),
        }
    }

    /// Returns the fixed subfolders of one of the mount's own folders.
    fn folders_in(&self, folder: Inode) -> &'static [(&'static str, Inode)] {
        match self.scope {
            Scope::Cluster => folder.folders(),
            Scope::AddedJobs => &[("jobs", Inode::JOBS)],
        }
    }

    fn own_folder(&self, folder: Inode, name: &[u8]) -> LookupResult {
        let folder = self.folders_in(folder).iter().find(|(own, _)| own.as_bytes() == name);
        folder
            .map_or(LookupResult::Nothing, |(_, inode)| LookupResult::Entry(self.own_entry(*inode)))
    }

    /// Returns the entry of one of the mount's own folders.
    fn own_entry(&self, inode: Inode) -> Entry {
        let lives = match inode {
            Inode::NAMES | Inode::JOBS => CHANGING,
            _ => UNCHANGING,
        };
        Entry { attributes: self.own_attributes(inode), lives }
    }

    fn own_attributes(&self, inode: Inode) -> FileAttr {
        let attributes = self.folder(inode, FOLDER_MODE, None);
        match inode {
            // The kernel caches a listing until the folder's modification time changes.
            Inode::NAMES | Inode::JOBS => {
                let now = UNIX_EPOCH + node::clock::time_of_day().to_std();
                FileAttr { atime: now, mtime: now, ctime: now, ..attributes }
            }
            _ => attributes,
        }
    }

    fn child(
        &self,
        part: PartId,
        tree: &Tree,
        folder: u32,
        name: &[u8],
    ) -> Result<LookupResult, Refusal> {
        if tree.children(folder).is_none() {
            return Err(Refusal::NotAFolder);
        }
        let Some(number) = tree.child(folder, name) else {
            return Ok(LookupResult::Nothing);
        };
        let entry = self.entry(part, tree, number).ok_or(Refusal::Unknown)?;
        self.looked_up(&entry);
        Ok(LookupResult::Entry(entry))
    }

    fn looked_up(&self, entry: &Entry) {
        lock(&self.inodes).looked_up(Inode(entry.attributes.ino.0));
    }

    /// Returns an entry of a tree. A nested tree file becomes a part.
    fn entry(&self, part: PartId, tree: &Tree, number: u32) -> Option<Entry> {
        let item = tree.item(number)?;
        let inode = Inode::of(part, number);
        let parent = Inode::of(part, item.parent);
        let mut inodes = lock(&self.inodes);
        let original = inodes.original_of(part);
        let owner = inodes.part(part)?.owner;
        let shown = match &item.what {
            EntryKind::Tree { tree, length } => {
                let source = Source::Stored { tree: *tree, length: Some(*length) };
                let Item { mode, modified, .. } = *item;
                let parent_of_original = Inode::of(original, item.parent);
                let make = || Part { source, parent: parent_of_original, mode, modified, owner };
                let mut inner = inodes.enter(PartKey::Inside(Inode::of(original, number)), make);
                if original != part {
                    inner = inodes.enter_alias(inode, parent, inner)?;
                }
                Inode::of(inner, 0)
            }
            EntryKind::Alias { original_inode } => {
                let (original, number) = Inode(*original_inode).place()?;
                Inode::of(inodes.enter_alias(inode, parent, original)?, number)
            }
            EntryKind::FileAlias { original_inode, .. } => Inode(*original_inode),
            EntryKind::File { .. } => Inode::of(original, number),
            EntryKind::Link { .. } | EntryKind::Folder { .. } => inode,
        };
        let attributes = owned(self.item(shown, item), owner);
        Some(Entry { attributes, lives: UNCHANGING })
    }

    fn item(&self, inode: Inode, item: &Item) -> FileAttr {
        match &item.what {
            EntryKind::File { length, .. } | EntryKind::FileAlias { length, .. } => {
                self.attributes(inode, FileType::RegularFile, item.mode, *length, item.modified)
            }
            EntryKind::Link { target } => {
                let length = target.len() as u64;
                self.attributes(inode, FileType::Symlink, LINK_MODE, length, item.modified)
            }
            EntryKind::Folder { .. } | EntryKind::Tree { .. } | EntryKind::Alias { .. } => {
                self.folder(inode, item.mode, item.modified)
            }
        }
    }

    fn folder(&self, inode: Inode, mode: u16, modified: Option<ModificationTime>) -> FileAttr {
        self.attributes(inode, FileType::Directory, mode, FOLDER_BYTES, modified)
    }

    fn attributes(
        &self,
        inode: Inode,
        kind: FileType,
        mode: u16,
        length: u64,
        modified: Option<ModificationTime>,
    ) -> FileAttr {
        let time = system_time(modified.unwrap_or(NO_TIME));
        FileAttr {
            ino: INodeNo(inode.0),
            size: length,
            blocks: length.div_ceil(512),
            atime: time,
            mtime: time,
            ctime: time,
            crtime: time,
            kind,
            perm: mode,
            // For a folder, 1 means that the number of subfolders is unknown.
            nlink: 1,
            uid: self.owner.uid,
            gid: self.owner.gid,
            rdev: 0,
            // Programs use this as their read size.
            blksize: 1 << 17,
            flags: 0,
        }
    }

    fn root_attributes(&self, id: PartId, part: &Part) -> FileAttr {
        let inode = Inode::of(id, 0);
        let root = match &part.source {
            Source::Given(tree) => tree.item(0),
            Source::Stored { .. } => None,
        };
        let attributes = match root {
            Some(item @ Item { what: EntryKind::File { .. } | EntryKind::Link { .. }, .. }) => {
                self.item(inode, item)
            }
            _ => self.folder(inode, part.mode, part.modified),
        };
        owned(attributes, part.owner)
    }

    /// Returns the entry for the root of an origin's part, creating the part if needed.
    fn enter(
        &self,
        origin: PartKey,
        lives: Duration,
        make: impl FnOnce() -> Part,
    ) -> Option<Entry> {
        let mut inodes = lock(&self.inodes);
        let id = inodes.enter(origin, make);
        let attributes = self.root_attributes(id, inodes.part(id)?);
        Some(Entry { attributes, lives })
    }

    /// Works like [`View::enter`], but also counts a lookup.
    fn found(
        &self,
        origin: PartKey,
        lives: Duration,
        make: impl FnOnce() -> Part,
    ) -> Result<LookupResult, Refusal> {
        let mut inodes = lock(&self.inodes);
        let id = inodes.enter(origin, make);
        let part = inodes.part(id).ok_or(Refusal::Unknown)?;
        let attributes = self.root_attributes(id, part);
        inodes.looked_up(Inode::of(id, 0));
        Ok(LookupResult::Entry(Entry { attributes, lives }))
    }

    /// Answers a lookup if the origin's part already exists.
    fn known(&self, origin: &PartKey, lives: Duration) -> Option<LookupResult> {
        let mut inodes = lock(&self.inodes);
        let id = inodes.find(origin)?;
        let attributes = self.root_attributes(id, inodes.part(id)?);
        inodes.looked_up(Inode::of(id, 0));
        Some(LookupResult::Entry(Entry { attributes, lives }))
    }

    fn lookup_file(
        self: &Arc<View>,
        file: FileId,
        then: impl FnOnce(Result<LookupResult, Refusal>) + Send + 'static,
    ) {
        if let Some(found) = self.known(&PartKey::File(file), UNCHANGING) {
            return then(Ok(found));
        }
        let view = Arc::clone(self);
        self.files.resolve(move || {
            let found = view.files.recognise(file).and_then(|recognised| {
                view.found(PartKey::File(file), UNCHANGING, || match recognised {
                    FileKind::File(length) => {
                        let source =
                            Source::Given(Arc::new(Tree::of_file(file, length, BY_UUID_MODE)));
                        Part {
                            source,
                            parent: Inode::FILES,
                            mode: BY_UUID_MODE,
                            modified: None,
                            owner: None,
                        }
                    }
                    FileKind::Tree(length) => Part {
                        source: Source::Stored { tree: file, length: Some(length) },
                        parent: Inode::FILES,
                        mode: FOLDER_MODE,
                        modified: None,
                        owner: None,
                    },
                })
            });
            then(found);
        });
    }

    fn lookup_name(
        self: &Arc<View>,
        name: String,
        then: impl FnOnce(Result<LookupResult, Refusal>) + Send + 'static,
    ) {
        let view = Arc::clone(self);
        self.files.resolve(move || match view.files.origin().name(&name) {
            Ok(named) => {
                let origin = PartKey::Name(named.name.clone(), named.version);
                then(view.found(origin, CHANGING, || named_part(&named)));
            }
            Err(error) => then(Err(refused(&error, "a name", &name))),
        });
    }

    fn lookup_job(
        self: &Arc<View>,
        job: JobId,
        then: impl FnOnce(Result<LookupResult, Refusal>) + Send + 'static,
    ) {
        if let Some(found) = self.known(&PartKey::Job(job), CHANGING) {
            return then(Ok(found));
        }
        if self.scope == Scope::AddedJobs {
            // Unlike `Nothing`, this is not cached, and the job may yet be added.
            return then(Err(Refusal::NoEntry));
        }
        let view = Arc::clone(self);
        self.files.resolve(move || {
            let about = job.to_string();
            let inputs = view.files.origin().inputs(job);
            let tree = inputs.and_then(|inputs| {
                tree_of(&inputs).map_err(|error| RemoteError::Failed(error.to_string()))
            });
            then(match tree {
                Ok(tree) => {
                    let source = Source::Given(Arc::new(tree));
                    view.found(PartKey::Job(job), CHANGING, || job_part(source))
                }
                Err(error) => Err(refused(&error, "the inputs of a job", &about)),
            });
        });
    }

    /// Passes a part's tree to `then`, at once if it is cached.
    fn with_tree(
        self: &Arc<View>,
        requester: Requester,
        part: PartId,
        then: impl FnOnce(Result<Arc<Tree>, Refusal>) + Send + 'static,
    ) {
        let source = lock(&self.inodes).part(part).map(|part| part.source.clone());
        match source {
            None => then(Err(Refusal::Unknown)),
            Some(Source::Given(tree)) => then(Ok(tree)),
            Some(Source::Stored { tree, length }) => {
                let view = Arc::clone(self);
                let files = Arc::clone(&self.files);
                let load = move |then| files.with_tree(tree, length, then);
                requester.patiently(load, move |tree| {
                    view.count(requester, part, &tree);
                    then(tree);
                });
            }
        }
    }

    /// Subtracts `times` kernel lookups of an inode.
    pub(crate) fn forget(&self, inode: Inode, times: u64) {
        lock(&self.inodes).forget(inode, times);
    }

    /// Gets an inode's attributes and the time for which they may be cached.
    pub(crate) fn getattr(
        self: &Arc<View>,
        requester: Requester,
        inode: Inode,
        then: impl FnOnce(Result<(FileAttr, Duration), Refusal>) + Send + 'static,
    ) {
        let Some((part, number)) = inode.place() else {
            return then(match inode {
                Inode::NAMES | Inode::JOBS => Ok((self.own_attributes(inode), CHANGING)),
                Inode(1..=8) => Ok((self.own_attributes(inode), UNCHANGING)),
                _ => Err(Refusal::Unknown),
            });
        };
        if number == 0 {
            let inodes = lock(&self.inodes);
            let known = inodes.part(part).map(|known| self.root_attributes(part, known));
            drop(inodes);
            return then(known.map(|it| (it, UNCHANGING)).ok_or(Refusal::Unknown));
        }
        let view = Arc::clone(self);
        self.with_tree(requester, part, move |tree| {
            then(tree.and_then(|tree| {
                let item = tree.item(number).ok_or(Refusal::Unknown)?;
                let owner = lock(&view.inodes).part(part).ok_or(Refusal::Unknown)?.owner;
                Ok((owned(view.item(inode, item), owner), UNCHANGING))
            }));
        });
    }

    /// Gets the target of a link.
    pub(crate) fn readlink(
        self: &Arc<View>,
        requester: Requester,
        inode: Inode,
        then: impl FnOnce(Result<&[u8], Refusal>) + Send + 'static,
    ) {
        let Some((part, number)) = inode.place() else {
            return then(Err(Refusal::NotALink));
        };
        self.with_tree(requester, part, move |tree| match tree {
            Ok(tree) => then(match tree.item(number).map(|item| &item.what) {
                Some(EntryKind::Link { target }) => Ok(target),
                Some(_) => Err(Refusal::NotALink),
                None => Err(Refusal::Unknown),
            }),
            Err(refusal) => then(Err(refusal)),
        });
    }
}

fn owned(attributes: FileAttr, owner: Option<FileOwner>) -> FileAttr {
    owner.map_or(attributes, |FileOwner { uid, gid }| FileAttr { uid, gid, ..attributes })
}

fn job_part(source: Source) -> Part {
    Part { source, parent: Inode::JOBS, mode: FOLDER_MODE, modified: None, owner: None }
}

fn named_part(named: &Named) -> Part {
    let pointer = named.pointer;
    let (source, mode) = if pointer.is_tree {
        let tree = pointer.file;
        let length = Some(pointer.length);
        (Source::Stored { tree, length }, FOLDER_MODE)
    } else {
        let tree = Tree::of_file(pointer.file, pointer.length, FILE_MODE);
        (Source::Given(Arc::new(tree)), FILE_MODE)
    };
    Part { source, parent: Inode::NAMES, mode, modified: None, owner: None }
}

/// Parses a UUID in its canonical form only, so that no file has two names.
fn canonical<Id: std::str::FromStr + ToString>(name: &[u8]) -> Option<Id> {
    let name = std::str::from_utf8(name).ok()?;
    let id: Id = name.parse().ok()?;
    (id.to_string() == name).then_some(id)
}

fn refused(error: &RemoteError, what: &str, which: &str) -> Refusal {
    match error {
        RemoteError::Absent => Refusal::NoEntry,
        RemoteError::Failed(_) => {
            tracing::warn!(what, which, %error, "the masters do not tell it");
            Refusal::Unavailable
        }
    }
}

pub(crate) fn system_time(modified: ModificationTime) -> SystemTime {
    let seconds = Duration::from_secs(modified.seconds.unsigned_abs());
    let whole = if modified.seconds < 0 {
        UNIX_EPOCH.checked_sub(seconds)
    } else {
        UNIX_EPOCH.checked_add(seconds)
    };
    let nanoseconds = Duration::from_nanos(u64::from(modified.nanoseconds));
    whole.and_then(|whole| whole.checked_add(nanoseconds)).unwrap_or(UNIX_EPOCH)
}

/// The images and threads that mount trees on lookup.
struct TreeMounter {
    images: Arc<Images>,
    workers: ThreadPool,
}

#[cfg(test)]
mod tests;
