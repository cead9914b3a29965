//! Tests the block cache against a counting origin: shared fetches, verification and eviction.

use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::{Receiver, Sender};

use client::Named;
use proto::digest::Digest;
use proto::ids::{FileId, JobId};
use proto::status::BlockKind;

use super::*;
use crate::logic::inputs::ResolvedInput;
use crate::remote_store::BlockCallback;
use crate::remote_store::Lengths;

/// A fake origin that serves blocks from a map and counts requests.
struct FakeStore {
    blocks: BTreeMap<BlockName, Bytes>,
    asked: AtomicU64,
    /// If set, each fetch waits for one message.
    gate: Option<Mutex<Receiver<()>>>,
    is_closed: AtomicBool,
}

impl FakeStore {
    fn new(contents: &[&[u8]]) -> (Arc<FakeStore>, Vec<BlockName>) {
        FakeStore::with_gate(contents, None)
    }

    fn with_gate(
        contents: &[&[u8]],
        gate: Option<Receiver<()>>,
    ) -> (Arc<FakeStore>, Vec<BlockName>) {
        let name = |content: &&[u8]| {
            BlockName::content(Digest::of(BlockKind::Content, content).block_id())
        };
        let names: Vec<BlockName> = contents.iter().map(name).collect();
        let bytes = contents.iter().map(|content| Bytes::copy_from_slice(content));
        let blocks = names.iter().copied().zip(bytes).collect();
        let gate = gate.map(Mutex::new);
        let (asked, is_closed) = (AtomicU64::new(0), AtomicBool::new(false));
        (Arc::new(FakeStore { blocks, asked, gate, is_closed }), names)
    }

    fn asked(&self) -> u64 {
        self.asked.load(Ordering::SeqCst)
    }
}

impl RemoteStore for FakeStore {
    fn blocks(&self, names: &[BlockName], _: &Lengths, give: BlockCallback<'_>) {
        for name in names {
            self.asked.fetch_add(1, Ordering::SeqCst);
            if let Some(gate) = &self.gate {
                gate.lock().recv().unwrap();
            }
            if self.is_closed.load(Ordering::SeqCst) {
                give(*name, Err(RemoteError::Failed("closed".to_owned())));
            } else {
                give(*name, self.blocks.get(name).cloned().ok_or(RemoteError::Absent));
            }
        }
    }

    fn length(&self, _: FileId) -> Result<u64, RemoteError> {
        Err(RemoteError::Absent)
    }

    fn name(&self, _: &str) -> Result<Named, RemoteError> {
        Err(RemoteError::Absent)
    }

    fn names(&self, _: &str) -> Result<(Vec<Named>, bool), RemoteError> {
        Ok((Vec::new(), false))
    }

    fn inputs(&self, _: JobId) -> Result<Vec<(String, ResolvedInput)>, RemoteError> {
        Err(RemoteError::Absent)
    }
}

fn open(folder: &Path, limit: u64, shelf: &Arc<FakeStore>) -> Arc<Blocks> {
    let (cache, _, found) = Cache::open(folder).unwrap();
    let origin: Arc<dyn RemoteStore> = Arc::<FakeStore>::clone(shelf);
    let workers = ThreadPool::start("test-fetch", 2, 100).unwrap();
    Arc::new(Blocks::new(cache, found, limit, origin, workers))
}

/// Waits until the blocks are on disk, which happens after their readers are answered.
fn settle(blocks: &Blocks, names: &[BlockName]) {
    while !names.iter().all(|name| blocks.state().on_disk.peek(*name).is_some()) {
        std::thread::yield_now();
    }
}

/// Returns the paths of the cache files in `folder`.
fn files(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder.join("blocks-2")).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

#[test]
fn many_readers_share_one_fetch() {
    let place = tempfile::tempdir().unwrap();
    let (advance, gate): (Sender<()>, _) = channel();
    let (shelf, names) = FakeStore::with_gate(&[b"content"], Some(gate));
    let blocks = open(place.path(), 1 << 20, &shelf);
    let (sender, answers) = channel();
    blocks.fetch_ahead([names[0]]);
    for _ in 0..50 {
        let sender = sender.clone();
        blocks.fetch(names[0], move |fetched| sender.send(fetched.unwrap()).unwrap());
    }
    advance.send(()).unwrap();
    for _ in 0..50 {
        assert_eq!(*answers.recv().unwrap(), *b"content");
    }
    assert_eq!(shelf.asked(), 1);
    assert_eq!(blocks.try_read(names[0], 7, &(3..7)).unwrap(), "tent");
    assert_eq!(blocks.try_read(names[0], 7, &(3..8)), None, "behind its end");
    assert_eq!(blocks.counters().fetched, 1);
}

#[test]
fn a_failure_is_reported_and_not_cached() {
    let place = tempfile::tempdir().unwrap();
    let (shelf, names) = FakeStore::new(&[b"content"]);
    let blocks = open(place.path(), 1 << 20, &shelf);
    shelf.is_closed.store(true, Ordering::SeqCst);
    assert_eq!(blocks.fetch_and_wait(names[0]), Err(Refusal::Unavailable));
    shelf.is_closed.store(false, Ordering::SeqCst);
    assert_eq!(*blocks.fetch_and_wait(names[0]).unwrap(), *b"content");
    let unknown = BlockName::content(proto::ids::BlockId(1));
    assert_eq!(blocks.fetch_and_wait(unknown), Err(Refusal::NoEntry));
}

#[test]
fn after_a_restart_only_verified_blocks_are_used() {
    let place = tempfile::tempdir().unwrap();
    let (shelf, names) = FakeStore::new(&[b"good content", b"bad content"]);
    let blocks = open(place.path(), 1 << 20, &shelf);
    for name in &names {
        blocks.fetch_and_wait(*name).unwrap();
    }
    settle(&blocks, &names);
    drop(blocks);

    for path in files(place.path()) {
        let content = std::fs::read(&path).unwrap();
        if content.starts_with(b"bad") {
            std::fs::write(&path, [b"BAD", &content[3..]].concat()).unwrap();
        }
    }
    let blocks = open(place.path(), 1 << 20, &shelf);
    assert_eq!(blocks.try_read(names[0], 12, &(0..4)), None, "nobody has checked it yet");
    assert_eq!(blocks.try_read(names[1], 11, &(0..4)), None);
    assert_eq!(*blocks.fetch_and_wait(names[0]).unwrap(), *b"good content");
    assert_eq!(shelf.asked(), 2, "it was still on the disk");
    assert_eq!(*blocks.fetch_and_wait(names[1]).unwrap(), *b"bad content");
    assert_eq!((shelf.asked(), blocks.counters().damaged), (3, 1));
}

/// A reader with a wrong length must not mistake part of a block for all of it.
#[test]
fn a_block_of_another_length_is_not_read_in_parts() {
    let place = tempfile::tempdir().unwrap();
    let (shelf, names) = FakeStore::new(&[b"content"]);
    let blocks = open(place.path(), 1 << 20, &shelf);
    blocks.fetch_and_wait(names[0]).unwrap();
    settle(&blocks, &names[..1]);
    let read = |length| blocks.try_read(names[0], length, &(0..4));
    assert_eq!((read(7).as_deref(), read(4), read(8)), (Some(&b"cont"[..]), None, None));
    blocks.state().recent = Lru::new(RECENT_BYTES);
    let read = |length| blocks.try_read(names[0], length, &(0..4));
    assert_eq!((read(7).as_deref(), read(4), read(8)), (Some(&b"cont"[..]), None, None));
    // A fetch returns the whole block, although a part could be read at once.
    assert_eq!(*blocks.fetch_and_wait(names[0]).unwrap(), *b"content");
}

#[test]
fn blocks_requested_together_are_fetched_once() {
    let place = tempfile::tempdir().unwrap();
    let contents: Vec<Vec<u8>> = (0..100u8).map(|number| vec![number; 10]).collect();
    let contents: Vec<&[u8]> = contents.iter().map(Vec::as_slice).collect();
    let (shelf, names) = FakeStore::new(&contents);
    let blocks = open(place.path(), 1 << 20, &shelf);
    blocks.fetch_ahead(names.iter().copied().take(40));
    blocks.fetch_together(names.iter().copied());
    for (name, content) in names.iter().zip(contents) {
        assert_eq!(*blocks.fetch_and_wait(*name).unwrap(), *content);
    }
    assert_eq!(shelf.asked(), 100);
    settle(&blocks, &names);
    blocks.fetch_together(names.iter().copied());
    assert_eq!(shelf.asked(), 100, "all are here");
    assert!(files(place.path()).len() < 20, "small ones share files");
    drop(blocks);
    let blocks = open(place.path(), 1 << 20, &shelf);
    assert_eq!(*blocks.fetch_and_wait(names[70]).unwrap(), [70; 10]);
    assert_eq!(blocks.try_read(names[70], 10, &(2..4)).unwrap(), [70; 2][..]);
    assert_eq!(shelf.asked(), 100, "they are on the disk");
}

#[test]
fn the_disk_cache_stays_within_its_limit() {
    let place = tempfile::tempdir().unwrap();
    let contents: Vec<Vec<u8>> = (0..8u8).map(|n| vec![n; 4_000]).collect();
    let contents: Vec<&[u8]> = contents.iter().map(Vec::as_slice).collect();
    let (shelf, names) = FakeStore::new(&contents);
    let blocks = open(place.path(), 4 * 4_096, &shelf);
    for name in &names {
        blocks.fetch_and_wait(*name).unwrap();
        // The block may not be on disk yet.
        settle(&blocks, &[*name]);
    }
    assert_eq!(blocks.counters().disk_bytes, 4 * 4_096);
    let count = || files(place.path()).len();
    // Evicted files are deleted after the last block is inserted.
    while count() > 4 {
        std::thread::yield_now();
    }
    drop(blocks);
    assert_eq!(count(), 4);
    let blocks = open(place.path(), 2 * 4_096, &shelf);
    assert_eq!((blocks.counters().disk_bytes, count()), (2 * 4_096, 2), "a smaller limit holds");
    drop(blocks);
    let blocks = open(place.path(), 4_095, &shelf);
    blocks.fetch_and_wait(names[0]).unwrap();
    assert_eq!((blocks.counters().disk_bytes, count()), (0, 0), "what does not fit is not kept");
}

#[test]
fn leave_disk_stops_all_changes_to_the_cache_folder() {
    let place = tempfile::tempdir().unwrap();
    let (shelf, names) = FakeStore::new(&[b"kept", b"not kept"]);
    let blocks = open(place.path(), 1 << 20, &shelf);
    blocks.fetch_and_wait(names[0]).unwrap();
    settle(&blocks, &names[..1]);
    blocks.detach_disk_cache();
    assert_eq!(*blocks.fetch_and_wait(names[1]).unwrap(), *b"not kept");
    assert_eq!(blocks.counters().disk_bytes, 0);
    let next = open(place.path(), 1 << 20, &shelf);
    assert_eq!(*next.fetch_and_wait(names[0]).unwrap(), *b"kept");
    assert_eq!((shelf.asked(), next.counters().from_disk), (2, 1));
}

#[test]
fn damage_to_the_cache_of_a_running_mount_reaches_no_reader() {
    let content: Vec<u8> = (0..3 * CHUNK_BYTES + 9).map(|at| (at % 251) as u8).collect();
    for (way, at) in [("part", CHUNK_BYTES), ("part", content.len() - 1), ("whole", 1), ("peer", 1)]
    {
        let place = tempfile::tempdir().unwrap();
        let (shelf, names) = FakeStore::new(&[&content]);
        let blocks = open(place.path(), 1 << 20, &shelf);
        blocks.fetch_and_wait(names[0]).unwrap();
        settle(&blocks, &names);
        blocks.state().recent = Lru::new(RECENT_BYTES);
        let read = || blocks.try_read(names[0], content.len(), &(at - 1..at + 1));
        assert_eq!(read().unwrap(), content[at - 1..=at]);

        let path = &files(place.path())[0];
        let mut stored = std::fs::read(path).unwrap();
        stored[at] ^= 1;
        std::fs::write(path, stored).unwrap();
        match way {
            "part" => assert_eq!(read(), None),
            "peer" => blocks.share(names[0], |shared| assert!(shared.is_none())),
            _ => {}
        }
        assert!(blocks.fetch_and_wait(names[0]).unwrap() == content, "{way}");
        assert_eq!((shelf.asked(), blocks.counters().damaged), (2, 1), "{way}");
    }
}
