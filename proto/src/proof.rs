//! Proves that a range of bytes belongs to a block, without the rest of the block.
//!
//! BLAKE3 is a tree of hashes. A proof lists the chaining value of each piece of a block. These merge
//! to the block's digest, and each binds the bytes and the position of its piece.

use std::ops::Range;
use std::sync::LazyLock;

use blake3::Hasher;
use blake3::hazmat::{
    ChainingValue, ContextKey, HasherExt, Mode, hash_derive_key_context, merge_subtrees_non_root,
    merge_subtrees_root,
};

use crate::digest::{CONTENT_CONTEXT, Digest};
use crate::ids::BlockId;

/// The least that can be proven. The proof of a full block then has 2 KiB.
pub const PIECE_BYTES: usize = 64 << 10;

static CONTEXT_KEY: LazyLock<ContextKey> =
    LazyLock::new(|| hash_derive_key_context(CONTENT_CONTEXT));

/// Returns the whole pieces that hold `range` in a block of `block_length` bytes.
#[must_use]
pub fn covering(range: &Range<usize>, block_length: usize) -> Range<usize> {
    let start = range.start - range.start % PIECE_BYTES;
    start..range.end.next_multiple_of(PIECE_BYTES).min(block_length)
}

/// Returns true if `range` consists of whole pieces of a block that has several.
#[must_use]
pub fn is_provable(range: &Range<usize>, block_length: usize) -> bool {
    block_length > PIECE_BYTES
        && range.start < range.end
        && range.end <= block_length
        && covering(range, block_length) == *range
}

/// Returns the proof of all ranges of a block of content.
#[must_use]
pub fn prove(content: &[u8]) -> Vec<u8> {
    chaining_values(0, content).flatten().collect()
}

/// Returns true if `content` is what `block` has at `offset`. The block has `block_length` bytes.
#[must_use]
pub fn verify_range(
    block: BlockId,
    block_length: usize,
    offset: usize,
    content: &[u8],
    proof: &[u8],
) -> bool {
    let range = offset..offset.saturating_add(content.len());
    let (values, rest) = proof.as_chunks::<{ size_of::<ChainingValue>() }>();
    let has_all = rest.is_empty() && values.len() == block_length.div_ceil(PIECE_BYTES);
    if !has_all || !is_provable(&range, block_length) {
        return false;
    }
    let (left, right) = halves(values);
    let root = merge_subtrees_root(&left, &right, Mode::DeriveKeyMaterial(&CONTEXT_KEY));
    let listed = &values[offset / PIECE_BYTES..];
    Digest(*root.as_bytes()).block_id() == block
        && chaining_values(offset, content).zip(listed).all(|(found, listed)| found == *listed)
}

fn chaining_values(offset: usize, content: &[u8]) -> impl Iterator<Item = ChainingValue> {
    content.chunks(PIECE_BYTES).zip((offset..).step_by(PIECE_BYTES)).map(|(piece, start)| {
        let mut hasher = Hasher::new_from_context_key(&CONTEXT_KEY);
        hasher.set_input_offset(start as u64).update(piece).finalize_non_root()
    })
}

/// Returns the two subtrees above at least two values. The left one has a power of two of them.
fn halves(values: &[ChainingValue]) -> (ChainingValue, ChainingValue) {
    let (left, right) = values.split_at(values.len().next_power_of_two() / 2);
    (merged(left), merged(right))
}

fn merged(values: &[ChainingValue]) -> ChainingValue {
    if let [only] = values {
        return *only;
    }
    let (left, right) = halves(values);
    merge_subtrees_non_root(&left, &right, Mode::DeriveKeyMaterial(&CONTEXT_KEY))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::BLOCK_BYTES;
    use crate::status::BlockKind;

    fn block_of(length: usize) -> (BlockId, Vec<u8>) {
        let content: Vec<u8> = (0..length).map(|at| (at % 251) as u8).collect();
        (Digest::of(BlockKind::Content, &content).block_id(), content)
    }

    #[test]
    fn each_piece_is_proven_under_the_uuid_of_its_block() {
        let lengths = [PIECE_BYTES + 1, 2 * PIECE_BYTES, 3 * PIECE_BYTES, 5 * PIECE_BYTES + 1025];
        for length in lengths.into_iter().chain([BLOCK_BYTES - 1, BLOCK_BYTES]) {
            let (block, content) = block_of(length);
            let proof = prove(&content);
            for start in (0..length).step_by(PIECE_BYTES) {
                let range = covering(&(start..start + PIECE_BYTES + 1), length);
                assert!(verify_range(block, length, start, &content[range], &proof), "{length}");
            }
        }
    }

    #[test]
    fn no_other_bytes_place_or_proof_pass() {
        let length = 4 * PIECE_BYTES;
        let (block, mut content) = block_of(length);
        let proof = prove(&content);
        let passes =
            |offset, piece: &[u8], proof: &[u8]| verify_range(block, length, offset, piece, proof);
        let first = content[..PIECE_BYTES].to_vec();
        assert!(passes(0, &first, &proof));
        for offset in [1, PIECE_BYTES, length, usize::MAX] {
            assert!(!passes(offset, &first, &proof), "{offset}");
        }
        for short in [&first[1..], &[]] {
            assert!(!passes(0, short, &proof));
        }
        for short in [&proof[1..], &proof[..96], &[]] {
            assert!(!passes(0, &first, short));
        }
        content[7] ^= 1;
        assert!(!passes(0, &content[..PIECE_BYTES], &proof));
        assert!(
            !passes(0, &content[..PIECE_BYTES], &prove(&content)),
            "the proof of another block"
        );
    }
}
