//! Reports the progress of a transfer's task to its worker.

use std::io::{self, Read};
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(crate) struct Meter {
    total_bytes: u64,
    bytes: AtomicU64,
}

impl Meter {
    /// Creates a meter. It reports nothing if the total is 0.
    pub(crate) fn new(total_bytes: u64) -> Meter {
        Meter { total_bytes, ..Meter::default() }
    }

    pub(crate) fn add(&self, bytes: u64) {
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        // Each write costs more than a small object, so at least a mebibyte lies between two.
        let step = (self.total_bytes / 100).max(1 << 20);
        let total = self.total_bytes;
        let now = self.total_bytes.min(before + bytes);
        if now / step > before / step
            && let Some(path) = std::env::var_os("REMUDA_PROGRESS")
        {
            // The transfer goes on without its progress.
            let _ = std::fs::write(path, format!("{now}/{total}"));
        }
    }
}

/// Tells the user why nothing moves. A task does so through its progress, which the client reads.
pub(crate) fn say(text: String) {
    static LAST: Mutex<String> = Mutex::new(String::new());
    let mut last = LAST.lock();
    match std::env::var_os("REMUDA_PROGRESS") {
        Some(path) => drop(std::fs::write(path, format!("0/1 {text}"))),
        None if *last != text => {
            eprintln!("note: [{}] {text}", client::Code::TransferProgress.name())
        }
        None => {}
    }
    *last = text;
}

/// A reader that reports all that passes.
pub(crate) struct Metered<'a, R>(pub(crate) R, pub(crate) &'a Meter);

impl<R: Read> Read for Metered<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer).inspect(|count| self.1.add(*count as u64))
    }
}
