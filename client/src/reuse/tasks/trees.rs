//! Reads the stored folders of a comparison, each once.

use std::collections::BTreeMap;
use std::rc::Rc;

use proto::description::{InputSource, JobDescription};
use proto::ids::FileId;
use proto::tree::{Entry, Folder, Node};

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::reuse::fingerprint::{Fingerprint, fingerprint_of};

pub(super) struct Trees<'a> {
    pub(super) client: &'a Client,
    cache: BTreeMap<FileId, Rc<Folder>>,
}

/// Of a mode, only this counts. The other bits differ with each user's umask.
pub(super) fn is_executable(mode: u16) -> bool {
    mode & 0o100 != 0
}

impl<'a> Trees<'a> {
    pub(super) fn new(client: &'a Client) -> Trees<'a> {
        Trees { client, cache: BTreeMap::new() }
    }

    /// Frees the trees of the old jobs.
    pub(super) fn keep_only_inputs_of(&mut self, job: &JobDescription) {
        let inputs = job.files();
        self.cache.retain(|tree, _| inputs.iter().any(|input| input.file == *tree));
    }

    pub(super) fn tree(&mut self, tree: FileId) -> Result<Rc<Folder>, ClientError> {
        if !self.cache.contains_key(&tree) {
            self.cache.insert(tree, Rc::new(self.client.read_tree(tree)?));
        }
        Ok(Rc::clone(&self.cache[&tree]))
    }

    pub(super) fn folder(&mut self, node: &Node) -> Result<Option<Rc<Folder>>, ClientError> {
        match node {
            Node::Folder(folder) => Ok(Some(Rc::new(folder.clone()))),
            Node::Tree { tree, .. } => self.tree(*tree).map(Some),
            Node::File { .. } | Node::Link { .. } => Ok(None),
        }
    }

    /// Returns the file or folder at a path. A link is not followed, so its task runs again.
    pub(super) fn find(
        &mut self,
        tree: FileId,
        mut path: &[u8],
    ) -> Result<Option<Entry>, ClientError> {
        let root = self.tree(tree)?;
        let mut folder = &*root;
        loop {
            let mut parts = path.splitn(2, |byte| *byte == b'/');
            let Some(entry) = parts.next().and_then(|name| folder.entry(name)) else {
                return Ok(None);
            };
            match (&entry.node, parts.next()) {
                (Node::Link { .. }, _) | (Node::File { .. }, Some(_)) => return Ok(None),
                (_, None) => return Ok(Some(entry.clone())),
                (Node::Tree { tree, .. }, Some(rest)) => return self.find(*tree, rest),
                (Node::Folder(inner), Some(rest)) => {
                    folder = inner;
                    path = rest;
                }
            }
        }
    }

    /// Returns the fingerprint of an entry that is `depth` folders below a task's own. Sets `has_link_out` if a
    /// link leads out of that.
    pub(super) fn fingerprint(
        &mut self,
        entry: &Entry,
        depth: usize,
        has_link_out: &mut bool,
    ) -> Result<Fingerprint, ClientError> {
        let mut content = Vec::new();
        let kind = match &entry.node {
            Node::File { file, .. } => {
                content.extend(file.0.to_le_bytes());
                b'f'
            }
            Node::Link { target } => {
                let steps_up =
                    target.split(|byte| *byte == b'/').filter(|part| *part == b"..").count();
                *has_link_out |= steps_up >= depth;
                content.extend(target);
                b'l'
            }
            Node::Folder(_) | Node::Tree { .. } => {
                let depth = crate::files::tree::deeper(depth)?;
                for inner in self.folder(&entry.node)?.iter().flat_map(|folder| folder.entries()) {
                    content.extend(self.fingerprint(inner, depth, has_link_out)?.to_le_bytes());
                }
                b'd'
            }
        };
        let modified = entry.modified.map(|time| format!("{time:?}")).unwrap_or_default();
        let flags = [kind, is_executable(entry.mode).into()];
        Ok(fingerprint_of(&[&entry.name, &flags, modified.as_bytes(), &content]))
    }

    /// Returns the path of an entry in which two inputs differ. It serves only a message, so errors give `None`.
    pub(super) fn first_difference(
        &mut self,
        one: &InputSource,
        other: &InputSource,
    ) -> Option<String> {
        let InputSource::Tree { tree: one, .. } = one else { return None };
        let InputSource::Tree { tree: other, .. } = other else { return None };
        let one = self.tree(*one).ok()?;
        let other = self.tree(*other).ok()?;
        self.difference_of_folders(&one, &other)
    }

    fn difference_of_folders(&mut self, one: &Folder, other: &Folder) -> Option<String> {
        let mut names = one.entries().iter().chain(other.entries()).map(|entry| &entry.name);
        let name = names.find(|name| one.entry(name) != other.entry(name))?;
        let mut path = String::from_utf8_lossy(name).into_owned();
        let mut subfolder = |folder: &Folder| self.folder(&folder.entry(name)?.node).ok()?;
        if let Some(one) = subfolder(one)
            && let Some(other) = subfolder(other)
            && let Some(inside) = self.difference_of_folders(&one, &other)
        {
            path += &format!("/{inside}");
        }
        Some(path)
    }
}
