//! Writes the files of large blocks, which must be durable before their records are written.
//!
//! See `disk.rs` for the records. A file stays in its original folder even if compaction moves its
//! record.

use std::io;
use std::path::PathBuf;

use node::files::{Files, Open, is_full};

use crate::disk::Disk;
use crate::logic::writes::{Put, PutError};

impl Disk {
    /// Writes the files of large blocks and makes their content and names durable. A block exists
    /// only once its record is in the volume.
    pub(crate) fn write_own_files(&mut self, puts: &[Put], results: &mut [Result<(), PutError>]) {
        let is_own = |(_, put): &(usize, &Put)| self.is_own(put);
        let own: Vec<(usize, &Put)> = puts.iter().enumerate().filter(is_own).collect();
        if own.is_empty() {
            return;
        }
        let folder = self.shared.own_files(self.tail.volume);
        if self.tail.file_count == 0 {
            let made = self.shared.files.create_dir_all(&folder);
            let made = made.map_err(|error| self.put_error(&error, "make a folder"));
            let made = made.and_then(|()| {
                let synced = self.shared.files.sync_dir(&self.shared.folder);
                synced.map_err(|error| self.sync_failed(&error))
            });
            if let Err(error) = made {
                own.iter().for_each(|&(at, _)| results[at] = Err(error));
                return;
            }
        }
        let own = own.into_iter().map(|(at, put)| {
            let path = self.shared.own_path(self.tail.volume, put.block);
            OwnFile { at, content: &put.content, temporary: path.with_extension("new"), path }
        });
        let own: Vec<OwnFile<'_>> = own.collect();
        let files = &*self.shared.files;
        // A disk is faster with more requests in flight.
        let threads = self.limits.file_threads;
        let written = node::cores::map("large blocks", threads, &own, |own| own.write(files));
        for (own, written) in own.iter().zip(written) {
            results[own.at] = match written {
                Ok(()) => {
                    let renamed = self.shared.files.rename(&own.temporary, &own.path);
                    renamed.map_err(|error| self.put_error(&error, "rename a large block"))
                }
                Err(WriteError::Write(error)) => {
                    let _ = self.shared.files.remove(&own.temporary);
                    Err(self.put_error(&error, "write a large block"))
                }
                Err(WriteError::Sync(error)) => Err(self.sync_failed(&error)),
            };
        }
        if let Err(error) = self.shared.files.sync_dir(&folder) {
            let error = self.sync_failed(&error);
            own.iter().for_each(|own| results[own.at] = Err(error));
        }
    }
}

/// The file of a large block that is being written.
struct OwnFile<'a> {
    /// The index of the block's put.
    at: usize,
    content: &'a [u8],
    temporary: PathBuf,
    path: PathBuf,
}

enum WriteError {
    Write(io::Error),
    Sync(io::Error),
}

impl OwnFile<'_> {
    fn write(&self, files: &dyn Files) -> Result<(), WriteError> {
        let file = files.open(&self.temporary, Open::Either).map_err(WriteError::Write)?;
        file.set_len(0).map_err(WriteError::Write)?;
        file.write_direct_at(self.content, 0).map_err(WriteError::Write)?;
        // Some file systems allocate space only during the sync. That failure is harmless, because
        // the file still has its temporary name.
        file.sync_data().map_err(|error| {
            if is_full(&error) { WriteError::Write(error) } else { WriteError::Sync(error) }
        })
    }
}
