//! A file that says how far the register log was synced. The log alone cannot tell damage in its last
//! write from a crash, nor its own loss from a first start.
//!
//! It is synced after the log, and before a change is acknowledged. A torn marker only proves less.

use std::io;

use node::files::File;

/// It lies in the data folder, so that the loss of the log's whole folder shows too.
pub(super) const MARKER: &str = "has-registers";

/// A place in the logs. A rewritten log has a higher number.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    pub(super) log: u32,
    pub(super) offset: u64,
}

impl Position {
    /// Returns `None` unless the marker has a whole position.
    pub(super) fn read(marker: &dyn File) -> Option<Position> {
        let mut bytes = [0; 16];
        marker.read_at(&mut bytes, 0).ok()?;
        let (log, rest) = bytes.split_first_chunk()?;
        let found = Position {
            log: u32::from_le_bytes(*log),
            offset: u64::from_le_bytes(*rest.first_chunk()?),
        };
        (found.encode() == bytes).then_some(found)
    }

    pub(super) fn write(self, marker: &dyn File) -> io::Result<()> {
        if Position::read(marker) == Some(self) {
            return Ok(());
        }
        marker.write_all_at(&self.encode(), 0)?;
        marker.sync_data()
    }

    fn encode(self) -> Vec<u8> {
        let mut bytes = [&self.log.to_le_bytes()[..], &self.offset.to_le_bytes()].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        bytes
    }
}
