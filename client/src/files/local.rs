//! Uploads and downloads single local files, with progress reports.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use proto::ids::FileId;
use proto::name::Pointer;
use proto::time::Duration;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::files::file_watch::FileWatch;
use crate::files::partial::Partial;
use crate::files::source::{LocalFile, Source};
use crate::logic::transfer::PutReport;

/// The interval between progress reports of an upload.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The result of storing a local file or folder.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    /// The pointer to the stored data.
    pub pointer: Pointer,
    /// How much was already stored and how much was sent.
    pub report: PutReport,
}

/// The progress of uploading or downloading one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileProgress {
    /// The number of bytes transferred so far.
    pub done: u64,
    /// The length of the file in bytes.
    pub whole: u64,
}

impl Client {
    /// Works like [`Client::put_file`], and reports how much was sent. Blocks that storage already
    /// has are not sent. The first read of the file, which computes its UUID, reports no progress.
    /// Fails if the file changes meanwhile.
    pub fn put_file_with(
        &self,
        path: &Path,
        progress: &mut dyn FnMut(FileProgress),
    ) -> Result<Stored, ClientError> {
        let watch = FileWatch::begin(path);
        let plan = self.plan_of(path)?;
        let file = plan.file;
        let whole = plan.length;
        let sent = Arc::new(AtomicU64::new(0));
        let source = Counted { source: LocalFile(path.to_owned()), read: Arc::clone(&sent) };
        let mut begun = self.begin_put(plan, Box::new(source));
        loop {
            if let Some(stored) = begun.wait_for(PROGRESS_INTERVAL)? {
                watch.check(file)?;
                let pointer = Pointer { is_tree: false, file, length: whole };
                return Ok(Stored { pointer, report: stored? });
            }
            // The count can exceed the length, because a block is read once per target node.
            let done = sent.load(Ordering::Relaxed).min(whole);
            progress(FileProgress { done, whole });
        }
    }

    /// Downloads a file to a local path and returns its length. The local file is created or
    /// replaced atomically when the download is complete.
    ///
    /// # Errors
    /// [`ClientError`]. An existing file at the path is left unchanged.
    pub fn get_file(&self, file: FileId, path: &Path) -> Result<u64, ClientError> {
        self.get_file_with(file, path, &mut |_| {})
    }

    /// Works like [`Client::get_file`], and reports how much has arrived.
    pub fn get_file_with(
        &self,
        file: FileId,
        path: &Path,
        progress: &mut dyn FnMut(FileProgress),
    ) -> Result<u64, ClientError> {
        self.get_file_as(file, 0o666, path, progress)
    }

    /// Works like [`Client::get_file_with`], and gives the file these permissions minus the umask.
    pub fn get_file_as(
        &self,
        file: FileId,
        mode: u16,
        path: &Path,
        progress: &mut dyn FnMut(FileProgress),
    ) -> Result<u64, ClientError> {
        let partial = Partial::file(path, self.modes.requested(mode).into())?;
        let length = self.write_pieces(file, &partial.file, path, progress)?;
        partial.finish(path)?;
        Ok(length)
    }

    /// Downloads a file into `target`, which must be empty, and returns its length. `path` is for
    /// error messages.
    pub(crate) fn write_pieces(
        &self,
        file: FileId,
        target: &std::fs::File,
        path: &Path,
        progress: &mut dyn FnMut(FileProgress),
    ) -> Result<u64, ClientError> {
        let mut pieces = self.stream(file, 0..u64::MAX);
        let mut done = 0;
        while let Some((offset, content)) = pieces.next_shared()? {
            node::files::write_sparse(&content, offset, |bytes, at| {
                node::direct::write_all_at(target, bytes, at)
            })
            .map_err(|source| ClientError::file("write", path, source))?;
            done += content.len() as u64;
            progress(FileProgress { done, whole: pieces.length().unwrap_or(done) });
        }
        let completed = target.set_len(done).and_then(|()| node::direct::complete(target, done));
        completed.map_err(|source| ClientError::file("write", path, source))?;
        Ok(done)
    }
}

/// Returns a note for the user if a cluster has fewer storage nodes than the wanted replicas.
#[must_use]
pub fn too_few_nodes(wanted: u8, node_count: usize) -> Option<String> {
    (usize::from(wanted) > node_count).then(|| {
        format!(
            "{wanted} replicas were requested, but there are only {node_count} storage nodes; \
                the rest follow when more nodes join"
        )
    })
}

/// A source that counts the bytes read from it.
struct Counted<S> {
    source: S,
    read: Arc<AtomicU64>,
}

impl<S: Source> Source for Counted<S> {
    fn append(&self, offset: u64, length: usize, buffer: &mut Vec<u8>) -> Result<(), String> {
        self.source.append(offset, length, buffer)?;
        self.read.fetch_add(length as u64, Ordering::Relaxed);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::source::Memory;

    #[test]
    fn a_counted_source_returns_the_same_bytes_and_counts_them() {
        let read = Arc::new(AtomicU64::new(0));
        let memory = Memory(Arc::from(&b"some bytes"[..]));
        let source = Counted { source: memory, read: Arc::clone(&read) };
        let mut buffer = Vec::new();
        source.append(5, 5, &mut buffer).unwrap();
        assert_eq!(buffer, b"bytes");
        assert!(source.append(5, 6, &mut buffer).is_err());
        assert_eq!(read.load(Ordering::Relaxed), 5);
    }
}
