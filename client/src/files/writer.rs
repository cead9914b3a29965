//! Stores a file that is written in pieces, keeping only a few blocks in memory.

use std::collections::VecDeque;
use std::sync::Arc;

use proto::limits::BLOCK_BYTES;
use proto::name::Pointer;

use crate::connection::blocking::{Client, PendingResult};
use crate::error::ClientError;
use crate::files::protection::LiveStamp;
use crate::files::source::Memory;
use crate::logic::files::{FilePlan, FilePlanner};
use crate::logic::transfer::PutReport;

/// The maximum number of blocks in flight while the next one fills.
const IN_FLIGHT: usize = 3;

/// A file that is being written. Garbage collection deletes its blocks if it is never finished.
#[derive(Debug, Default)]
pub struct FileWriter {
    planner: FilePlanner,
    block: Vec<u8>,
    begun: VecDeque<PendingResult<PutReport>>,
    report: PutReport,
    /// Protects the blocks from the first one on.
    protecting: Option<Client>,
}

impl FileWriter {
    /// Appends bytes. Blocks if storage is slower than the caller.
    ///
    /// # Errors
    /// [`ClientError`]. The file cannot be finished after an error.
    pub fn write(&mut self, client: &Client, mut bytes: &[u8]) -> Result<(), ClientError> {
        self.planner.update(bytes);
        while !bytes.is_empty() {
            if self.block.len() == BLOCK_BYTES {
                self.send_block(client)?;
            }
            let (now, rest) = bytes.split_at(bytes.len().min(BLOCK_BYTES - self.block.len()));
            self.block.extend_from_slice(now);
            bytes = rest;
        }
        Ok(())
    }

    /// Finishes the file and waits until all of it is durable. The result is the same file that
    /// [`Client::put_bytes`] would store.
    pub fn finish(self, client: &Client) -> Result<Pointer, ClientError> {
        Ok(self.finish_with_report(client)?.0)
    }

    /// Like [`FileWriter::finish`]. The report has the stamp that a name for the file needs.
    pub fn finish_with_report(
        mut self,
        client: &Client,
    ) -> Result<(Pointer, PutReport), ClientError> {
        self.send_block(client)?;
        let client = self.protecting.as_ref().unwrap_or(client);
        for begun in self.begun {
            self.report.add(begun.wait()??);
        }
        let mut plan = self.planner.finish()?;
        let pointer = Pointer { is_tree: false, file: plan.file, length: plan.length };
        // Store the manifest last, so that a file that can be opened is complete.
        if plan.manifest.is_some() {
            let blocks = plan.blocks.pop().into_iter().collect();
            let begun =
                client.begin_put(FilePlan { blocks, ..plan }, Box::new(Memory(Arc::from([]))));
            self.report.add(begun.wait()??);
        }
        self.report.stamp = client.renewed(self.report.stamp);
        Ok((pointer, self.report))
    }

    /// Internal. Like [`FileWriter::finish`], but the file stays protected.
    pub fn finish_protected(
        mut self,
        client: &Client,
    ) -> Result<(Pointer, LiveStamp), ClientError> {
        let client = self.protecting.get_or_insert_with(|| client.protecting()).protecting();
        let (pointer, report) = self.finish_with_report(&client)?;
        Ok((pointer, client.live_stamp(report.stamp)))
    }

    /// Stores the current block as if it were a single-block file.
    fn send_block(&mut self, client: &Client) -> Result<(), ClientError> {
        let client = self.protecting.get_or_insert_with(|| client.protecting());
        self.begun.push_back(client.begin_put_bytes(self.block.as_slice())?.1);
        self.block.clear();
        if self.begun.len() > IN_FLIGHT
            && let Some(oldest) = self.begun.pop_front()
        {
            self.report.add(oldest.wait()??);
        }
        Ok(())
    }
}
