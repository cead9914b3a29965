//! Hashes what a task runs or reads, so that millions of tasks can be compared in memory.

use proto::digest::Digest;
use proto::status::BlockKind;

/// A 128-bit hash.
pub(super) type Fingerprint = u128;

pub(super) fn fingerprint_of(parts: &[&[u8]]) -> Fingerprint {
    let mut bytes = Vec::new();
    for part in parts {
        bytes.extend((part.len() as u64).to_le_bytes());
        bytes.extend(*part);
    }
    Digest::of(BlockKind::Content, &bytes).file_id().0
}
