//! Applies the layers of an image to a folder in memory, with their whiteouts and hard links.

use client::StoredFile;
use proto::limits::TREE_DEPTH;
use proto::tree::{ModificationTime, Node};

use super::manifest::ENTRIES;
use crate::remote::error::{Result, fail};
use crate::remote::order::{Kind, Member};
use crate::remote::outline::{Outline, parts, shown};

/// The prefix of an entry that removes its namesake of the lower layers.
const WHITEOUT: &[u8] = b".wh.";

/// The entry that removes all that the lower layers have in its folder.
const OPAQUE: &[u8] = b".wh..wh..opq";

/// The most links in one path, as in Linux.
const LINKS: u32 = 40;

#[derive(Default)]
pub(super) struct Stack {
    pub(super) root: Outline,
    /// The devices and pipes outside `/dev`, which tasks get from their worker.
    pub(super) dropped: Vec<String>,
    member_count: usize,
}

impl Stack {
    pub(super) fn apply(
        &mut self,
        members: Vec<Member>,
        file: impl Fn(usize) -> Option<StoredFile>,
    ) -> Result<()> {
        self.root.layer += 1;
        self.member_count += members.len();
        if self.member_count > ENTRIES {
            fail!("the layers have more than {ENTRIES} entries");
        }
        for (at, member) in members.into_iter().enumerate() {
            self.add(&member, file(at)).map_err(|error| error.at(shown(&member.path)))?;
        }
        Ok(())
    }

    fn add(&mut self, member: &Member, file: Option<StoredFile>) -> Result<()> {
        let path = parts(&member.path)?;
        let layer = self.root.layer;
        let Some((&name, above)) = path.split_last() else { return Ok(()) };
        if let Some(hidden) = name.strip_prefix(WHITEOUT) {
            // Some tools list the content of a folder that they have just replaced by a file or link.
            let is_replaced = |it: &Outline| it.layer == layer && it.node.is_some();
            if !(0..=above.len()).any(|end| self.root.find(&above[..end]).is_some_and(is_replaced))
            {
                let folder = self.root.folder(&self.resolve(above)?)?;
                folder
                    .entries
                    .retain(|other, it| name != OPAQUE && other != hidden || keep_only(it, layer));
            }
            return Ok(());
        }
        // Tasks run as any user, so all may read what the owner may.
        let mode = member.mode | if member.mode & 0o111 == 0 { 0o444 } else { 0o555 };
        let modified = Some(ModificationTime { seconds: member.modified_s, nanoseconds: 0 });
        let plain = Outline { mode, modified, layer, ..Outline::default() };
        let new = match (&member.kind, file) {
            (Kind::Folder, _) => Some(Outline { mode: mode | 0o555, ..plain }),
            (Kind::File, Some(file)) => Some(Outline { node: Outline::file(file).node, ..plain }),
            (Kind::File, None) => fail!("its content was not stored"),
            (Kind::Link(target), _) => Some(Outline {
                mode: 0o777,
                node: Some(Node::Link { target: target.clone() }),
                ..plain
            }),
            (Kind::HardLink(target), _) => Some(Outline { layer, ..self.linked(target)? }),
            (Kind::Special, _) => {
                self.dropped.extend((path[0] != b"dev").then(|| shown(&member.path)));
                None
            }
        };
        let folder = self.root.folder(&self.resolve(above)?)?;
        let old = folder.entries.remove(name).unwrap_or_default();
        if let Some(new) = new {
            let entries = if new.node.is_none() { old.entries } else { new.entries };
            folder.entries.insert(name.to_vec(), Outline { entries, ..new });
        }
        Ok(())
    }

    /// Returns a copy of the target of a hard link.
    fn linked(&self, target: &[u8]) -> Result<Outline> {
        let find = || {
            let path = parts(target).ok()?;
            let (name, above) = path.split_last()?;
            self.root.find(&self.resolve(above).ok()?)?.find(&[name]).filter(|it| it.node.is_some())
        };
        let Some(found) = find() else {
            fail!("its hard link to {} leads out of the image", shown(target))
        };
        Ok(found.clone())
    }

    /// Returns the path of a folder without links. A link must lead to an entry of the image.
    fn resolve(&self, path: &[&[u8]]) -> Result<Vec<Vec<u8>>> {
        let mut left: Vec<_> = path.iter().rev().map(|name| (*name, false)).collect();
        let mut found = Vec::new();
        let mut link_count = 0;
        while let Some((name, is_of_link)) = left.pop() {
            match name {
                b"" | b"." => continue,
                b".." if found.pop().is_some() => continue,
                _ => found.push(name.to_vec()),
            }
            match self.root.find(&found).map(|it| &it.node) {
                _ if link_count > LINKS || found.len() > TREE_DEPTH => {
                    fail!("its links form a circle")
                }
                None if is_of_link => fail!("it lies behind a link that leads out of the image"),
                Some(Some(Node::Link { target })) => {
                    link_count += 1;
                    found.truncate(if target.starts_with(b"/") { 0 } else { found.len() - 1 });
                    left.extend(target.rsplit(|it| *it == b'/').map(|name| (name, true)));
                }
                _ => {}
            }
        }
        Ok(found)
    }
}

/// Removes all that lower layers have put below an entry. Returns true if the entry itself stays.
fn keep_only(entry: &mut Outline, layer: usize) -> bool {
    entry.entries.retain(|_, it| keep_only(it, layer));
    entry.layer == layer
}
