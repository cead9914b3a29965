//! A folder that is put together in memory, from files that are stored already.

use std::collections::BTreeMap;

use proto::limits::{NAME_BYTES, TREE_DEPTH};
use proto::tree::{Entry, Folder, ModificationTime, Node};

use crate::remote::error::{Result, fail};

/// An entry, with all that lies below it.
#[derive(Clone, Debug)]
pub(crate) struct Outline {
    pub(crate) mode: u16,
    pub(crate) modified: Option<ModificationTime>,
    /// The file or link. `None` for a folder.
    pub(crate) node: Option<Node>,
    pub(crate) entries: BTreeMap<Vec<u8>, Outline>,
    /// In an image: the last layer that has written to or below this entry.
    pub(crate) layer: usize,
}

impl Default for Outline {
    fn default() -> Outline {
        Outline { mode: 0o755, modified: None, node: None, entries: BTreeMap::new(), layer: 0 }
    }
}

/// Splits a path into names. Refuses one that no tree can hold.
pub fn parts(path: &[u8]) -> Result<Vec<&[u8]>> {
    let all: Vec<_> =
        path.split(|it| *it == b'/').filter(|it| !matches!(*it, b"" | b".")).collect();
    if all.len() >= TREE_DEPTH || all.iter().any(|it| it == b".." || it.len() > NAME_BYTES) {
        fail!(
            "{} is not a valid path: it has .., a name of more than {NAME_BYTES} bytes, or \
             {TREE_DEPTH} levels",
            shown(path)
        );
    }
    Ok(all)
}

pub(crate) fn shown(path: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&path[..path.len().min(400)]))
}

impl Outline {
    pub(crate) fn file((file, length): client::StoredFile) -> Outline {
        Outline { mode: 0o644, node: Some(Node::File { file, length }), ..Outline::default() }
    }

    pub(crate) fn find(&self, path: &[impl AsRef<[u8]>]) -> Option<&Outline> {
        path.iter().try_fold(self, |folder, name| folder.entries.get(name.as_ref()))
    }

    /// Returns the folder at a path, and creates the missing ones.
    pub(crate) fn folder(&mut self, path: &[impl AsRef<[u8]>]) -> Result<&mut Outline> {
        path.iter().map(AsRef::as_ref).try_fold(self, |outer, name| {
            let inner = outer.entries.entry(name.to_vec()).or_default();
            if inner.node.is_some() {
                fail!("{} is both a file and a folder", shown(name));
            }
            inner.layer = outer.layer;
            Ok(inner)
        })
    }

    pub(crate) fn into_folder(self) -> Result<Folder> {
        let entry = |(name, it): (Vec<u8>, Outline)| {
            let mode = it.mode;
            let modified = it.modified;
            let node = match it.node {
                Some(node) => node,
                None => Node::Folder(it.into_folder()?),
            };
            Ok(Entry { name, mode, modified, node })
        };
        Ok(Folder::new(self.entries.into_iter().map(entry).collect::<Result<_>>()?)?)
    }
}
