//! Reads ranges of large blocks, with proofs that their reader can verify.
//!
//! A proof is computed from the whole block. Recent ones stay in memory, so that further ranges of those
//! blocks need only their own bytes from the disk.

use std::ops::Range;
use std::sync::Arc;

use node::files::Open;
use proto::ids::BlockId;
use proto::proof::{is_provable, prove, verify_range};
use proto::status::BlockKind;

use crate::logic::reads::ReadError;
use crate::reader::Reader;
use crate::volume::{BlockLocation, Entry};

/// The number of proofs in memory. They take 32 MiB, and cover 64 GiB.
const KEPT_PROOFS: usize = 1 << 14;

/// Verified bytes of a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProvenRange {
    pub block_length: u64,
    pub proof: Arc<[u8]>,
    pub content: Vec<u8>,
}

impl Reader {
    /// Reads and verifies whole pieces of a block of content. A damaged block is dropped.
    pub fn read_range(
        &self,
        block: BlockId,
        range: Range<usize>,
    ) -> Result<ProvenRange, ReadError> {
        let entry = self.shared.get(block).ok_or(ReadError::NotFound)?;
        if entry.kind != BlockKind::Content || !is_provable(&range, entry.length as usize) {
            return Err(ReadError::Range);
        }
        let block_length = u64::from(entry.length);
        let kept = self.shared.proofs.lock().get(&block).cloned();
        if let Some(proof) = kept
            && let Some(content) = self.read_own_file(block, &entry, &range)
            && verify_range(block, entry.length as usize, range.start, &content, &proof)
        {
            return Ok(ProvenRange { block_length, proof, content });
        }
        // This read also finds out why the other one has failed, and reports any damage.
        let whole = self.read(block)?.content;
        let proof: Arc<[u8]> = prove(&whole).into();
        let mut proofs = self.shared.proofs.lock();
        proofs.put(block, Arc::clone(&proof));
        if proofs.len() > KEPT_PROOFS {
            proofs.pop_lru();
        }
        drop(proofs);
        let content = whole.get(range).ok_or(ReadError::Range)?.to_vec();
        Ok(ProvenRange { block_length, proof, content })
    }

    fn read_own_file(
        &self,
        block: BlockId,
        entry: &Entry,
        range: &Range<usize>,
    ) -> Option<Vec<u8>> {
        let BlockLocation::OwnFile { folder } = entry.place else { return None };
        let file = self.shared.files.open(&self.shared.own_path(folder, block), Open::Existing);
        let mut content = Vec::new();
        file.ok()?.append_at(&mut content, range.len(), range.start as u64).ok()?;
        // The first pieces of a truncated range would verify.
        (content.len() == range.len()).then_some(content)
    }
}
