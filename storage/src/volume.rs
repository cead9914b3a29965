//! The record format of volumes, and the scan that reads a volume after a crash.
//!
//! A volume is an append-only file of records. Each record starts with a checksummed 64-byte
//! header. A small block's content follows its header. A large block has its own file, which is
//! valid only if its record exists. Other records raise a block's stamp or delete a block.
//!
//! See `disk.rs` for when volumes are written, synced and sealed, and `index.rs` for block lookup.

use std::io;

use bytemuck::{Pod, Zeroable};
use node::files::File;
use proto::digest::verify;
use proto::ids::BlockId;
use proto::status::BlockKind;
use proto::wire::WireUuid;

/// The alignment of headers, which lets the scan find the next header after a bad record.
pub(crate) const ALIGNMENT: u64 = 64;

/// The size of a record header.
pub(crate) const HEAD_BYTES: u64 = size_of::<Head>() as u64;

const _: () = assert!(HEAD_BYTES == ALIGNMENT);

/// The first four bytes of every header.
const MAGIC: u32 = u32::from_le_bytes(*b"RBLK");

/// The record types, as stored on disk.
pub(crate) mod form {
    /// A block whose content follows the header.
    pub(crate) const INLINE: u8 = 0;
    /// A block with a file in the folder of the record's volume.
    pub(crate) const OWN_FILE: u8 = 1;
    /// A touch, which raises a block's stamp and replica count.
    pub(crate) const TOUCH: u8 = 2;
    /// The deletion of a block.
    pub(crate) const DELETE: u8 = 3;
    /// A block with a file in the folder of another volume.
    pub(crate) const FILE_ELSEWHERE: u8 = 4;
}

/// A record header. It includes its volume and offset, so that bytes inside a block, or leftovers
/// of an earlier file, are never mistaken for a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Pod, Zeroable)]
#[repr(C, packed)]
struct Head {
    magic: u32,
    kind: u8,
    form: u8,
    replica_count: u8,
    reserved: u8,
    volume: u32,
    /// The block's length.
    length: u32,
    block: WireUuid,
    stamp: u64,
    /// The offset of this header in the volume.
    offset: u64,
    /// The offset at which this record's write began. All earlier bytes were synced by then.
    write_offset: u64,
    /// For a delete, the volume of the deleted record. For `FILE_ELSEWHERE`, the volume whose
    /// folder holds the file.
    other_volume: u32,
    /// The CRC-32C of the preceding fields.
    checksum: u32,
}

/// The content of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RecordBody {
    /// Stores a block.
    Block(Entry),
    /// Raises the values of a block that an earlier record stored.
    Touch {
        /// The new stamp, which is never lower than the old one.
        stamp: u64,
        /// The new replica count, which is never lower than the old one.
        replica_count: u8,
    },
    /// Deletes a block's record in one volume. Records of the same block in other volumes are
    /// unaffected, so compaction may move the delete after a later put.
    Delete {
        /// The volume of the deleted record.
        about: u32,
    },
}

/// A record of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) block: BlockId,
    /// The offset of the record's header in the volume.
    pub(crate) offset: u64,
    pub(crate) what: RecordBody,
}

impl Record {
    /// Returns the record's size, including padding.
    fn bytes(&self) -> u64 {
        match &self.what {
            RecordBody::Block(entry) => entry.record_bytes(),
            RecordBody::Touch { .. } | RecordBody::Delete { .. } => HEAD_BYTES,
        }
    }
}

/// Returns the size of the content after a block's header, including padding.
pub(crate) fn content_bytes(entry: &Entry) -> u64 {
    match entry.place {
        BlockLocation::Inline { .. } => u64::from(entry.length).next_multiple_of(ALIGNMENT),
        BlockLocation::OwnFile { .. } => 0,
    }
}

/// Records that are appended to a volume in one write.
#[derive(Debug)]
pub(crate) struct Batch {
    volume: u32,
    write_offset: u64,
    pub(crate) bytes: Vec<u8>,
    pub(crate) records: Vec<Record>,
    /// The damaged blocks that this batch deletes, with their former index entries.
    pub(crate) forgotten: Vec<(BlockId, Entry)>,
}

/// The data for a new block record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Draft<'a> {
    pub(crate) block: BlockId,
    pub(crate) kind: BlockKind,
    /// The block's length.
    pub(crate) length: u32,
    pub(crate) stamp: u64,
    pub(crate) replica_count: u8,
    pub(crate) bytes: Bytes<'a>,
}

/// The location of a [`Draft`]'s content.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Bytes<'a> {
    /// The content follows the header.
    Inline(&'a [u8]),
    /// The content is in a file in this volume's folder.
    OwnFile(u32),
}

impl Batch {
    /// Starts a batch for `volume` at `write_offset`. Clears and reuses `buffer`.
    pub(crate) fn new(volume: u32, write_offset: u64, mut buffer: Vec<u8>) -> Batch {
        buffer.clear();
        Batch { volume, write_offset, bytes: buffer, records: Vec::new(), forgotten: Vec::new() }
    }

    fn offset(&self) -> u64 {
        self.write_offset + self.bytes.len() as u64
    }

    /// Adds a block.
    pub(crate) fn block(&mut self, draft: &Draft<'_>) {
        let Draft { block, kind, length, stamp, replica_count, bytes } = *draft;
        let (place, content) = match bytes {
            // `Disk::open` limits the volume size, so the offset fits.
            Bytes::Inline(content) => {
                (BlockLocation::Inline { offset: (self.offset() / ALIGNMENT) as u32 }, content)
            }
            Bytes::OwnFile(folder) => (BlockLocation::OwnFile { folder }, &[][..]),
        };
        let volume = self.volume;
        let entry = Entry { kind, replica_count, volume, place, length, stamp, touched: NO_TOUCH };
        self.record(block, RecordBody::Block(entry));
        self.bytes.extend_from_slice(content);
        self.bytes.resize(self.bytes.len().next_multiple_of(ALIGNMENT as usize), 0);
    }

    /// Adds a touch record.
    pub(crate) fn touch(&mut self, block: BlockId, stamp: u64, replica_count: u8) {
        self.record(block, RecordBody::Touch { stamp, replica_count });
    }

    /// Adds a delete for the block's record in volume `about`.
    pub(crate) fn delete(&mut self, block: BlockId, about: u32) {
        self.record(block, RecordBody::Delete { about });
    }

    fn record(&mut self, block: BlockId, what: RecordBody) {
        let offset = self.offset();
        let fields = Fields::of(self.volume, &what);
        let mut head = Head {
            magic: MAGIC,
            kind: fields.kind,
            form: fields.form,
            replica_count: fields.replica_count,
            reserved: 0,
            volume: self.volume,
            length: fields.length,
            block: block.to_wire(),
            stamp: fields.stamp,
            offset,
            write_offset: self.write_offset,
            other_volume: fields.other_volume,
            checksum: 0,
        };
        head.checksum = checksum_of(&head);
        self.bytes.extend_from_slice(bytemuck::bytes_of(&head));
        self.records.push(Record { block, offset, what });
    }
}

fn checksum_of(head: &Head) -> u32 {
    let bytes = bytemuck::bytes_of(head);
    crc32c::crc32c(&bytes[..bytes.len() - size_of::<u32>()])
}

/// A parsed header that is valid at its offset.
struct ParsedRecord {
    record: Record,
    write_offset: u64,
}

fn head_at(bytes: &[u8], volume: u32, offset: u64) -> Option<ParsedRecord> {
    let bytes = bytes.get(..size_of::<Head>())?;
    let head: Head = bytemuck::pod_read_unaligned(bytes);
    let Head { magic, checksum, .. } = head;
    if magic != MAGIC || checksum != checksum_of(&head) {
        return None;
    }
    let own_volume = head.volume;
    let own_offset = head.offset;
    let write_offset = head.write_offset;
    if own_volume != volume || own_offset != offset || write_offset > offset {
        return None;
    }
    let fields = Fields {
        form: head.form,
        kind: head.kind,
        replica_count: head.replica_count,
        length: head.length,
        stamp: head.stamp,
        other_volume: head.other_volume,
    };
    let what = fields.what(volume, offset)?;
    Some(ParsedRecord {
        record: Record { block: BlockId::from(head.block), offset, what },
        write_offset,
    })
}

/// The fields that record headers and table items share.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Fields {
    pub(crate) form: u8,
    pub(crate) kind: u8,
    pub(crate) replica_count: u8,
    pub(crate) length: u32,
    pub(crate) stamp: u64,
    pub(crate) other_volume: u32,
}

impl Fields {
    /// Decodes the fields of a record at `offset` in `volume`.
    pub(crate) fn what(&self, volume: u32, offset: u64) -> Option<RecordBody> {
        let Fields { replica_count, stamp, other_volume, .. } = *self;
        let place = match self.form {
            form::INLINE => {
                BlockLocation::Inline { offset: u32::try_from(offset / ALIGNMENT).ok()? }
            }
            form::OWN_FILE => BlockLocation::OwnFile { folder: volume },
            form::FILE_ELSEWHERE => BlockLocation::OwnFile { folder: other_volume },
            form::TOUCH => return Some(RecordBody::Touch { stamp, replica_count }),
            form::DELETE => return Some(RecordBody::Delete { about: other_volume }),
            _ => return None,
        };
        let kind = BlockKind::from_wire(self.kind)?;
        let length = self.length;
        let touched = NO_TOUCH;
        Some(RecordBody::Block(Entry {
            kind,
            replica_count,
            volume,
            place,
            length,
            stamp,
            touched,
        }))
    }

    /// Returns the fields of a record in `volume`.
    pub(crate) fn of(volume: u32, what: &RecordBody) -> Fields {
        match *what {
            RecordBody::Block(Entry { kind, replica_count, place, length, stamp, .. }) => {
                let (form, other_volume) = match place {
                    BlockLocation::Inline { .. } => (form::INLINE, 0),
                    BlockLocation::OwnFile { folder } if folder == volume => (form::OWN_FILE, 0),
                    BlockLocation::OwnFile { folder } => (form::FILE_ELSEWHERE, folder),
                };
                Fields { form, kind: kind.to_wire(), replica_count, length, stamp, other_volume }
            }
            RecordBody::Touch { stamp, replica_count } => {
                Fields { form: form::TOUCH, stamp, replica_count, ..Fields::default() }
            }
            RecordBody::Delete { about } => {
                Fields { form: form::DELETE, other_volume: about, ..Fields::default() }
            }
        }
    }
}

/// The state of a volume that is being scanned.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent {
    /// A later volume exists, so this one was truncated and synced. Every bad record is damage.
    Sealed,
    /// This is the last volume, and its last write may be torn.
    Tail,
}

/// How thoroughly a scan checks a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Check {
    /// Only the record headers.
    Heads,
    /// The headers and the digests of inline blocks.
    Contents,
}

/// The result of scanning a volume.
#[derive(Debug, Default)]
pub(crate) struct Scan {
    /// The records that passed the checks.
    pub(crate) good: Vec<Record>,
    /// The offset of the next record. Later bytes were never acknowledged.
    pub(crate) end: u64,
    /// The offset at which the last write began. All earlier bytes were synced.
    pub(crate) last_write: u64,
    /// The number of bad records that had been synced, which is known from a later write.
    pub(crate) damaged: u64,
}

/// Reads a volume from its start and checks every record.
///
/// # Errors
/// Fails if the volume cannot be read.
pub(crate) fn scan(file: &dyn File, volume: u32, extent: Extent, check: Check) -> io::Result<Scan> {
    let length = file.len()?;
    let mut good: Vec<Record> = Vec::new();
    let mut bad: Vec<u64> = Vec::new();
    // All bytes before this offset were synced, and so acknowledged.
    let mut synced = match extent {
        Extent::Sealed => length,
        Extent::Tail => 0,
    };
    let mut end = 0;
    let mut at = 0;
    let mut content = Vec::new();
    while at < length {
        let mut head = [0; size_of::<Head>()];
        let read = file.read_at(&mut head, at)?;
        let Some(found) = head_at(&head[..read], volume, at) else {
            bad.push(at);
            match next_head(file, volume, at + ALIGNMENT, length)? {
                Some(next) => at = next,
                None => break,
            }
            continue;
        };
        synced = synced.max(found.write_offset);
        let next = at.saturating_add(found.record.bytes());
        if check == Check::Heads || is_content_good(file, &found.record, &mut content)? {
            good.push(found.record);
            end = next;
        } else {
            bad.push(at);
        }
        at = next;
    }
    // The volume ends at the first bad record of the last write: the rest belongs to the same
    // write, which was never acknowledged. The record that shows where the last write began comes
    // after every damaged record, so `end` is never before the damage.
    if let Some(&cut) = bad.iter().find(|&&offset| offset >= synced) {
        good.retain(|record| record.offset < cut);
        end = cut;
    }
    let damaged = bad.iter().filter(|&&offset| offset < synced).count() as u64;
    Ok(Scan { good, end, last_write: synced, damaged })
}

fn is_content_good(file: &dyn File, record: &Record, content: &mut Vec<u8>) -> io::Result<bool> {
    let RecordBody::Block(entry @ Entry { place: BlockLocation::Inline { .. }, .. }) = &record.what
    else {
        return Ok(true);
    };
    content.clear();
    read_content(file, record.offset, entry, content)?;
    Ok(verify(entry.kind, record.block, content).is_ok())
}

/// Appends the content of the block whose header is at `offset`. The content is incomplete if the
/// volume ends early, or if the recorded length is impossibly large.
pub(crate) fn read_content(
    file: &dyn File,
    offset: u64,
    entry: &Entry,
    content: &mut Vec<u8>,
) -> io::Result<()> {
    let length = entry.length as usize;
    if length > proto::limits::WHOLE_FILE_BYTES {
        return Ok(());
    }
    file.append_at(content, length, offset + HEAD_BYTES)
}

/// The number of bytes read at once when searching for the next header.
const WINDOW_BYTES: usize = 1 << 20;

fn next_head(file: &dyn File, volume: u32, from: u64, length: u64) -> io::Result<Option<u64>> {
    let mut window = vec![0; WINDOW_BYTES];
    let mut at = from;
    while at < length {
        let read = file.read_at(&mut window, at)?;
        for (position, bytes) in window[..read].chunks_exact(ALIGNMENT as usize).enumerate() {
            if !bytes.starts_with(&MAGIC.to_le_bytes()) {
                continue;
            }
            let offset = at + position as u64 * ALIGNMENT;
            if head_at(bytes, volume, offset).is_some() {
                return Ok(Some(offset));
            }
        }
        if read < window.len() {
            break;
        }
        at += read as u64;
    }
    Ok(None)
}

/// The location of a block's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BlockLocation {
    /// In the volume, after the record's header.
    Inline {
        /// The offset of the header, in units of [`crate::volume::ALIGNMENT`].
        offset: u32,
    },
    OwnFile {
        /// The volume whose folder holds the file. The block was first recorded in this volume.
        folder: u32,
    },
}

/// The metadata of a durable block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub(crate) kind: BlockKind,
    /// The required number of replicas, or 0 for the cluster's default.
    pub(crate) replica_count: u8,
    /// The volume that holds the block's record.
    pub(crate) volume: u32,
    pub(crate) place: BlockLocation,
    /// The block's length in bytes.
    pub(crate) length: u32,
    /// The last garbage collection round in which the block was stored or requested.
    pub(crate) stamp: u64,
    /// The volume that holds the block's latest touch, or [`NO_TOUCH`] if the block's own record is
    /// up to date.
    pub(crate) touched: u32,
}

/// The value of [`Entry::touched`] for a block without a touch record.
pub(crate) const NO_TOUCH: u32 = u32::MAX;

impl Entry {
    /// Returns the size of the block's record in the volume, including padding.
    pub(crate) fn record_bytes(&self) -> u64 {
        HEAD_BYTES + content_bytes(self)
    }

    /// Returns true if both entries have the same location.
    pub(crate) fn has_same_location(&self, other: &Entry) -> bool {
        self.volume == other.volume && self.place == other.place
    }
}
