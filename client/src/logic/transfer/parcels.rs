//! The `block_put` records of one block, which any thread can fill with its content.

use proto::messages::file::BlockPut;
use proto::record::encode_head;

/// A record for each replica. Their heads are blank, because the nodes may change while the block is read.
#[derive(Debug)]
pub(crate) struct Parcels {
    records: Vec<Vec<u8>>,
    /// The length of the block.
    length: usize,
}

impl Parcels {
    /// Makes `count` records for a block of about `length` bytes, which `append` adds to the first.
    pub(crate) fn pack(
        length: usize,
        count: usize,
        append: impl FnOnce(&mut Vec<u8>) -> Result<(), String>,
    ) -> Result<Parcels, String> {
        let mut record = encode_head(&BlockPut::default(), &[length]);
        let head_length = record.len();
        append(&mut record)?;
        Ok(Parcels { length: record.len() - head_length, records: vec![record; count] })
    }

    pub(super) fn length(&self) -> u64 {
        self.length as u64
    }

    /// Takes a record, and gives it this head.
    pub(super) fn address(&mut self, head: &BlockPut) -> Option<Vec<u8>> {
        let mut record = self.records.pop()?;
        // The content moves only for the rare head that is longer than a blank one.
        record.splice(..record.len() - self.length, encode_head(head, &[self.length]));
        Some(record)
    }
}
