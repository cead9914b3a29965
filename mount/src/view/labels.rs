//! Exposes the UUID and digest of a file or folder as extended attributes.
//!
//! The attributes can be read by name but are not listed. A copy of a folder with all its
//! attributes therefore still equals the stored folder.

use std::sync::Arc;

use proto::ids::FileId;

use super::View;
use crate::logic::inodes::{Inode, Source};
use crate::logic::tree::EntryKind;
use crate::refusal::Refusal;
use crate::requester::Requester;

/// The attribute with the UUID of a file or tree.
const UUID_ATTRIBUTE: &[u8] = b"user.remuda.uuid";

/// The attribute with the full digest, of which the UUID is a part.
const DIGEST: &[u8] = b"user.remuda.digest";

impl View {
    /// Gets the value of an attribute. Only stored files and trees have attributes; a folder inside
    /// another folder's tree file has none.
    pub(crate) fn label(
        self: &Arc<View>,
        requester: Requester,
        inode: Inode,
        name: &[u8],
        then: impl FnOnce(Result<String, Refusal>) + Send + 'static,
    ) {
        let is_digest = match name {
            UUID_ATTRIBUTE => false,
            DIGEST => true,
            _ => return then(Err(Refusal::NoAttribute)),
        };
        let view = Arc::clone(self);
        self.stored(requester, inode, move |stored| match stored {
            Ok((file, _)) if !is_digest => then(Ok(file.to_string())),
            Ok((file, length)) => {
                let files = Arc::clone(&view.files);
                view.files.resolve(move || {
                    then(files.digest(file, length).map(|digest| digest.to_string()));
                });
            }
            Err(refusal) => then(Err(refusal)),
        });
    }

    /// Gets the stored file that an inode represents, and its length if known.
    fn stored(
        self: &Arc<View>,
        requester: Requester,
        inode: Inode,
        then: impl FnOnce(Result<(FileId, Option<u64>), Refusal>) + Send + 'static,
    ) {
        let Some((part, number)) = inode.place() else {
            return then(Err(Refusal::NoAttribute));
        };
        let source = super::lock(&self.inodes).part(part).map(|part| part.source.clone());
        if let (0, Some(Source::Stored { tree, length })) = (number, source) {
            return then(Ok((tree, length)));
        }
        self.with_tree(requester, part, move |tree| {
            then(tree.and_then(|tree| match tree.item(number).map(|item| &item.what) {
                Some(EntryKind::File { file, length }) => Ok((*file, Some(*length))),
                Some(EntryKind::Tree { tree, length }) => Ok((*tree, Some(*length))),
                Some(
                    EntryKind::Folder { .. }
                    | EntryKind::Link { .. }
                    | EntryKind::Alias { .. }
                    | EntryKind::FileAlias { .. },
                ) => Err(Refusal::NoAttribute),
                None => Err(Refusal::Unknown),
            }));
        });
    }
}
