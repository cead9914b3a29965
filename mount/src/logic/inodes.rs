//! Maps inode numbers to entries and tracks their lifetime.
//!
//! Every visible root (a file or tree by UUID, a version of a name, a job) and every nested tree
//! file is a *part*. A part has a number that is never reused and a source of entries. An inode
//! number combines a part number and an entry number, so there is no state per file, only a lookup
//! count per part. A part is dropped once the kernel holds none of its inodes.
//!
//! The same tree at two paths is two parts, because Linux allows a folder only one path. A file may have
//! several, so an *alias* of a part has folders of its own, and the files of its original.

use std::collections::BTreeMap;
use std::sync::Arc;

use proto::ids::{FileId, JobId, LogIndex};
use proto::tree::ModificationTime;

use super::tree::{FileOwner, Tree};

/// The bits of an inode number that hold the entry, enough for the largest tree file.
const ENTRY_BITS: u32 = 28;

const _: () = assert!(proto::limits::TREE_BYTES <= 1 << ENTRY_BITS);

/// An inode number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Inode(pub u64);

/// The number of a part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartId(u64);

impl Inode {
    /// The root of the mount.
    pub const ROOT: Inode = Inode(1);
    /// `files`.
    pub const FILES: Inode = Inode(2);
    /// `names`.
    pub const NAMES: Inode = Inode(3);
    /// `jobs`.
    pub const JOBS: Inode = Inode(4);
    /// `trees`.
    pub const TREES: Inode = Inode(5);
    /// `trees/files`.
    pub const TREE_FILES: Inode = Inode(6);
    /// `trees/jobs`.
    pub const TREE_JOBS: Inode = Inode(7);
    /// `trees/names`.
    pub const TREE_NAMES: Inode = Inode(8);

    /// Returns the fixed subfolders of one of the mount's own folders.
    #[must_use]
    pub fn folders(self) -> &'static [(&'static str, Inode)] {
        const IN_ROOT: &[(&str, Inode)] = &[
            ("files", Inode::FILES),
            ("jobs", Inode::JOBS),
            ("names", Inode::NAMES),
            ("trees", Inode::TREES),
        ];
        const IN_TREES: &[(&str, Inode)] = &[
            ("files", Inode::TREE_FILES),
            ("jobs", Inode::TREE_JOBS),
            ("names", Inode::TREE_NAMES),
        ];
        match self {
            Inode::ROOT => IN_ROOT,
            Inode::TREES => IN_TREES,
            _ => &[],
        }
    }

    #[must_use]
    pub fn of(part: PartId, entry: u32) -> Inode {
        Inode(part.0 << ENTRY_BITS | u64::from(entry))
    }

    /// Returns the inode's part and entry, or `None` for the mount's own folders.
    #[must_use]
    pub fn place(self) -> Option<(PartId, u32)> {
        let entry = self.0 & ((1 << ENTRY_BITS) - 1);
        let part = self.0 >> ENTRY_BITS;
        (part > 0).then_some((PartId(part), u32::try_from(entry).unwrap_or(u32::MAX)))
    }
}

/// The path that a part represents. Each origin maps to at most one part at a time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartKey {
    /// `files/<uuid>`.
    File(FileId),
    /// `names/<name>` as set by this log entry. Each version is a separate folder.
    Name(String, LogIndex),
    /// `jobs/<job>`.
    Job(JobId),
    /// A tree file nested in another part, at this inode.
    Inside(Inode),
    /// A link in `trees`, identified by its target.
    Link(Vec<u8>),
}

/// The source of a part's entries.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// A tree file.
    Stored {
        tree: FileId,
        /// The file's length, if known.
        length: Option<u64>,
    },
    /// Entries built in memory.
    Given(Arc<Tree>),
}

/// A part and the attributes of its root.
#[derive(Clone, Debug)]
pub struct Part {
    /// The source of its entries.
    pub source: Source,
    /// The parent folder.
    pub parent: Inode,
    /// The permission bits of its root.
    pub mode: u16,
    /// The modification time of its root, if stored.
    pub modified: Option<ModificationTime>,
    /// The owner of its entries, unless that is the user of the mount.
    pub owner: Option<FileOwner>,
}

#[derive(Debug)]
struct Known {
    part: Part,
    origin: PartKey,
    /// Lookups that the kernel has not forgotten.
    lookups: u64,
    /// True if the part stays even when the kernel holds none of its inodes.
    is_kept: bool,
    /// Set for an alias, which counts as one lookup of that part.
    original: Option<PartId>,
}

/// The table of all parts.
#[derive(Debug, Default)]
pub struct Inodes {
    parts: BTreeMap<PartId, Known>,
    by_origin: BTreeMap<PartKey, PartId>,
    last: u64,
}

impl Inodes {
    /// Returns the part of an origin, if any.
    #[must_use]
    pub fn find(&self, origin: &PartKey) -> Option<PartId> {
        self.by_origin.get(origin).copied()
    }

    /// Returns the part of an origin, creating it if needed.
    ///
    /// A caller that reports the part to the kernel must call [`Inodes::looked_up`] before any
    /// other change to the table.
    pub fn enter(&mut self, origin: PartKey, make: impl FnOnce() -> Part) -> PartId {
        if let Some(part) = self.find(&origin) {
            return part;
        }
        self.last += 1;
        let id = PartId(self.last);
        self.by_origin.insert(origin.clone(), id);
        self.parts
            .insert(id, Known { part: make(), origin, lookups: 0, is_kept: false, original: None });
        id
    }

    /// Like [`Inodes::enter`], for the alias of a part at the inode `at`. Returns `None` if that part is gone.
    pub fn enter_alias(&mut self, at: Inode, parent: Inode, original: PartId) -> Option<PartId> {
        if let Some(alias) = self.find(&PartKey::Inside(at)) {
            return Some(alias);
        }
        let known = self.parts.get_mut(&original)?;
        known.lookups += 1;
        let part = Part { parent, ..known.part.clone() };
        let alias = self.enter(PartKey::Inside(at), || part);
        self.parts.get_mut(&alias)?.original = Some(original);
        Some(alias)
    }

    /// Returns the part that has the files of this one: its original, or else itself.
    #[must_use]
    pub fn original_of(&self, part: PartId) -> PartId {
        self.parts.get(&part).and_then(|known| known.original).unwrap_or(part)
    }

    /// Returns a part by its number.
    #[must_use]
    pub fn part(&self, part: PartId) -> Option<&Part> {
        self.parts.get(&part).map(|known| &known.part)
    }

    /// Returns the job whose inputs contain the part, if any.
    #[must_use]
    pub fn job_of(&self, part: PartId) -> Option<JobId> {
        let mut at = part;
        loop {
            match self.parts.get(&at)?.origin {
                PartKey::Job(job) => return Some(job),
                // The enclosing part is older, so the loop terminates.
                PartKey::Inside(inode) => at = inode.place()?.0,
                PartKey::File(_) | PartKey::Name(..) | PartKey::Link(_) => return None,
            }
        }
    }

    /// Counts one lookup of an inode by the kernel.
    pub fn looked_up(&mut self, inode: Inode) {
        if let Some(known) = inode.place().and_then(|(part, _)| self.parts.get_mut(&part)) {
            known.lookups += 1;
        }
    }

    /// Subtracts `times` lookups of an inode, and drops its part if it is unused.
    pub fn forget(&mut self, inode: Inode, times: u64) {
        let Some((part, _)) = inode.place() else {
            return;
        };
        if let Some(known) = self.parts.get_mut(&part) {
            known.lookups = known.lookups.saturating_sub(times);
            self.drop_unused(part);
        }
    }

    /// Keeps a part until [`Inodes::release`], even if the kernel forgets it.
    pub fn keep(&mut self, part: PartId) {
        if let Some(known) = self.parts.get_mut(&part) {
            known.is_kept = true;
        }
    }

    /// Undoes [`Inodes::keep`] and detaches the part from its origin. Inodes that the kernel holds
    /// stay valid until it forgets them.
    pub fn release(&mut self, origin: &PartKey) -> Option<PartId> {
        let part = self.by_origin.remove(origin)?;
        if let Some(known) = self.parts.get_mut(&part) {
            known.is_kept = false;
        }
        self.drop_unused(part);
        Some(part)
    }

    fn drop_unused(&mut self, part: PartId) {
        let is_unused = |known: &Known| known.lookups == 0 && !known.is_kept;
        if self.parts.get(&part).is_some_and(is_unused)
            && let Some(known) = self.parts.remove(&part)
        {
            if self.by_origin.get(&known.origin) == Some(&part) {
                self.by_origin.remove(&known.origin);
            }
            if let Some(original) = known.original {
                self.forget(Inode::of(original, 0), 1);
            }
        }
    }

    /// Returns the kept parts and their origins, sorted by origin.
    pub fn kept(&self) -> impl Iterator<Item = (&PartKey, PartId)> {
        let all = self.by_origin.iter().map(|(origin, part)| (origin, *part));
        all.filter(|(_, part)| self.parts.get(part).is_some_and(|known| known.is_kept))
    }

    /// Returns the number of parts.
    #[must_use]
    pub fn len(&self) -> usize {
        self.parts.len()
    }

    /// Returns true if there are no parts.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Panics on a broken invariant.
    pub fn check_invariants(&self) {
        for (origin, part) in &self.by_origin {
            let known = self.parts.get(part).expect("what has an origin is known");
            assert_eq!(&known.origin, origin, "each stands under its own origin");
        }
        for known in self.parts.values() {
            let is_found = self.by_origin.contains_key(&known.origin);
            assert!(is_found || !known.is_kept, "what is kept can be found");
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn part() -> Part {
        let source = Source::Stored { tree: FileId(1), length: None };
        Part { source, parent: Inode::ROOT, mode: 0o755, modified: None, owner: None }
    }

    #[test]
    fn an_inode_number_encodes_part_and_entry() {
        let own = [Inode::ROOT, Inode::TREES].map(Inode::folders).concat();
        assert_eq!(own.len(), 7);
        assert!(own.iter().all(|(_, own)| own.place().is_none()));
        for (part, entry) in [(1, 0), (1, 77), (9, (1 << ENTRY_BITS) - 1), (1 << 35, 3)] {
            let part = PartId(part);
            assert_eq!(Inode::of(part, entry).place(), Some((part, entry)));
        }
    }

    #[test]
    fn a_part_lives_as_long_as_the_kernel_holds_any_of_it() {
        let mut inodes = Inodes::default();
        let origin = PartKey::Name("data".to_owned(), LogIndex(3));
        let first = inodes.enter(origin.clone(), part);
        inodes.looked_up(Inode::of(first, 0));
        inodes.looked_up(Inode::of(first, 7));
        inodes.looked_up(Inode::of(first, 7));
        inodes.forget(Inode::of(first, 7), 2);
        assert_eq!(inodes.enter(origin.clone(), || panic!("it is known")), first);
        inodes.forget(Inode::of(first, 0), 1);
        assert!(inodes.is_empty() && inodes.find(&origin).is_none());
        let second = inodes.enter(origin, part);
        assert_ne!(first, second, "a number is never used again");
        // Forgetting an unknown inode has no effect.
        inodes.forget(Inode::of(first, 7), 1);
        inodes.forget(Inode::ROOT, 1);
        assert_eq!(inodes.len(), 1);
    }

    #[test]
    fn an_alias_keeps_its_original_until_the_kernel_forgets_both() {
        let mut inodes = Inodes::default();
        let original = inodes.enter(PartKey::File(FileId(1)), part);
        inodes.looked_up(Inode::of(original, 0));
        let alias = inodes.enter_alias(Inode(1 << 40), Inode::ROOT, original).unwrap();
        assert_eq!(inodes.enter_alias(Inode(1 << 40), Inode::ROOT, original), Some(alias));
        inodes.looked_up(Inode::of(alias, 0));
        inodes.forget(Inode::of(original, 0), 1);
        assert_eq!((inodes.len(), inodes.original_of(alias)), (2, original));
        inodes.forget(Inode::of(alias, 0), 1);
        assert!(inodes.is_empty());
    }

    #[test]
    fn a_part_belongs_to_the_job_whose_inputs_contain_it() {
        let mut inodes = Inodes::default();
        let job = inodes.enter(PartKey::Job(JobId(5)), part);
        let name = inodes.enter(PartKey::Name("data".to_owned(), LogIndex(3)), part);
        let mut inside = |part_of| inodes.enter(PartKey::Inside(Inode::of(part_of, 7)), part);
        let first = inside(job);
        let other = inside(name);
        let second = inside(first);
        assert_eq!([job, first, second].map(|it| inodes.job_of(it)), [Some(JobId(5)); 3]);
        assert_eq!([name, other].map(|it| inodes.job_of(it)), [None; 2]);
    }

    #[test]
    fn a_released_part_is_hidden_but_its_inodes_stay_valid() {
        let mut inodes = Inodes::default();
        let origin = PartKey::Job(JobId(5));
        let first = inodes.enter(origin.clone(), part);
        inodes.keep(first);
        assert_eq!(inodes.kept().count(), 1);
        inodes.looked_up(Inode::of(first, 0));
        inodes.forget(Inode::of(first, 0), 1);
        assert_eq!(inodes.find(&origin), Some(first));
        inodes.looked_up(Inode::of(first, 0));
        assert_eq!(inodes.release(&origin), Some(first));
        assert!(inodes.find(&origin).is_none() && inodes.part(first).is_some());
        let second = inodes.enter(origin.clone(), part);
        inodes.looked_up(Inode::of(second, 0));
        inodes.forget(Inode::of(first, 0), 1);
        assert!(inodes.part(first).is_none());
        assert_eq!(inodes.find(&origin), Some(second), "the newer one is another");
    }

    proptest! {
        #[test]
        fn random_operations_keep_the_table_consistent(
            steps in proptest::collection::vec((0u8..5, 0u128..4, 0u64..3), 0..200),
        ) {
            let mut inodes = Inodes::default();
            let mut last = PartId(1);
            for (step, id, times) in steps {
                let origin = PartKey::File(FileId(id));
                match step {
                    0 | 1 => {
                        last = inodes.enter(origin, part);
                        inodes.looked_up(Inode::of(last, 0));
                    }
                    2 => inodes.forget(Inode::of(last, 0), times),
                    3 => {
                        if let Some(part) = inodes.find(&origin) {
                            inodes.keep(part);
                        }
                    }
                    _ => {
                        inodes.release(&origin);
                    }
                }
                inodes.check_invariants();
            }
        }
    }
}
