//! Tests the bytes and lifetime of the hidden image files. Tests with a real cluster check that the
//! kernel mounts them correctly.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::sync::mpsc::channel;
use std::sync::{Condvar, Mutex};
use std::time::Duration;

use bytes::Bytes;
use client::Named;
use proto::ids::{BlockId, JobId};
use proto::limits::BLOCK_BYTES as WHOLE_BLOCK;
use proto::manifest::Manifest;
use proto::tree::{Entry, Folder, Node as Stored};

use super::*;
use crate::blocks::Blocks;
use crate::cache::Cache;
use crate::files::Files;
use crate::logic::disk::BlockName;
use crate::logic::image::{BLOCK_BYTES, Image, build};
use crate::refusal::Refusal;
use crate::remote_store::Lengths;
use crate::remote_store::{BlockCallback, RemoteError, RemoteStore};
use crate::requester::Requester;
use crate::thread_pool::ThreadPool;

/// A fake origin that serves blocks from a map.
#[derive(Default)]
struct FakeStore(BTreeMap<BlockName, Bytes>);

impl FakeStore {
    /// Stores a one-block file whose content is unique to `number`.
    fn put(&mut self, number: u8, length: usize) -> (FileId, Bytes) {
        let content: Vec<u8> = (0..length).map(|at| (at % 250) as u8 ^ number).collect();
        let content = Bytes::from(content);
        (self.put_block(content.clone()).file_id(), content)
    }

    fn put_block(&mut self, content: Bytes) -> Digest {
        let digest = Digest::of(BlockKind::Content, &content);
        self.0.insert(BlockName::content(digest.block_id()), content);
        digest
    }

    /// Stores a file of one full block and one of `rest` bytes.
    fn put_long(&mut self, rest: usize) -> (FileId, u64) {
        let blocks = [WHOLE_BLOCK, rest].map(|length| self.put_block(vec![7; length].into()));
        let length = (WHOLE_BLOCK + rest) as u64;
        let manifest = Manifest::new(length, blocks.to_vec()).unwrap();
        let file = manifest.file_id();
        self.0.insert(BlockName::manifest(BlockId(file.0)), manifest.encode().into());
        (file, length)
    }

    /// Stores a folder of `count` empty files.
    fn put_folder(&mut self, count: usize) -> ResolvedInput {
        let entry = |number| {
            let node = Stored::File { file: FileId(number), length: 0 };
            Entry { name: format!("{number}").into(), mode: 0o644, modified: None, node }
        };
        let folder = Folder::new((0..count as u128).map(entry).collect()).unwrap();
        let tree = folder.encode().unwrap();
        let length = tree.root.bytes.len() as u64;
        ResolvedInput::Tree { tree: self.put_block(tree.root.bytes.into()).file_id(), length }
    }

    fn files(self, folder: &Path) -> Arc<Files> {
        files(Arc::new(self), folder)
    }
}

/// The number of fetch threads.
const FETCHERS: usize = 4;

fn files(origin: Arc<dyn RemoteStore>, folder: &Path) -> Arc<Files> {
    let (cache, _, found) = Cache::open(folder).unwrap();
    let workers = |name| ThreadPool::start(name, FETCHERS, 1_000).unwrap();
    let fetch = workers("test-fetch");
    let blocks = Blocks::new(cache, found, 1 << 30, Arc::clone(&origin), fetch);
    Arc::new(Files::new(Arc::new(blocks), origin, workers("test-lookup")))
}

impl RemoteStore for FakeStore {
    fn blocks(&self, names: &[BlockName], _: &Lengths, give: BlockCallback<'_>) {
        let gone = || RemoteError::Failed("no answer".to_owned());
        names.iter().for_each(|name| give(*name, self.0.get(name).cloned().ok_or_else(gone)));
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

fn file(file: FileId, length: usize) -> ResolvedInput {
    ResolvedInput::File { file, length: length as u64, is_executable: false }
}

fn image(inputs: &[(String, ResolvedInput)]) -> Image {
    let nodes = NodeCollector::of_inputs(inputs).unwrap().finish().unwrap();
    build(&nodes, (0, 0), [7; 16]).unwrap()
}

fn read(
    files: &Arc<Files>,
    image: &Image,
    device: Device,
    range: (u64, u64),
) -> Result<Bytes, Refusal> {
    let (sender, bytes) = channel();
    reading::read(files, image, device, range, move |read| sender.send(read).unwrap());
    bytes.recv().unwrap()
}

#[test]
fn every_range_of_an_image_is_metadata_content_or_zero() {
    let place = tempfile::tempdir().unwrap();
    let mut shelf = FakeStore::default();
    let lengths = [1, 4_095, 4_096, 4_097, 50_000, 2 << 20, (2 << 20) + 5, 0];
    let stored: Vec<(FileId, Bytes)> =
        (0..).zip(lengths).map(|(number, length)| shelf.put(number, length)).collect();
    let inputs: Vec<(String, ResolvedInput)> = stored
        .iter()
        .enumerate()
        .map(|(number, (id, content))| (format!("{number}"), file(*id, content.len())))
        .collect();
    let image = image(&inputs);
    let files = shelf.files(place.path());
    for (device, length) in
        [(Device::Primary, image.primary_bytes()), (Device::Big, image.big_bytes())]
    {
        let mut wanted = vec![0; length as usize];
        if device == Device::Primary {
            wanted[..image.metadata().len()].copy_from_slice(image.metadata());
        }
        for placed in image.pieces(device, 0..u64::MAX) {
            let (_, content) = stored.iter().find(|(id, _)| *id == placed.file).unwrap();
            wanted[placed.at as usize..][..content.len()].copy_from_slice(content);
        }
        for size in [BLOCK_BYTES, 32 * BLOCK_BYTES, 1 << 20, 12_345] {
            let mut found = Vec::new();
            while (found.len() as u64) < length {
                let at = found.len() as u64;
                let bytes = read(&files, &image, device, (at, size)).unwrap();
                assert_eq!(bytes.len() as u64, size.min(length - at));
                found.extend_from_slice(&bytes);
            }
            assert!(found == wanted, "{device:?} in pieces of {size}");
        }
        let behind = read(&files, &image, device, (length, 4_096)).unwrap();
        assert!(behind.is_empty());
        assert!(read(&files, &image, device, (u64::MAX, u64::MAX)).unwrap().is_empty());
    }
}

#[test]
fn a_missing_block_fails_only_reads_that_cover_its_file() {
    let place = tempfile::tempdir().unwrap();
    let mut shelf = FakeStore::default();
    let (here, content) = shelf.put(1, 5_000);
    let gone = FakeStore::default().put(2, 5_000).0;
    let inputs = [("a".to_owned(), file(here, 5_000)), ("b".to_owned(), file(gone, 5_000))];
    let (image, files) = (image(&inputs), shelf.files(place.path()));
    let placed: Vec<_> = image.pieces(Device::Primary, 0..u64::MAX).collect();
    assert_eq!(placed.len(), 2);
    let first = placed.iter().map(|it| it.at).min().unwrap();
    for placed in placed {
        let read = read(&files, &image, Device::Primary, (placed.at, 8_192));
        if placed.file == here {
            assert_eq!(read.unwrap()[..5_000], content[..]);
        } else {
            assert_eq!(read.err(), Some(Refusal::Unavailable));
        }
    }
    let both = read(&files, &image, Device::Primary, (first, 1 << 20));
    assert_eq!(both.err(), Some(Refusal::Unavailable));
}

/// The kernel reads many files at once. A missing file must affect only its own readers.
#[test]
fn a_failure_counts_only_if_it_reaches_a_reader() {
    let place = tempfile::tempdir().unwrap();
    let mut shelf = FakeStore::default();
    let here = shelf.put(1, 5_000).0;
    let gone = FakeStore::default().put(2, 5_000).0;
    let inputs = [("a".to_owned(), file(here, 5_000)), ("b".to_owned(), file(gone, 5_000))];
    let image = image(&inputs);
    let places: BTreeMap<_, _> =
        image.pieces(Device::Primary, 0..u64::MAX).map(|placed| (placed.file, placed.at)).collect();
    let table = Table::new(shelf.files(place.path()));
    let (number, served) = table.list(image).unwrap();
    let inode = table.look_up(OsStr::new(&server::name(number, Device::Primary))).unwrap();
    let read = |at: u64, size: u32| {
        let (sender, bytes) = channel();
        table.read(Requester::default(), inode, at, size, move |read| {
            sender.send(read.is_ok()).unwrap()
        });
        (bytes.recv().unwrap(), served.failed_reads().retryable)
    };
    let first = places[&here].min(places[&gone]);
    assert_eq!(read(first, 128 << 10), (false, 0), "read ahead");
    assert_eq!(read(places[&here], 4_096), (true, 0));
    assert_eq!(read(places[&gone], 4_096), (false, 1));
}

#[test]
fn a_wrong_length_is_an_error_even_for_a_cached_file() {
    let place = tempfile::tempdir().unwrap();
    let mut shelf = FakeStore::default();
    let (short, _) = shelf.put(1, 5_000);
    let (long, whole) = shelf.put_long(9_000);
    let files = shelf.files(place.path());
    let read = |file, length: u64| {
        let (sender, bytes) = channel();
        files.read(file, length, 0..100, move |read| sender.send(read.map(|it| it.len())).unwrap());
        bytes.recv().unwrap()
    };
    for (file, length) in [(short, 5_000), (long, whole)] {
        assert_eq!(read(file, length), Ok(100));
        for wrong in [length - 1_000, length + 1_000] {
            assert_eq!(read(file, wrong), Err(Refusal::Failed), "{wrong} instead of {length}");
        }
        assert_eq!(read(file, length), Ok(100));
    }
}

/// An origin that delays each block until it sees concurrent requests or a timeout passes.
struct Slow {
    shelf: FakeStore,
    asked: Mutex<(usize, usize)>,
    changed: Condvar,
}

impl RemoteStore for Slow {
    fn blocks(&self, names: &[BlockName], _: &Lengths, give: BlockCallback<'_>) {
        let mut asked = self.asked.lock().unwrap();
        asked.0 += names.len();
        asked.1 = asked.1.max(asked.0);
        self.changed.notify_all();
        let wait = Duration::from_millis(50);
        let (mut asked, _) =
            self.changed.wait_timeout_while(asked, wait, |asked| asked.1 < FETCHERS).unwrap();
        asked.0 -= names.len();
        drop(asked);
        self.shelf.blocks(names, &Lengths::new(), give);
    }

    fn length(&self, file: FileId) -> Result<u64, RemoteError> {
        self.shelf.length(file)
    }

    fn name(&self, name: &str) -> Result<Named, RemoteError> {
        self.shelf.name(name)
    }

    fn names(&self, after: &str) -> Result<(Vec<Named>, bool), RemoteError> {
        self.shelf.names(after)
    }

    fn inputs(&self, job: JobId) -> Result<Vec<(String, ResolvedInput)>, RemoteError> {
        self.shelf.inputs(job)
    }
}

/// A sequential reader of small files must not wait for each file in turn.
#[test]
fn small_files_are_fetched_many_at_a_time() {
    let mut shelf = FakeStore::default();
    let stored: Vec<_> = (0..40).map(|number| shelf.put(number, 300).0).collect();
    let inputs: Vec<_> =
        stored.iter().enumerate().map(|(at, id)| (format!("{at:02}"), file(*id, 300))).collect();
    let place = tempfile::tempdir().unwrap();
    let slow = Slow { shelf, asked: Mutex::default(), changed: Condvar::new() };
    let slow = Arc::new(slow);
    let table = Table::new(files(Arc::<Slow>::clone(&slow), place.path()));
    let image = image(&inputs);
    let places: Vec<u64> = image.pieces(Device::Primary, 0..u64::MAX).map(|it| it.at).collect();
    let (number, _) = table.list(image).unwrap();
    let inode = table.look_up(OsStr::new(&server::name(number, Device::Primary))).unwrap();
    for at in places {
        let (sender, bytes) = channel();
        table.read(Requester::default(), inode, at, 4_096, move |read| {
            sender.send(read.is_ok()).unwrap()
        });
        assert!(bytes.recv().unwrap());
    }
    assert!(slow.asked.lock().unwrap().1 >= FETCHERS);
}

#[test]
fn large_images_are_built_one_at_a_time() {
    let place = tempfile::tempdir().unwrap();
    let mut shelf = FakeStore::default();
    let (small, large) = (shelf.put_folder(3), shelf.put_folder(20_000));
    let builder = Builder::new(shelf.files(place.path()));
    let build = |tree| {
        let gathering = NodeCollector::of_inputs(&[("a".to_owned(), tree)]).unwrap();
        builder.build(gathering, crate::FileOwner::of_process(), [7; 16]).unwrap()
    };
    let turn = builder.turn();
    build(small);
    std::thread::scope(|scope| {
        let (sender, built) = channel();
        scope.spawn(move || sender.send(build(large).metadata().len()).unwrap());
        assert!(built.recv_timeout(Duration::from_millis(300)).is_err(), "another one is built");
        drop(turn);
        assert!(built.recv().unwrap() > 20_000 * 64);
    });
}

#[test]
fn an_unlisted_image_stays_until_it_is_closed() {
    let place = tempfile::tempdir().unwrap();
    let table = Table::new(FakeStore::default().files(place.path()));
    let (number, _) = table.list(image(&[])).unwrap();
    let name = server::name(number, Device::Primary);
    let inode = table.look_up(OsStr::new(&name)).unwrap();
    assert_eq!(table.look_up(OsStr::new(&format!("0{name}"))), None);
    assert_eq!(table.look_up(OsStr::new("2")), None);
    assert_eq!(table.open(inode), Ok(Device::Primary));
    table.unlist(number);
    assert_eq!(table.look_up(OsStr::new(&name)), None, "it is taken away");
    assert!(table.find(inode).is_some(), "and who has it keeps it");
    table.release(inode);
    assert!(table.find(inode).is_none());
    assert_eq!(table.memory_bytes(), 0);
    let (next, _) = table.list(image(&[])).unwrap();
    assert!(next > number, "the kernel may know what it had under that number");
}

#[test]
fn only_equal_inputs_have_equal_digests() {
    let inputs = |name: &str, id, length| vec![(name.to_owned(), file(FileId(id), length))];
    let owner = FileOwner { uid: 1, gid: 1 };
    let one = digest(&inputs("a", 1, 5), owner);
    assert_eq!(one, digest(&inputs("a", 1, 5), owner));
    assert_ne!(one, digest(&inputs("a", 1, 5), FileOwner { uid: 2, gid: 2 }));
    let program = ResolvedInput::File { file: FileId(1), length: 5, is_executable: true };
    let tree = ResolvedInput::Tree { tree: FileId(1), length: 5 };
    let others = [
        inputs("b", 1, 5),
        inputs("a", 2, 5),
        inputs("a", 1, 6),
        vec![("a".to_owned(), program)],
        vec![("a".to_owned(), tree)],
        Vec::new(),
    ];
    for other in others {
        assert_ne!(one, digest(&other, owner), "{other:?}");
    }
}
