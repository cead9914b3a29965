//! A tree file with numbered entries, so that a part and an entry number identify an inode.
//!
//! Entries are numbered breadth first, so a folder's entries are consecutive and sorted by name. A
//! folder with its own tree file is a leaf here. See [`proto::tree`] for the format of tree files.

use std::collections::VecDeque;
use std::ops::Range;

use proto::ids::FileId;
use proto::tree::{Folder, ModificationTime, Node};

/// The permission bits of a folder without a stored mode: a tree's root and the mount's own
/// folders.
pub const FOLDER_MODE: u16 = 0o755;

/// The permission bits of a folder with the inputs of a job, which other accounts must not enter.
pub const PRIVATE_FOLDER_MODE: u16 = 0o700;

/// The user and the group that own the files of a tree.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileOwner {
    pub uid: u32,
    pub gid: u32,
}

/// The permission bits of a file without a stored mode.
pub const FILE_MODE: u16 = 0o644;

/// The permission bits of a link. Only those of its target matter.
pub const LINK_MODE: u16 = 0o777;

/// The modification time of entries without one. It is old enough for `make`, but after 1980, the
/// earliest time that some archive formats support.
pub const NO_TIME: ModificationTime = ModificationTime { seconds: 1_000_000_000, nanoseconds: 0 };

/// The type and content of an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EntryKind {
    File {
        file: FileId,
        /// The file's length.
        length: u64,
    },
    /// A symbolic link.
    Link {
        /// The unresolved target.
        target: Box<[u8]>,
    },
    /// A folder whose entries are in the same tree.
    Folder {
        /// The numbers of its entries.
        children: Range<u32>,
    },
    /// A folder with its own tree file.
    Tree {
        tree: FileId,
        /// The length of the tree file.
        length: u64,
    },
    /// A folder with the content of another one. No stored tree has such an entry.
    Alias { original_inode: u64 },
    /// A further name of a file, as by a hard link. No stored tree has such an entry.
    FileAlias { original_inode: u64, length: u64 },
}

/// One entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Item {
    /// The name, which is empty for the root.
    pub name: Box<[u8]>,
    /// Permission bits.
    pub mode: u16,
    /// The modification time, if stored.
    pub modified: Option<ModificationTime>,
    /// The number of the parent folder. The root is its own parent.
    pub parent: u32,
    /// The entry's type and content.
    pub what: EntryKind,
}

/// Numbered entries; 0 is the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Tree {
    items: Vec<Item>,
}

/// An entry produced by expanding a folder in [`Tree::flatten`].
pub(super) struct Entry<F> {
    pub(super) name: Box<[u8]>,
    pub(super) mode: u16,
    pub(super) modified: Option<ModificationTime>,
    pub(super) part: Part<F>,
}

/// The content of an entry that is not numbered yet.
pub(super) enum Part<F> {
    Leaf(EntryKind),
    Folder(F),
}

impl Tree {
    /// Builds a tree from a decoded tree file.
    #[must_use]
    pub fn of_folder(folder: &Folder) -> Tree {
        Tree::flatten(folder, |folder| {
            let entries = folder.entries().iter().map(|entry| Entry {
                name: entry.name.clone().into(),
                mode: entry.mode,
                modified: entry.modified,
                part: match &entry.node {
                    Node::Folder(inner) => Part::Folder(inner),
                    Node::File { file, length } => {
                        Part::Leaf(EntryKind::File { file: *file, length: *length })
                    }
                    Node::Tree { tree, length } => {
                        Part::Leaf(EntryKind::Tree { tree: *tree, length: *length })
                    }
                    Node::Link { target } => {
                        Part::Leaf(EntryKind::Link { target: target.clone().into() })
                    }
                },
            });
            entries.collect()
        })
    }

    /// Builds a tree whose root is a single file.
    #[must_use]
    pub fn of_file(file: FileId, length: u64, mode: u16) -> Tree {
        Tree::of_one(EntryKind::File { file, length }, mode)
    }

    /// Builds a tree whose root is a single link.
    #[must_use]
    pub fn of_link(target: &[u8]) -> Tree {
        Tree::of_one(EntryKind::Link { target: target.into() }, LINK_MODE)
    }

    fn of_one(what: EntryKind, mode: u16) -> Tree {
        let item = Item { name: Box::default(), mode, modified: None, parent: 0, what };
        Tree { items: vec![item] }
    }

    /// Numbers entries breadth first. `expand` must return a folder's entries sorted by name.
    pub(super) fn flatten<F>(root: F, expand: impl Fn(F) -> Vec<Entry<F>>) -> Tree {
        let root_item = Item {
            name: Box::default(),
            mode: FOLDER_MODE,
            modified: None,
            parent: 0,
            what: EntryKind::Folder { children: 0..0 },
        };
        let mut items = vec![root_item];
        let mut open = VecDeque::from([(0, root)]);
        while let Some((parent, folder)) = open.pop_front() {
            let first = number(items.len());
            for entry in expand(folder) {
                let what = match entry.part {
                    Part::Leaf(what) => what,
                    Part::Folder(inner) => {
                        open.push_back((number(items.len()), inner));
                        EntryKind::Folder { children: 0..0 }
                    }
                };
                let Entry { name, mode, modified, .. } = entry;
                items.push(Item { name, mode, modified, parent, what });
            }
            let end = number(items.len());
            if let Some(item) = items.get_mut(parent as usize) {
                item.what = EntryKind::Folder { children: first..end };
            }
        }
        Tree { items }
    }

    /// Returns an entry by its number.
    #[must_use]
    pub fn item(&self, number: u32) -> Option<&Item> {
        self.items.get(number as usize)
    }

    /// Returns the number of entries, including the root.
    #[must_use]
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Always returns false, because the root is an entry.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.items.is_empty()
    }

    /// Returns the numbers of a folder's entries, or `None` if `folder` is not a folder of this
    /// tree.
    #[must_use]
    pub fn children(&self, folder: u32) -> Option<Range<u32>> {
        match &self.item(folder)?.what {
            EntryKind::Folder { children } => Some(children.clone()),
            EntryKind::File { .. }
            | EntryKind::Link { .. }
            | EntryKind::Tree { .. }
            | EntryKind::Alias { .. }
            | EntryKind::FileAlias { .. } => None,
        }
    }

    /// Returns the number of the entry `name` in a folder.
    #[must_use]
    pub fn child(&self, folder: u32, name: &[u8]) -> Option<u32> {
        let children = self.children(folder)?;
        let items = self.items.get(children.start as usize..children.end as usize)?;
        let found = items.binary_search_by(|item| (*item.name).cmp(name)).ok()?;
        Some(children.start + number(found))
    }
}

/// Converts an index to an entry number. It fits because a tree file has at most 2^28 bytes and an
/// entry takes at least ten.
fn number(at: usize) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::tree::Entry as Stored;

    use super::*;

    fn file(name: &str, id: u128) -> Stored {
        let node = Node::File { file: FileId(id), length: 3 };
        Stored { name: name.into(), mode: 0o644, modified: None, node }
    }

    fn folder(name: &str, entries: Vec<Stored>) -> Stored {
        let node = Node::Folder(Folder::new(entries).unwrap());
        Stored { name: name.into(), mode: 0o700, modified: None, node }
    }

    #[test]
    fn entries_are_found_by_name_and_know_their_folder() {
        let inner = folder("b", vec![file("x", 1), folder("empty", vec![])]);
        let link = Node::Link { target: b"../a".to_vec() };
        let link = Stored { name: b"\xff".to_vec(), mode: 0o777, modified: None, node: link };
        let stored = Folder::new(vec![file("a", 2), inner, file("c", 3), link]).unwrap();
        let tree = Tree::of_folder(&stored);
        assert_eq!((tree.len(), tree.children(0)), (7, Some(1..5)));
        let b = tree.child(0, b"b").unwrap();
        assert_eq!(tree.item(b).unwrap().mode, 0o700);
        let x = tree.child(b, b"x").unwrap();
        let item = tree.item(x).unwrap();
        assert_eq!((item.parent, &item.what), (b, &EntryKind::File { file: FileId(1), length: 3 }));
        let empty = tree.child(b, b"empty").unwrap();
        assert_eq!(tree.children(empty).unwrap().len(), 0);
        assert!(tree.child(0, b"\xff").is_some());
        assert_eq!(
            (tree.child(0, b"x"), tree.child(x, b"x"), tree.children(x)),
            (None, None, None)
        );
        assert_eq!((tree.item(7), tree.child(99, b"a")), (None, None));
    }

    #[test]
    fn a_file_is_its_own_root() {
        let tree = Tree::of_file(FileId(4), 9, 0o755);
        let item = tree.item(0).unwrap();
        assert_eq!(
            (item.mode, &item.what),
            (0o755, &EntryKind::File { file: FileId(4), length: 9 })
        );
        assert_eq!((tree.children(0), tree.is_empty()), (None, false));
    }

    fn any_entries() -> impl Strategy<Value = Vec<Stored>> {
        let leaf = ("[a-d]{1,3}", any::<u128>()).prop_map(|(name, id)| file(&name, id));
        let entry = leaf.prop_recursive(4, 60, 8, |inner| {
            ("[a-d]{1,3}", unique(inner)).prop_map(|(name, entries)| folder(&name, entries))
        });
        unique(entry)
    }

    fn unique(entry: impl Strategy<Value = Stored>) -> impl Strategy<Value = Vec<Stored>> {
        proptest::collection::vec(entry, 0..8).prop_map(|mut entries| {
            entries.sort_by(|a, b| a.name.cmp(&b.name));
            entries.dedup_by(|a, b| a.name == b.name);
            entries
        })
    }

    fn agrees(stored: &Folder, tree: &Tree, at: u32) {
        let children = tree.children(at).unwrap();
        assert_eq!(children.len(), stored.entries().len());
        for (entry, number) in stored.entries().iter().zip(children) {
            let item = tree.item(number).unwrap();
            assert_eq!((&*item.name, item.mode, item.parent), (&*entry.name, entry.mode, at));
            assert_eq!(tree.child(at, &entry.name), Some(number));
            if let Node::Folder(inner) = &entry.node {
                agrees(inner, tree, number);
            }
        }
    }

    proptest! {
        #[test]
        fn flattening_preserves_all_entries(entries in any_entries()) {
            let stored = Folder::new(entries).unwrap();
            agrees(&stored, &Tree::of_folder(&stored), 0);
        }
    }
}
