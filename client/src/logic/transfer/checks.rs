//! Compares the bytes that a node has sent with the UUID of their block. Any thread can do that.

use bytes::Bytes;
use proto::digest::{recognise, verify};
use proto::ids::{BlockId, NodeId};
use proto::proof::verify_range;
use proto::status::BlockKind;

use super::get_state::Expected;
use super::ids::FetchKey;

/// The block that a node was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Wanted {
    pub(super) node: NodeId,
    pub(super) key: FetchKey,
    pub(super) block: BlockId,
    pub(super) expected: Expected,
}

/// The place of a range in its block, and the proof that a node has sent with it.
#[derive(Debug)]
pub(super) struct RangeProof {
    pub(super) block_length: usize,
    pub(super) offset: usize,
    pub(super) proof: Vec<u8>,
}

/// Bytes that a node has sent.
#[derive(Debug)]
pub(crate) struct Unchecked {
    pub(super) wanted: Wanted,
    pub(super) content: Bytes,
    /// `None` for a whole block.
    pub(super) range: Option<RangeProof>,
}

/// Bytes with the result of their check, which only [`Unchecked::check`] can make.
#[derive(Debug)]
pub(crate) struct Checked {
    pub(super) bytes: Unchecked,
    /// The kind of the block, or what is wrong.
    pub(super) verdict: Result<BlockKind, String>,
}

impl Unchecked {
    /// Compares the bytes with the UUID of their block.
    pub(crate) fn check(self) -> Checked {
        let Wanted { block, expected, .. } = self.wanted;
        let content = &self.content;
        let verdict = match (&self.range, expected) {
            (Some(RangeProof { block_length, offset, proof }), _) => {
                verify_range(block, *block_length, *offset, content, proof)
                    .then_some(BlockKind::Content)
                    .ok_or_else(|| format!("they are not a range of block {block}"))
            }
            (None, Expected::Kind(kind)) => {
                verify(kind, block, content).map(|_| kind).map_err(|wrong| wrong.to_string())
            }
            (None, Expected::Either) => {
                recognise(block, content).map(|(kind, _)| kind).map_err(|wrong| wrong.to_string())
            }
        };
        Checked { bytes: self, verdict }
    }
}
