//! Writes large blocks past the page cache, with `O_DIRECT`.
//!
//! Fresh pages of the cache cost more than a copy into a buffer that is used again and again. That copy
//! is needed, because the kernel wants aligned memory and a block lies anywhere in its frame.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::sync::{Mutex, MutexGuard, PoisonError};

use proto::limits::BLOCK_BYTES;
use rustix::fs::{OFlags, fcntl_getfl, fcntl_setfl};

/// The alignment of memory, offsets and lengths that common disks need at most.
const ALIGNMENT: usize = 4096;

/// The size from which a write is direct. A smaller one would mostly wait for the disk.
const LEAST_BYTES: usize = 1 << 20;

/// The buffers that no write uses now. There are never more than threads have written at once.
static SPARE: Mutex<Vec<Vec<u8>>> = Mutex::new(Vec::new());

fn spare() -> MutexGuard<'static, Vec<Vec<u8>>> {
    SPARE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Writes all of `bytes`, as far as possible past the page cache. They still need a sync to be durable.
/// No other thread may use `file` meanwhile.
///
/// # Errors
/// As for an ordinary write, which takes over if the file system refuses a direct one.
pub fn write_all_at(file: &File, bytes: &[u8], offset: u64) -> io::Result<()> {
    let mut written = 0;
    if bytes.len() >= LEAST_BYTES && offset.is_multiple_of(ALIGNMENT as u64) {
        let flags = fcntl_getfl(file)?;
        if fcntl_setfl(file, flags | OFlags::DIRECT).is_ok() {
            let whole = &bytes[..bytes.len() - bytes.len() % ALIGNMENT];
            let result = write_aligned(whole, |block, at| file.write_all_at(block, offset + at));
            fcntl_setfl(file, flags)?;
            written = result?;
        }
    }
    file.write_all_at(&bytes[written..], offset + written as u64)
}

/// Syncs a file that has had direct writes, which leave little to do. Otherwise a power failure could leave
/// it with its full size, but without its end.
///
/// # Errors
/// If the disk has failed to take some of the file.
pub fn complete(file: &File, length: u64) -> io::Result<()> {
    if length < LEAST_BYTES as u64 {
        return Ok(());
    }
    file.sync_data().or_else(|error| if is_refusal(&error) { Ok(()) } else { Err(error) })
}

/// Passes aligned copies of the blocks to `write`, each with its offset. Returns the number of bytes that were
/// written before the file system refused.
fn write_aligned(bytes: &[u8], write: impl Fn(&[u8], u64) -> io::Result<()>) -> io::Result<usize> {
    let reused = spare().pop();
    let mut buffer = reused.unwrap_or_else(|| vec![0; BLOCK_BYTES + ALIGNMENT]);
    let start = buffer.as_ptr().addr().wrapping_neg() % ALIGNMENT;
    let mut written = 0;
    let result = bytes.chunks(BLOCK_BYTES).try_for_each(|block| {
        let aligned = &mut buffer[start..start + block.len()];
        aligned.copy_from_slice(block);
        write(aligned, written as u64).map(|()| written += block.len())
    });
    spare().push(buffer);
    match result {
        // The page cache would accept what the disk has just failed to take, and so hide the error.
        Err(error) if !is_refusal(&error) => Err(error),
        _ => Ok(written),
    }
}

fn is_refusal(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::InvalidInput | ErrorKind::Unsupported | ErrorKind::OutOfMemory
    )
}

#[cfg(test)]
mod tests {
    use rustix::io::Errno;

    use super::*;

    #[test]
    fn only_a_refusal_leaves_the_rest_to_the_page_cache() {
        let two_blocks = vec![1; 2 * BLOCK_BYTES];
        let second_fails = |errno: Errno| {
            write_aligned(&two_blocks, |_, at| if at == 0 { Ok(()) } else { Err(errno.into()) })
                .ok()
        };
        for refusal in [Errno::INVAL, Errno::OPNOTSUPP, Errno::NOSYS, Errno::NOMEM] {
            assert_eq!(second_fails(refusal), Some(BLOCK_BYTES), "{refusal}");
        }
        for failure in [Errno::IO, Errno::NOSPC, Errno::DQUOT] {
            assert_eq!(second_fails(failure), None, "{failure}");
        }
    }

    #[test]
    fn any_length_at_any_offset_is_written_on_any_file_system() {
        let content: Vec<u8> = (0..BLOCK_BYTES + 5000).map(|at| (at % 251) as u8).collect();
        // Older kernels refuse direct writes to memory.
        for folder in [env!("CARGO_MANIFEST_DIR"), "/dev/shm"] {
            for (length, offset) in [(9, 0), (LEAST_BYTES, 4096), (content.len(), 0), (2 << 20, 7)]
            {
                let file = tempfile::tempfile_in(folder).unwrap();
                write_all_at(&file, &content[..length], offset).unwrap();
                let mut found = vec![0; length];
                file.read_exact_at(&mut found, offset).unwrap();
                assert!(found == content[..length], "{folder}: {length} bytes at {offset}");
                assert_eq!(file.metadata().unwrap().len(), offset + length as u64);
                assert!(!fcntl_getfl(&file).unwrap().contains(OFlags::DIRECT));
            }
        }
    }
}
