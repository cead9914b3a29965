//! Joins and splits stored files at the ends of blocks. Only manifests are read and written.

use proto::digest::Digest;
use proto::ids::{BlockId, FileId};
use proto::limits::BLOCK_BYTES;
use proto::manifest::Manifest;
use proto::status::BlockKind;

use crate::connection::blocking::Client;
use crate::error::ClientError;

/// A file and its length.
pub type StoredFile = (FileId, u64);

impl Client {
    /// Stores the concatenation of files. If there are several, each must have more than one block,
    /// and all but the last must end with a full one.
    pub fn join_files(&self, files: &[StoredFile]) -> Result<StoredFile, ClientError> {
        if let [only] = files {
            return Ok(*only);
        }
        let mut length = 0u64;
        let mut digests = Vec::new();
        for (file, _) in files {
            if !length.is_multiple_of(BLOCK_BYTES as u64) {
                return Err(ClientError::OtherAnswer);
            }
            let manifest = self.manifest(*file)?;
            length += manifest.length();
            digests.extend_from_slice(manifest.blocks());
        }
        self.put_manifest(length, &digests)
    }

    /// Stores the pieces of a file, of `block_count` blocks each.
    pub fn split_file(
        &self,
        (file, length): StoredFile,
        block_count: usize,
    ) -> Result<Vec<StoredFile>, ClientError> {
        let most = (block_count * BLOCK_BYTES) as u64;
        if length <= most {
            return Ok(vec![(file, length)]);
        }
        let manifest = self.manifest(file)?;
        let pieces = manifest.blocks().chunks(block_count).zip(0..);
        pieces
            .map(|(it, at)| self.put_manifest(most.min(manifest.length() - at * most), it))
            .collect()
    }

    pub(crate) fn manifest(&self, file: FileId) -> Result<Manifest, ClientError> {
        Ok(Manifest::open(file, &self.read_block(BlockId(file.0), BlockKind::Manifest)?)?)
    }

    fn put_manifest(&self, length: u64, digests: &[Digest]) -> Result<StoredFile, ClientError> {
        if let [only] = digests {
            return Ok((only.file_id(), length));
        }
        let manifest = Manifest::new(length, digests.to_vec())?;
        let file = manifest.file_id();
        let bytes = manifest.encode();
        self.begin_put_block(BlockId(file.0), BlockKind::Manifest, &bytes).wait()??;
        Ok((file, length))
    }
}
