//! Reads files of the mount, and reads their small siblings ahead.

use std::sync::Arc;

use bytes::Bytes;
use proto::ids::BlockId;

use super::{View, lock};
use crate::logic::disk::BlockName;
use crate::logic::inodes::{Inode, PartId};
use crate::logic::tree::{EntryKind, Tree};
use crate::refusal::Refusal;
use crate::requester::Requester;

/// The largest file that is read ahead with its siblings. Below this estimated size, the round trip
/// costs more than the bytes.
const SMALL_BYTES: u64 = 64 << 10;

impl View {
    /// Reads a part of a file.
    pub(crate) fn read(
        self: &Arc<View>,
        requester: Requester,
        inode: Inode,
        offset: u64,
        size: u32,
        then: impl FnOnce(Result<Bytes, Refusal>) + Send + 'static,
    ) {
        let Some((part, number)) = inode.place() else {
            return then(Err(Refusal::IsAFolder));
        };
        let view = Arc::clone(self);
        self.with_tree(requester, part, move |tree| {
            let tree = match tree {
                Ok(tree) => tree,
                Err(refusal) => return then(Err(refusal)),
            };
            match tree.item(number).map(|item| &item.what) {
                Some(&EntryKind::File { file, length }) => {
                    let range = offset..offset.saturating_add(u64::from(size));
                    let reader = Arc::clone(&view);
                    let files = Arc::clone(&view.files);
                    let read = move |then| files.read(file, length, range.clone(), then);
                    requester.patiently(read, move |bytes| {
                        reader.count(requester, part, &bytes);
                        then(bytes);
                    });
                    if length <= SMALL_BYTES && offset == 0 {
                        view.read_siblings(part, &tree, number);
                    }
                }
                Some(
                    EntryKind::Folder { .. } | EntryKind::Tree { .. } | EntryKind::Alias { .. },
                ) => then(Err(Refusal::IsAFolder)),
                Some(EntryKind::Link { .. } | EntryKind::FileAlias { .. }) | None => {
                    then(Err(Refusal::Unknown))
                }
            }
        });
    }

    /// Prefetches the small files that follow entry `number` in its folder, for sequential readers.
    fn read_siblings(&self, part: PartId, tree: &Tree, number: u32) {
        let Some(folder) = tree.item(number).map(|item| item.parent) else {
            return;
        };
        let Some(children) = tree.children(folder) else {
            return;
        };
        let first = children.start;
        let count = children.end - children.start;
        let at = number.saturating_sub(first);
        let ahead = lock(&self.siblings).read(&Inode::of(part, folder), at, count);
        let small = ahead.filter_map(|sibling| match tree.item(first + sibling)?.what {
            EntryKind::File { file, length } if (1..=SMALL_BYTES).contains(&length) => Some(file),
            _ => None,
        });
        self.files.blocks().fetch_ahead(small.map(|file| BlockName::content(BlockId(file.0))));
    }
}
