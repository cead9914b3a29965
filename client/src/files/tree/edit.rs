//! Creates a new version of a tree with some entries replaced or removed. The old tree is
//! unchanged.

use std::collections::BTreeMap;

use proto::name::Pointer;
use proto::tree::{Entry, Folder, Node};

use super::{deeper, lossy, parts};
use crate::connection::blocking::Client;
use crate::error::ClientError;

/// A change at one path of a tree.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum TreeEdit {
    /// Puts a stored file or tree at the path. Creates missing parent folders.
    Put {
        /// The content.
        pointer: Pointer,
        /// Permission bits.
        mode: u16,
    },
    /// Creates a folder at the path unless one exists.
    MakeFolder,
    /// Removes the entry and its content.
    Remove,
}

impl Client {
    /// Applies changes in order to a tree, or to an empty tree, and stores the result.
    ///
    /// # Errors
    /// [`ClientError::NoEntry`] if a path leads through a file, and [`ClientError`].
    pub fn edit_tree(
        &self,
        tree: Option<Pointer>,
        edits: &[(Vec<u8>, TreeEdit)],
    ) -> Result<Pointer, ClientError> {
        let mut root = Open::default();
        if let Some(tree) = tree {
            root = Open::of(&self.read_tree(tree.file)?);
        }
        for (path, edit) in edits {
            let names: Vec<&[u8]> = parts(path)?.collect();
            names.iter().try_fold(0, |depth, _| deeper(depth))?;
            if !root.apply(self, &names, edit)? {
                return Err(ClientError::NoEntry { path: lossy(path) });
            }
        }
        self.put_folder(&root.close()?)
    }
}

/// A folder that is being changed. Each name is in one of the maps.
#[derive(Default)]
struct Open {
    entries: BTreeMap<Vec<u8>, Entry>,
    /// The subfolders that a change has opened, with their modes.
    folders: BTreeMap<Vec<u8>, (u16, Open)>,
}

impl Open {
    fn of(folder: &Folder) -> Open {
        let entries = folder.entries().iter().map(|entry| (entry.name.clone(), entry.clone()));
        Open { entries: entries.collect(), folders: BTreeMap::new() }
    }

    /// Returns false if the path leads through something other than a folder.
    fn apply(
        &mut self,
        client: &Client,
        path: &[&[u8]],
        edit: &TreeEdit,
    ) -> Result<bool, ClientError> {
        let Some((&name, rest)) = path.split_first() else {
            return Ok(*edit == TreeEdit::MakeFolder);
        };
        if rest.is_empty() && *edit != TreeEdit::MakeFolder {
            self.folders.remove(name);
            self.entries.remove(name);
            if let TreeEdit::Put { pointer: Pointer { is_tree, file, length }, mode } = *edit {
                // The encoding decides which folders become separate tree files.
                let node = if is_tree {
                    Node::Folder(client.read_tree(file)?)
                } else {
                    Node::File { file, length }
                };
                self.entries.insert(
                    name.to_vec(),
                    Entry { name: name.to_vec(), mode, modified: None, node },
                );
            }
            return Ok(true);
        }
        if !self.folders.contains_key(name) {
            let inner = match self.entries.remove(name).map(|entry| (entry.mode, entry.node)) {
                None if *edit == TreeEdit::Remove => return Ok(true),
                None => (0o755, Open::default()),
                Some((mode, Node::Folder(folder))) => (mode, Open::of(&folder)),
                Some((mode, Node::Tree { tree, .. })) => (mode, Open::of(&client.read_tree(tree)?)),
                Some((_, Node::File { .. } | Node::Link { .. })) => return Ok(false),
            };
            self.folders.insert(name.to_vec(), inner);
        }
        self.folders.get_mut(name).map_or(Ok(false), |(_, inner)| inner.apply(client, rest, edit))
    }

    fn close(self) -> Result<Folder, ClientError> {
        let mut entries: Vec<Entry> = self.entries.into_values().collect();
        for (name, (mode, inner)) in self.folders {
            entries.push(Entry { name, mode, modified: None, node: Node::Folder(inner.close()?) });
        }
        Ok(Folder::new(entries)?)
    }
}
