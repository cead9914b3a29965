//! Collects the nodes of an image from a job's inputs, one tree file at a time.
//!
//! This module lists the tree files that it needs, and the caller reads them. Modes and times match
//! those of the FUSE mount, so a task sees no difference.

use std::collections::BTreeMap;

use proto::ids::FileId;
use proto::tree::ModificationTime;

use super::{NODES, Node, NodeKind};
use crate::logic::inputs::{INPUTS, InvalidInput, ResolvedInput, tree_of};
use crate::logic::tree::{EntryKind, FOLDER_MODE, Item, LINK_MODE, NO_TIME, Tree};

/// An error in collecting the nodes of an image.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CollectError {
    /// The names of the inputs are invalid or conflict.
    #[error(transparent)]
    NotShowable(#[from] InvalidInput),
    /// A file referenced as a tree is not a tree.
    #[error("the file {0} is not a tree")]
    NotATree(FileId),
    /// There are more than [`NODES`] nodes.
    #[error("there are more than {NODES} entries")]
    TooManyNodes,
}

/// A tree file that is still needed.
#[derive(Debug)]
struct NeededTree {
    /// The file's length, if known.
    length: Option<u64>,
    /// The indexes of the folders that its entries fill.
    folders: Vec<u32>,
}

/// The nodes collected so far and the tree files still needed.
#[derive(Debug)]
pub struct NodeCollector {
    nodes: Vec<Node>,
    missing: BTreeMap<FileId, NeededTree>,
}

impl NodeCollector {
    /// Starts with a job's inputs, which become the entries of the root.
    ///
    /// # Errors
    /// [`CollectError`] if the names of the inputs are invalid or conflict.
    pub fn of_inputs(inputs: &[(String, ResolvedInput)]) -> Result<NodeCollector, CollectError> {
        let job = tree_of(inputs)?;
        let mut gathering = NodeCollector::empty();
        if let Some(inputs) = job.child(0, INPUTS.as_bytes()) {
            gathering.enter(&job, inputs, &[0])?;
        }
        Ok(gathering)
    }

    /// Starts with one tree as the root, for access by UUID or name.
    #[must_use]
    pub fn of_tree(tree: FileId, length: Option<u64>) -> NodeCollector {
        let mut gathering = NodeCollector::empty();
        gathering.missing.insert(tree, NeededTree { length, folders: vec![0] });
        gathering
    }

    fn empty() -> NodeCollector {
        let mtime = (NO_TIME.seconds, NO_TIME.nanoseconds);
        let kind = NodeKind::Folder;
        let root = Node { parent: 0, name: Vec::new(), mode: FOLDER_MODE, mtime, kind };
        NodeCollector { nodes: vec![root], missing: BTreeMap::new() }
    }

    /// Returns the tree files needed next, each once, with their lengths if known. Giving a tree
    /// file adds those that it references.
    pub fn missing(&self) -> impl Iterator<Item = (FileId, Option<u64>)> {
        self.missing.iter().map(|(tree, missing)| (*tree, missing.length))
    }

    /// Returns the number of nodes that there will be after the missing tree file `file` is given.
    #[must_use]
    pub fn count_with(&self, file: FileId, tree: &Tree) -> usize {
        let places = self.missing.get(&file).map_or(0, |missing| missing.folders.len());
        self.nodes.len().saturating_add(tree.len().saturating_mul(places))
    }

    /// Adds a missing tree file. Other files are ignored.
    ///
    /// # Errors
    /// [`CollectError`] if the file is not a tree or there are too many nodes.
    pub fn give(&mut self, file: FileId, tree: &Tree) -> Result<(), CollectError> {
        let Some(missing) = self.missing.remove(&file) else {
            return Ok(());
        };
        if tree.children(0).is_none() {
            return Err(CollectError::NotATree(file));
        }
        self.enter(tree, 0, &missing.folders)
    }

    /// Returns all nodes, parents first, or `None` if tree files are still missing.
    #[must_use]
    pub fn finish(self) -> Option<Vec<Node>> {
        self.missing.is_empty().then_some(self.nodes)
    }

    /// Copies the contents of folder `from` of `tree` into each of `folders`.
    fn enter(&mut self, tree: &Tree, from: u32, folders: &[u32]) -> Result<(), CollectError> {
        for folder in folders {
            let mut open = vec![(from, *folder)];
            while let Some((from, to)) = open.pop() {
                let children = tree.children(from).unwrap_or_default();
                if self.nodes.len() + children.len() > NODES {
                    return Err(CollectError::TooManyNodes);
                }
                for child in children {
                    let Some(item) = tree.item(child) else {
                        continue;
                    };
                    // The count is at most `NODES`, so it fits.
                    let node = self.nodes.len() as u32;
                    self.nodes.push(shown(item, to));
                    match &item.what {
                        EntryKind::Folder { .. } => open.push((child, node)),
                        EntryKind::Tree { tree, length } => self.need(*tree, *length, node),
                        EntryKind::File { .. }
                        | EntryKind::Link { .. }
                        | EntryKind::Alias { .. }
                        | EntryKind::FileAlias { .. } => {}
                    }
                }
            }
        }
        Ok(())
    }

    fn need(&mut self, tree: FileId, length: u64, folder: u32) {
        let length = Some(length);
        let missing = self.missing.entry(tree);
        missing.or_insert(NeededTree { length, folders: Vec::new() }).folders.push(folder);
    }
}

/// Converts a tree entry to an image node.
fn shown(item: &Item, parent: u32) -> Node {
    let ModificationTime { seconds, nanoseconds } = item.modified.unwrap_or(NO_TIME);
    let (mode, kind) = match &item.what {
        // Only the plain mount shows aliases.
        EntryKind::Folder { .. }
        | EntryKind::Tree { .. }
        | EntryKind::Alias { .. }
        | EntryKind::FileAlias { .. } => (item.mode, NodeKind::Folder),
        EntryKind::File { file, length } => {
            (item.mode, NodeKind::File { file: *file, length: *length })
        }
        EntryKind::Link { target } => (LINK_MODE, NodeKind::Link { target: target.to_vec() }),
    };
    Node { parent, name: item.name.to_vec(), mode, mtime: (seconds, nanoseconds), kind }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proto::tree::{Entry, Folder, Node as Stored};

    use super::*;

    fn entry(name: &str, node: Stored) -> Entry {
        Entry { name: name.into(), mode: 0o750, modified: None, node }
    }

    fn file(name: &str, id: u128) -> Entry {
        entry(name, Stored::File { file: FileId(id), length: 3 })
    }

    fn tree_file(name: &str, id: u128) -> Entry {
        entry(name, Stored::Tree { tree: FileId(id), length: 2 << 20 })
    }

    fn tree(entries: Vec<Entry>) -> Tree {
        Tree::of_folder(&Folder::new(entries).unwrap())
    }

    /// A path with its mode, time and file.
    type Listed = (String, u16, (i64, u32), Option<u128>);

    /// Returns all paths, sorted.
    fn listed(nodes: &[Node]) -> Vec<Listed> {
        let mut paths: Vec<String> = vec![String::new()];
        let mut all = Vec::new();
        for node in nodes.iter().skip(1) {
            let name = String::from_utf8_lossy(&node.name);
            let path = format!("{}/{name}", paths[node.parent as usize]);
            let file = match node.kind {
                NodeKind::File { file, .. } => Some(file.0),
                NodeKind::Folder | NodeKind::Link { .. } => None,
            };
            all.push((path.clone(), node.mode, node.mtime, file));
            paths.push(path);
        }
        all.sort();
        all
    }

    fn paths(nodes: &[Node]) -> Vec<String> {
        listed(nodes).into_iter().map(|(path, ..)| path).collect()
    }

    #[test]
    fn inputs_appear_as_in_the_fuse_mount() {
        let data = ResolvedInput::Tree { tree: FileId(9), length: 70 };
        let program = ResolvedInput::File { file: FileId(1), length: 5, is_executable: true };
        let plain = ResolvedInput::File { file: FileId(2), length: 6, is_executable: false };
        let inputs = [("bin/run".into(), program), ("bin/data".into(), data), ("a".into(), plain)];
        let mut gathering = NodeCollector::of_inputs(&inputs).unwrap();
        assert_eq!(gathering.missing().collect::<Vec<_>>(), [(FileId(9), Some(70))]);
        let modified = ModificationTime { seconds: -3, nanoseconds: 7 };
        let link = Stored::Link { target: b"../a".to_vec() };
        let dated = Entry { mode: 0o700, modified: Some(modified), ..entry("link", link) };
        gathering.give(FileId(9), &tree(vec![file("x", 3), dated])).unwrap();
        let nodes = gathering.finish().unwrap();
        let none = (1_000_000_000, 0);
        let shown = [
            ("/a", 0o644, none, Some(2)),
            ("/bin", 0o755, none, None),
            ("/bin/data", 0o755, none, None),
            ("/bin/data/link", 0o777, (-3, 7), None),
            ("/bin/data/x", 0o750, none, Some(3)),
            ("/bin/run", 0o755, none, Some(1)),
        ];
        let shown = shown.map(|(path, mode, time, file)| (path.to_owned(), mode, time, file));
        assert_eq!(listed(&nodes), shown);
        assert_eq!((nodes[0].mode, nodes[0].mtime), (0o755, none));
        assert!(super::super::build(&nodes, (0, 0), [0; 16]).is_ok());
    }

    #[test]
    fn a_tree_file_is_requested_once_and_fills_every_reference() {
        let mut gathering = NodeCollector::of_tree(FileId(1), None);
        assert_eq!(gathering.missing().collect::<Vec<_>>(), [(FileId(1), None)]);
        let first = vec![tree_file("a", 2), tree_file("b", 2), tree_file("c", 3)];
        gathering.give(FileId(1), &tree(first)).unwrap();
        gathering.give(FileId(7), &tree(vec![file("ignored", 1)])).unwrap();
        let missing: Vec<_> = gathering.missing().map(|(tree, _)| tree.0).collect();
        assert_eq!(missing, [2, 3]);
        let one = tree(vec![file("x", 5)]);
        assert_eq!(gathering.count_with(FileId(2), &one), 4 + 2 * 2);
        assert_eq!(gathering.count_with(FileId(7), &one), 4);
        gathering.give(FileId(3), &tree(vec![tree_file("a", 2)])).unwrap();
        gathering.give(FileId(2), &tree(vec![file("x", 5)])).unwrap();
        let nodes = gathering.finish().unwrap();
        assert_eq!(paths(&nodes), ["/a", "/a/x", "/b", "/b/x", "/c", "/c/a", "/c/a/x"]);
    }

    #[test]
    fn missing_or_invalid_trees_give_no_nodes() {
        assert!(NodeCollector::of_tree(FileId(1), None).finish().is_none());
        let mut gathering = NodeCollector::of_tree(FileId(1), None);
        let refused = gathering.give(FileId(1), &Tree::of_file(FileId(1), 4, 0o644)).unwrap_err();
        assert_eq!(refused, CollectError::NotATree(FileId(1)));
        let plain = ResolvedInput::File { file: FileId(2), length: 6, is_executable: false };
        let twice = [("a".into(), plain), ("a".into(), plain)];
        assert!(matches!(NodeCollector::of_inputs(&twice), Err(CollectError::NotShowable(_))));
    }

    /// Each tree file references the next one twice, so a few files would exhaust memory.
    #[test]
    fn exponentially_growing_trees_are_refused() {
        let mut gathering = NodeCollector::of_tree(FileId(0), None);
        let refused = (0..64).find_map(|id| {
            let next = tree(vec![tree_file("a", id + 1), tree_file("b", id + 1)]);
            gathering.give(FileId(id), &next).err()
        });
        assert_eq!(refused, Some(CollectError::TooManyNodes));
    }

    /// Generates an arbitrary folder.
    fn any_folder() -> impl Strategy<Value = Folder> {
        let leaf = any::<u128>().prop_map(|id| Stored::File { file: FileId(id), length: 3 });
        let node = leaf.prop_recursive(4, 40, 6, |inner| {
            proptest::collection::btree_map("[a-e]{1,2}", inner, 0..6).prop_map(|entries| {
                let entries = entries.into_iter().map(|(name, node)| entry(&name, node));
                Stored::Folder(Folder::new(entries.collect()).unwrap())
            })
        });
        proptest::collection::btree_map("[a-e]{1,2}", node, 0..6).prop_map(|entries| {
            let entries = entries.into_iter().map(|(name, node)| entry(&name, node));
            Folder::new(entries.collect()).unwrap()
        })
    }

    /// Moves the subfolders that the bits of `draw` select into separate tree files.
    fn cut(folder: &Folder, draw: &mut u64, files: &mut BTreeMap<FileId, Folder>) -> Folder {
        let entries = folder.entries().iter().map(|it| {
            let Stored::Folder(inner) = &it.node else {
                return it.clone();
            };
            let inner = cut(inner, draw, files);
            let is_file = *draw & 1 == 1;
            *draw = draw.rotate_right(1);
            if !is_file {
                return Entry { node: Stored::Folder(inner), ..it.clone() };
            }
            let tree = FileId(1_000 + files.len() as u128);
            files.insert(tree, inner);
            Entry { node: Stored::Tree { tree, length: 2 << 20 }, ..it.clone() }
        });
        Folder::new(entries.collect()).unwrap()
    }

    proptest! {
        #[test]
        fn splitting_a_tree_into_files_does_not_change_its_nodes(
            folder in any_folder(),
            draw in any::<u64>(),
        ) {
            let mut whole = NodeCollector::of_tree(FileId(1), None);
            whole.give(FileId(1), &Tree::of_folder(&folder)).unwrap();
            let mut files = BTreeMap::new();
            let root = cut(&folder, &mut { draw }, &mut files);
            files.insert(FileId(1), root);
            let mut pieces = NodeCollector::of_tree(FileId(1), None);
            loop {
                let next = pieces.missing().next();
                let Some((tree, _)) = next else {
                    break;
                };
                pieces.give(tree, &Tree::of_folder(&files[&tree])).unwrap();
            }
            prop_assert_eq!(listed(&whole.finish().unwrap()), listed(&pieces.finish().unwrap()));
        }
    }
}
