//! The record format of the register log.
//!
//! A record is an 80-byte header followed by the value, padded to a multiple of 8 bytes. A checksum
//! covers both. The header includes its log number and offset, so that leftovers of an earlier
//! file, or bytes inside a value, are never mistaken for a record.

use bytemuck::{Pod, Zeroable};
use proto::ids::RingVersion;
use proto::limits;
use proto::register::{Part, Tag};
use proto::wire::WireUuid;

/// The alignment of records in the log.
pub(super) const ALIGNMENT: usize = 8;

/// The size of a record header.
pub(super) const HEAD_BYTES: usize = size_of::<Head>();
const _: () = assert!(HEAD_BYTES.is_multiple_of(ALIGNMENT));

/// The first four bytes of every header.
pub(super) const MAGIC: [u8; 4] = *b"RREG";

const KEEP: u8 = 1;
const SEAL: u8 = 2;
const FORGET: u8 = 3;

/// A record header.
#[derive(Clone, Copy, Default, Pod, Zeroable)]
#[repr(C, packed)]
struct Head {
    magic: [u8; 4],
    kind: u8,
    reserved: [u8; 3],
    /// The number of the log.
    log: u32,
    /// The length of the value.
    length: u32,
    /// The offset of this header in the log.
    offset: u64,
    /// The offset at which this record's write began. All earlier bytes were synced by then.
    write_offset: u64,
    /// The register's address, or the shard for a seal.
    address: u64,
    /// The tag's sequence number, or the ring version for a seal.
    sequence: u64,
    writer: WireUuid,
    operation: u64,
    reserved_too: u32,
    /// The CRC-32C of the preceding fields and the value.
    checksum: u32,
}

/// The content of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Entry<'a> {
    /// A register's value.
    Keep { address: u64, tag: Tag, value: &'a [u8] },
    /// A shard is sealed for this version and all older ones.
    Seal { part: Part, version: RingVersion },
    /// A register is deleted.
    Forget { address: u64 },
}

/// Returns the size of a record with a value of `length` bytes.
pub(super) const fn record_bytes(length: usize) -> u64 {
    (HEAD_BYTES + length.next_multiple_of(ALIGNMENT)) as u64
}

/// Records that are appended to a log in one write.
#[derive(Debug)]
pub(super) struct Batch {
    log: u32,
    write_offset: u64,
    pub(super) bytes: Vec<u8>,
}

impl Batch {
    pub(super) fn new(log: u32, write_offset: u64) -> Batch {
        Batch { log, write_offset, bytes: Vec::new() }
    }

    /// Adds a record. The size limit on values ensures that their length fits in 32 bits.
    pub(super) fn push(&mut self, entry: &Entry<'_>) {
        let mut head = Head {
            magic: MAGIC,
            log: self.log,
            offset: self.write_offset + self.bytes.len() as u64,
            write_offset: self.write_offset,
            ..Head::default()
        };
        let mut content: &[u8] = &[];
        match *entry {
            Entry::Keep { address, tag, value } => {
                (head.kind, head.address, head.length) = (KEEP, address, value.len() as u32);
                head.sequence = tag.sequence;
                head.writer = WireUuid::new(tag.writer);
                head.operation = tag.operation;
                content = value;
            }
            Entry::Seal { part, version } => {
                (head.kind, head.address, head.sequence) = (SEAL, u64::from(part.0), version.0);
            }
            Entry::Forget { address } => (head.kind, head.address) = (FORGET, address),
        }
        head.checksum = checksum_of(&head, content);
        self.bytes.extend_from_slice(bytemuck::bytes_of(&head));
        self.bytes.extend_from_slice(content);
        self.bytes.resize(self.bytes.len().next_multiple_of(ALIGNMENT), 0);
    }
}

fn checksum_of(head: &Head, content: &[u8]) -> u32 {
    let bytes = bytemuck::bytes_of(head);
    let covered = bytes.split_last_chunk::<4>().map_or(bytes, |(covered, _)| covered);
    crc32c::crc32c_append(crc32c::crc32c(covered), content)
}

/// Returns the value length from the header in `bytes`, or `None` if there is no header for this
/// log and offset.
pub(super) fn announced(bytes: &[u8], log: u32, offset: u64) -> Option<usize> {
    let head: Head = bytemuck::try_pod_read_unaligned(bytes.get(..HEAD_BYTES)?).ok()?;
    let own_log = head.log;
    let own_offset = head.offset;
    let length = head.length as usize;
    let is_here = head.magic == MAGIC && own_log == log && own_offset == offset;
    (is_here && length <= limits::REGISTER_VALUE_BYTES).then_some(length)
}

/// Parses a record, and returns it with the offset at which its write began. Returns `None` if the
/// record is invalid.
pub(super) fn record_at(bytes: &[u8], log: u32, offset: u64) -> Option<(Entry<'_>, u64)> {
    let length = announced(bytes, log, offset)?;
    let head: Head = bytemuck::try_pod_read_unaligned(bytes.get(..HEAD_BYTES)?).ok()?;
    let value = bytes.get(HEAD_BYTES..)?.get(..length)?;
    let checksum = head.checksum;
    let write_offset = head.write_offset;
    if checksum != checksum_of(&head, value) || write_offset > offset {
        return None;
    }
    let entry = match head.kind {
        KEEP => {
            let sequence = head.sequence;
            let operation = head.operation;
            let tag = Tag { sequence, writer: head.writer.value(), operation };
            Entry::Keep { address: head.address, tag, value }
        }
        SEAL => {
            let part = Part(u32::try_from(head.address).ok()?);
            Entry::Seal { part, version: RingVersion(head.sequence) }
        }
        FORGET => Entry::Forget { address: head.address },
        _ => return None,
    };
    Some((entry, write_offset))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_parses_only_at_its_own_log_and_offset() {
        let tag = Tag { sequence: 7, writer: 1 << 100, operation: 3 };
        let entries = [
            Entry::Keep { address: u64::MAX, tag, value: b"seventeen letters" },
            Entry::Seal { part: Part(255), version: RingVersion(9) },
            Entry::Keep { address: 0, tag: Tag::default(), value: b"" },
            Entry::Forget { address: 5 },
        ];
        let mut batch = Batch::new(3, 4096);
        entries.iter().for_each(|entry| batch.push(entry));
        let mut at = 0;
        for entry in entries {
            let bytes = &batch.bytes[at..];
            let offset = 4096 + at as u64;
            assert_eq!(record_at(bytes, 3, offset), Some((entry, 4096)));
            assert_eq!(record_at(bytes, 4, offset), None, "another log");
            assert_eq!(record_at(bytes, 3, offset + 8), None, "another place");
            let length = announced(bytes, 3, offset).unwrap();
            assert_eq!(
                record_at(&bytes[..HEAD_BYTES + length - length.min(1)], 3, offset).is_some(),
                length == 0
            );
            at += record_bytes(length) as usize;
        }
        assert_eq!(at, batch.bytes.len());
    }

    #[test]
    fn every_flipped_bit_is_detected() {
        let mut batch = Batch::new(0, 0);
        let tag = Tag { sequence: 1, writer: 2, operation: 3 };
        batch.push(&Entry::Keep { address: 1, tag, value: b"12345678" });
        for bit in 0..batch.bytes.len() * 8 {
            let mut bytes = batch.bytes.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(record_at(&bytes, 0, 0), None, "bit {bit}");
        }
    }
}
