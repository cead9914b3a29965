//! The sources of the bytes to upload.

use std::fs::File;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock};

use proto::digest::{BlockHasher, Digest};
use proto::limits::BLOCK_BYTES;
use proto::status::BlockKind;
use rustix::fs::SeekFrom;

use crate::error::ClientError;
use crate::logic::files::{FilePlan, FilePlanner};

/// The bytes that are read and digested at once. They stay in the processor's cache between the two.
const DIGESTED_BYTES: usize = 256 << 10;

/// Bytes that can be read block by block from several threads, and again if a storage node fails.
pub(crate) trait Source: Send + Sync {
    /// Appends `length` bytes from `offset` on to `buffer`, or returns an error message.
    fn append(&self, offset: u64, length: usize, buffer: &mut Vec<u8>) -> Result<(), String>;
}

/// Bytes in memory.
pub(crate) struct Memory(pub(crate) Arc<[u8]>);

impl Source for Memory {
    fn append(&self, offset: u64, length: usize, buffer: &mut Vec<u8>) -> Result<(), String> {
        let rest = usize::try_from(offset).ok().and_then(|begin| self.0.get(begin..));
        let bytes = rest.and_then(|rest| rest.get(..length)).ok_or("it has no such bytes")?;
        buffer.extend_from_slice(bytes);
        Ok(())
    }
}

/// A local file. It is opened for each block, so that ten thousand queued files do not hold ten
/// thousand descriptors.
pub(crate) struct LocalFile(pub(crate) PathBuf);

impl Source for LocalFile {
    fn append(&self, offset: u64, length: usize, buffer: &mut Vec<u8>) -> Result<(), String> {
        let end = buffer.len() + length;
        let read = File::open(&self.0)
            .and_then(|file| node::files::append_at(&file, buffer, length, offset));
        match read {
            Ok(()) if buffer.len() == end => Ok(()),
            Ok(()) => Err(format!("{}: it has become shorter", self.0.display())),
            Err(error) => Err(format!("{}: {error}", self.0.display())),
        }
    }
}

/// Returns the UUID that a local file would have in storage.
pub fn local_id(path: &Path) -> Result<proto::ids::FileId, ClientError> {
    Ok(plan_file(path)?.file)
}

/// Computes the plan of a local file by reading all of it, except blocks that are holes. Several threads
/// digest a large file.
pub(crate) fn plan_file(path: &Path) -> Result<FilePlan, ClientError> {
    let failed =
        |operation| move |source| ClientError::File { operation, path: path.to_owned(), source };
    let file = File::open(path).map_err(failed("open"))?;
    let length = file.metadata().map_err(failed("look at"))?.len();
    let offsets =
        Vec::from_iter((0..length / BLOCK_BYTES as u64).map(|at| at * BLOCK_BYTES as u64));
    let digests = node::cores::map("remuda-digest", node::cores::threads(), &offsets, |offset| {
        digest_block(&file, *offset, length)
    });
    let mut planner = FilePlanner::new();
    let mut at = 0;
    for digest in digests {
        match digest {
            Ok(digest) if planner.update_block(digest) => at += BLOCK_BYTES as u64,
            Err(error) if error.kind() != ErrorKind::UnexpectedEof => {
                return Err(failed("read")(error));
            }
            _ => break,
        }
    }
    // The file may be shorter or longer than it says, as those of /sys and /proc are.
    let mut buffer = vec![0; length.clamp(1, DIGESTED_BYTES as u64) as usize];
    loop {
        let count = file.read_at(&mut buffer, at).map_err(failed("read"))?;
        if count == 0 {
            return Ok(planner.finish()?);
        }
        planner.update(buffer.get(..count).unwrap_or_default());
        at += count as u64;
    }
}

/// Returns the digest of the full block at `offset` in a file of `length` bytes.
fn digest_block(file: &File, offset: u64, length: u64) -> std::io::Result<Digest> {
    static OF_ZEROS: LazyLock<Digest> =
        LazyLock::new(|| Digest::of(BlockKind::Content, &vec![0; BLOCK_BYTES]));
    if is_hole(file, offset, length) {
        return Ok(*OF_ZEROS);
    }
    let mut hasher = BlockHasher::new(BlockKind::Content);
    let mut buffer = vec![0; DIGESTED_BYTES];
    for at in (offset..offset + BLOCK_BYTES as u64).step_by(DIGESTED_BYTES) {
        file.read_exact_at(&mut buffer, at)?;
        hasher.update(&buffer);
    }
    Ok(hasher.finish())
}

/// Returns true if the whole block at an offset is known to be a hole.
fn is_hole(file: &File, offset: u64, length: u64) -> bool {
    let end = offset + BLOCK_BYTES as u64;
    if !offset.is_multiple_of(BLOCK_BYTES as u64) || end > length {
        return false;
    }
    match rustix::fs::seek(file, SeekFrom::Data(offset)) {
        Ok(data) => data >= end,
        // `ENXIO` means that the hole extends to the end of the file.
        Err(error) => error == rustix::io::Errno::NXIO,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn holes_are_zeros() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("sparse");
        let file = File::create(&path).unwrap();
        file.write_all_at(b"first", 0).unwrap();
        let at = 3 * BLOCK_BYTES as u64 + 77;
        file.write_all_at(b"data", at).unwrap();
        file.set_len(5 * BLOCK_BYTES as u64 + 5).unwrap();
        let content = std::fs::read(&path).unwrap();
        assert_eq!(plan_file(&path).unwrap(), FilePlanner::plan(&content).unwrap());
        file.set_len(2 * BLOCK_BYTES as u64).unwrap();
        let content = std::fs::read(&path).unwrap();
        assert_eq!(plan_file(&path).unwrap(), FilePlanner::plan(&content).unwrap());
    }

    #[test]
    fn both_sources_read_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        let content: Vec<u8> = (0..BLOCK_BYTES + 1000).map(|at| (at % 251) as u8).collect();
        std::fs::write(&path, &content).unwrap();
        let plan = plan_file(&path).unwrap();
        assert_eq!(plan, FilePlanner::plan(&content).unwrap());
        let sources: [&dyn Source; 2] = [&Memory(Arc::from(content.clone())), &LocalFile(path)];
        for source in sources {
            for (offset, length) in [(0, 10), (4_000_000, 1000), (0, content.len())] {
                let mut buffer = b"head".to_vec();
                source.append(offset as u64, length, &mut buffer).unwrap();
                assert!(buffer == [b"head", &content[offset..offset + length]].concat());
            }
            assert!(source.append(content.len() as u64, 1, &mut Vec::new()).is_err());
        }
        assert!(matches!(
            plan_file(&folder.path().join("absent")),
            Err(ClientError::File { operation: "open", .. })
        ));
    }
}
