//! Keeps a durable counter that rises while the node stores data.
//!
//! The leader remembers the counter. A folder that was rolled back to a snapshot of its machine has a
//! lower one, although nothing else tells it from a folder after a power loss.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{SyncSender, sync_channel};
use std::thread::JoinHandle;

use node::files::{self, RealFiles};

/// The name of the counter's file in the data folder.
const FILE: &str = "write-count";

/// The counter, and the thread that writes it.
#[derive(Debug)]
pub(crate) struct WriteCount {
    durable: Arc<AtomicU64>,
    writer: Option<(SyncSender<()>, JoinHandle<()>)>,
}

impl WriteCount {
    /// Reads the counter of a data folder. A folder without one starts at 0.
    pub(crate) fn open(folder: &Path) -> io::Result<WriteCount> {
        let path = folder.join(FILE);
        let stored = std::fs::read_to_string(&path).ok().and_then(|it| it.trim().parse().ok());
        let durable = Arc::new(AtomicU64::new(stored.unwrap_or(0)));
        let (count, (sender, requests)) = (durable.clone(), sync_channel(1));
        let thread = std::thread::Builder::new().name("write count".into()).spawn(move || {
            for () in requests {
                let next = count.load(Ordering::Relaxed) + 1;
                // On a full disk the counter stays, and so does the data.
                if files::replace(&RealFiles, &path, format!("{next}\n").as_bytes()).is_ok() {
                    count.store(next, Ordering::Relaxed);
                }
            }
        })?;
        Ok(WriteCount { durable, writer: Some((sender, thread)) })
    }

    /// Returns the last value that is durable.
    pub(crate) fn durable(&self) -> u64 {
        self.durable.load(Ordering::Relaxed)
    }

    /// Starts to raise the counter, unless that is already due.
    pub(crate) fn raise(&self) {
        let _ = self.writer.as_ref().map(|(sender, _)| sender.try_send(()));
    }
}

impl Drop for WriteCount {
    fn drop(&mut self) {
        if let Some((sender, thread)) = self.writer.take() {
            drop(sender);
            // The folder must stay locked until the last write has ended.
            let _ = thread.join();
        }
    }
}
