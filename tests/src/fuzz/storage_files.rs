//! Opens the damaged volumes and register logs of a storage node.

use std::path::Path;
use std::sync::{Arc, LazyLock};

use fake_disk::FakeDisk;
use proto::digest::Digest;
use proto::ids::RingVersion;
use proto::register::{Part, Tag};
use proto::status::BlockKind;
use storage::disk::{Disk, DiskLimits};
use storage::logic::Ticket;
use storage::logic::register_changes::{Change, Job, Recovered, Register};
use storage::logic::writes::Put;
use storage::registers::store::{Store, StoreLimits};

use super::damage::Image;

const FOLDER: &str = "/storage";

const BLOCKS: u8 = 12;

fn put(number: u8) -> Put {
    let content = vec![number; usize::from(number) * 40 + 1];
    let kind = BlockKind::Content;
    let block = Digest::of(kind, &content).block_id();
    Put { ticket: Ticket(0), block, kind, stamp: 1, replica_count: 0, content: content.into() }
}

/// Opens volumes with limits that give sealed volumes, and blocks in their own files.
fn open_volumes(files: &FakeDisk) -> Option<Disk> {
    let limits = DiskLimits {
        inline_bytes: 350,
        prepared_bytes: 256,
        file_threads: 1,
        volume_records: 5,
        reserve_bytes: 0,
        ..DiskLimits::default()
    };
    Disk::open(Arc::new(files.clone()), Path::new(FOLDER), limits).ok()
}

static VOLUMES: LazyLock<Image> = LazyLock::new(|| {
    let files = FakeDisk::default();
    let mut disk = open_volumes(&files).expect("an empty disk opens");
    (0..BLOCKS).for_each(|number| assert!(disk.store(vec![put(number)])[0].result.is_ok()));
    Image::of(&files)
});

/// Returns true if every block is still there. No read may return wrong bytes.
pub(super) fn run_volume(input: &[u8]) -> bool {
    let Some(mut disk) = open_volumes(&VOLUMES.damaged(input).disk()) else { return false };
    let is_stored = disk.store(vec![put(BLOCKS)])[0].result.is_ok();
    let is_readable = |put: &Put| {
        disk.reader()
            .read(put.block)
            .inspect(|block| assert_eq!(block.content, put.content))
            .is_ok()
    };
    assert!(!is_stored || is_readable(&put(BLOCKS)), "an acknowledged block is missing");
    (0..BLOCKS).map(put).filter(is_readable).count() == usize::from(BLOCKS)
}

fn open_registers(files: &FakeDisk) -> Option<(Store, Recovered)> {
    let limits = StoreLimits { prepared_bytes: 256, ..StoreLimits::default() };
    Store::open(Arc::new(files.clone()), Path::new(FOLDER), limits).ok()
}

fn change(store: &mut Store, change: Change) -> bool {
    store.store(vec![Job { ticket: Ticket(0), change }])[0].result.is_ok()
}

fn register(address: u64) -> Register {
    let tag = Tag { sequence: 1, writer: 1, operation: address };
    Register { address, tag, value: vec![7; address as usize * 5].into() }
}

static REGISTERS: LazyLock<Image> = LazyLock::new(|| {
    let files = FakeDisk::default();
    let (mut store, _) = open_registers(&files).expect("an empty disk opens");
    let part = Part(1);
    let version = RingVersion(2);
    let writes = (0..4).map(|first| Change::Keep(vec![register(first), register(first + 4)]));
    let moves =
        [Change::Seal { part, version }, Change::Forget { part, version, addresses: vec![1] }];
    writes.chain(moves).for_each(|it| assert!(change(&mut store, it)));
    Image::of(&files)
});

/// Returns true if the store takes a write. The write must then survive a restart.
pub(super) fn run_registers(input: &[u8]) -> bool {
    let files = REGISTERS.damaged(input).disk();
    let Some((mut store, _)) = open_registers(&files) else { return false };
    let is_stored = change(&mut store, Change::Keep(vec![register(20)]));
    let is_there = || {
        open_registers(&files).is_some_and(|(_, it)| it.registers.iter().any(|it| it.address == 20))
    };
    assert!(!is_stored || is_there(), "an acknowledged write is missing");
    is_stored
}
