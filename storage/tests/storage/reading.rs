//! Tests the listing in the order of the disk, and reads of proven ranges.

use std::path::Path;

use node::files::Files;
use proto::digest::Digest;
use proto::ids::BlockId;
use proto::proof::{PIECE_BYTES, verify_range};
use proto::status::BlockKind;
use storage::disk::{DiskCursor, DiskLimits, ReadError};
use storage::logic::writes::Put;

use crate::disk::{LIMITS, new_files, open, put};

fn put_of(content: Vec<u8>) -> Put {
    let kind = BlockKind::Content;
    let block = Digest::of(kind, &content).block_id();
    Put { block, kind, content: content.into(), ..put(1) }
}

#[test]
fn listings_give_each_block_once_in_the_order_of_its_write() {
    let limits = DiskLimits { volume_bytes: 200_000, volume_records: 1_000, ..LIMITS };
    let mut disk = open(&new_files(), limits);
    // More than one lock of the index covers.
    let puts = Vec::from_iter((0..5_000u32).map(|number| put_of(number.to_le_bytes().into())));
    let written = Vec::from_iter(puts.iter().map(|put| put.block));
    disk.store(puts);
    let list = |start: DiskCursor, limit: usize| {
        let mut blocks = Vec::new();
        let mut cursor = Some(start);
        while let Some(listing) = cursor.map(|cursor| disk.reader().list_on_disk(cursor, limit)) {
            assert!(listing.held.len() <= limit && listing.total == 5_000);
            blocks.extend(listing.held.iter().map(|held| held.block));
            cursor = listing.next;
        }
        blocks
    };
    for limit in [333, 2_500, 5_000, 9_999] {
        assert!(list(DiskCursor::Start, limit) == written, "{limit}");
    }
    assert!(list(DiskCursor::Near(BlockId(written[4_000].0 - 1)), 333) == written[4_001..]);
}

#[test]
fn a_range_is_proven_and_damage_is_found_with_or_without_a_kept_proof() {
    let length = 3 * PIECE_BYTES + 9;
    let put = put_of((0..length).map(|at| (at % 251) as u8).collect());
    let block = put.block;
    for has_proof in [false, true] {
        let files = new_files();
        let mut disk = open(&files, LIMITS);
        disk.store(vec![put.clone()]);
        let reader = disk.reader();
        for odd in [1..PIECE_BYTES, 0..9, 0..0, 0..4 * PIECE_BYTES] {
            assert_eq!(reader.read_range(block, odd), Err(ReadError::Range));
        }
        if has_proof {
            for range in [0..PIECE_BYTES, 2 * PIECE_BYTES..length] {
                let found = reader.read_range(block, range.clone()).unwrap();
                assert!(found.content == put.content[range.clone()]);
                assert!(verify_range(block, length, range.start, &found.content, &found.proof));
            }
        }
        let folder = Path::new("/data/volumes/00000000");
        files.flip_bit(&folder.join(&files.list(folder).unwrap()[0]), 5, 0);
        assert_eq!(reader.read_range(block, 0..PIECE_BYTES), Err(ReadError::Damaged));
        assert_eq!(reader.read_range(block, 0..PIECE_BYTES), Err(ReadError::NotFound));
    }
}
