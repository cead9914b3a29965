//! Looks up what a task has seen of this machine, in the tree that was sent for its job.

use std::collections::hash_map::{Entry, HashMap};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use client::{Client, ClientError};
use proto::ids::FileId;
use proto::tree::{Folder, ModificationTime, Node};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Content {
    File(FileId),
    Link(PathBuf),
    Other,
}

pub(crate) struct Sent {
    pub(crate) content: Content,
    pub(crate) mode: u16,
    pub(crate) modified: Option<ModificationTime>,
}

/// The trees that were read lately.
#[derive(Default)]
pub(crate) struct SentTrees(HashMap<FileId, Folder>);

impl SentTrees {
    pub(crate) fn find(
        &mut self,
        client: &Client,
        tree: FileId,
        path: &Path,
    ) -> Result<Option<Sent>, ClientError> {
        let mut folder = &*match self.0.entry(tree) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => place.insert(client.read_tree(tree)?),
        };
        let mut parts = path.iter();
        while let Some(entry) = parts.next().and_then(|name| folder.entry(name.as_bytes())) {
            let rest = parts.as_path();
            if rest == Path::new("") {
                let content = match &entry.node {
                    Node::File { file, .. } => Content::File(*file),
                    Node::Link { target } => Content::Link(OsStr::from_bytes(target).into()),
                    Node::Folder(_) | Node::Tree { .. } => Content::Other,
                };
                return Ok(Some(Sent { content, mode: entry.mode, modified: entry.modified }));
            }
            match &entry.node {
                Node::Folder(inner) => folder = inner,
                &Node::Tree { tree, .. } => return self.find(client, tree, rest),
                Node::File { .. } | Node::Link { .. } => break,
            }
        }
        Ok(None)
    }
}
