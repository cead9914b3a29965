//! The handler table for changes that the log stores as wire records.
//!
//! A handler decodes a record and returns the change. A master calls it when the request arrives,
//! so that no malformed record reaches the log, and again in `apply`. Once released, a handler must
//! never change which records it accepts or how it applies them. See `CONTRIBUTING.md`.

use proto::ids::LogIndex;
use proto::messages::job::JobsRead;
use proto::record::{Message, Record, RecordError};

use super::cluster::Cluster;
use super::commands::Output;
use super::read_jobs;

/// The entry that is being applied.
#[derive(Clone, Copy, Debug)]
pub(super) struct Entry {
    pub(super) index: LogIndex,
    pub(super) log_time_us: u64,
}

/// A decoded request, ready to be applied.
pub(super) type Change = Box<dyn FnOnce(&mut Cluster, Entry) -> Output>;

/// Decodes a request. Returns the data format that introduced it, and its change.
pub(super) fn read(record: &Record<'_>) -> Result<(u32, Change), RecordError> {
    Ok(match record.message_type() {
        JobsRead::TYPE => (2, read_jobs::handle(record)?),
        message_type => return Err(RecordError::UnknownType { message_type }),
    })
}

/// Applies a record from the log.
pub(super) fn apply(cluster: &mut Cluster, entry: Entry, record: &[u8]) -> Output {
    match Record::first(record).and_then(|record| read(&record)) {
        Ok((_, change)) => change(cluster, entry),
        Err(error) => error.into(),
    }
}
