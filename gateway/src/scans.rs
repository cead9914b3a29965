//! Keeps the reports of recent jobs. A report advances only while somebody polls it.

use std::num::NonZero;
use std::sync::Arc;

use lru::LruCache;
use parking_lot::Mutex;
use remuda::Uuid;
use remuda::blocking::Job;
use remuda::view::{Report, Scan};
use tokio::time::Instant;

use crate::problem::Result;

const KEPT: NonZero<usize> = NonZero::new(32).unwrap();

/// A person and a job. A scan reads with the key that has begun it.
type Key = (String, Uuid);

#[derive(Debug)]
pub(crate) struct Scans(Mutex<LruCache<Key, Arc<Mutex<Option<Scan>>>>>);

impl Scans {
    pub(crate) fn new() -> Scans {
        Scans(Mutex::new(LruCache::new(KEPT)))
    }

    /// Reads a little further, or for a second if `wants_all`, and reports.
    pub(crate) fn report(&self, person: &str, job: &Job, wants_all: bool) -> Result<Report> {
        let kept = self.0.lock().get_or_insert((person.to_owned(), job.id()), Arc::default).clone();
        let mut kept = kept.lock();
        let began = Instant::now();
        let scan = match &mut *kept {
            Some(scan) => scan,
            none => none.insert(job.scan()?),
        };
        while wants_all && began.elapsed().as_secs() < 1 && !scan.is_complete() {
            scan.step()?;
        }
        Ok(scan.poll()?)
    }
}
