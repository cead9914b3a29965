//! Keeps the newest small segments that workers have sent, for the clients that wait for them.
//!
//! A copy only saves its reader a request to storage, where the segment is durable before it is sent.

use std::collections::{BTreeMap, VecDeque};

use proto::digest::Digest;
use proto::ids::FileId;
use proto::messages::task::SegmentCopy;
use proto::status::BlockKind;

/// The number of copies, which take 4 MiB at most.
const COPIES: usize = 1_024;

/// The copies, by the UUIDs that their content gives.
#[derive(Clone, Debug, Default)]
pub(crate) struct SegmentCopies {
    contents: BTreeMap<FileId, Vec<u8>>,
    oldest_first: VecDeque<FileId>,
}

impl SegmentCopies {
    pub(crate) fn add(&mut self, content: &[u8]) {
        if content.len() > SegmentCopy::BYTES {
            return;
        }
        let file = Digest::of(BlockKind::Content, content).file_id();
        if self.contents.insert(file, content.to_vec()).is_none() {
            self.oldest_first.push_back(file);
        }
        if self.oldest_first.len() > COPIES {
            self.oldest_first.pop_front().and_then(|oldest| self.contents.remove(&oldest));
        }
    }

    pub(crate) fn get(&self, file: FileId) -> Option<&[u8]> {
        self.contents.get(&file).map(Vec::as_slice)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_small_copies_stay() {
        let mut contents: Vec<Vec<u8>> = (0..=COPIES).map(|it| it.to_le_bytes().into()).collect();
        contents.push(vec![0; SegmentCopy::BYTES + 1]);
        let mut copies = SegmentCopies::default();
        contents.iter().for_each(|it| copies.add(it));
        for (number, content) in contents.iter().enumerate() {
            let found = copies.get(Digest::of(BlockKind::Content, content).file_id());
            assert_eq!(found, (1..=COPIES).contains(&number).then_some(&content[..]), "{number}");
        }
    }
}
