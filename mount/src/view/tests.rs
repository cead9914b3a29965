//! Tests that read failures are counted for the right job when storage is partly unavailable.

use std::sync::mpsc::channel;

use bytes::Bytes;
use proto::digest::Digest;
use proto::ids::BlockId;
use proto::status::BlockKind;

use super::*;
use crate::blocks::Blocks;
use crate::cache::Cache;
use crate::logic::disk::BlockName;
use crate::logic::inputs::INPUTS;
use crate::remote_store::BlockCallback;
use crate::remote_store::Lengths;
use crate::requester::Requester;
use crate::thread_pool::ThreadPool;

/// A fake origin that serves one block, fails for a second and reports all others as absent.
struct FakeStore {
    here: (BlockName, Bytes),
    out: BlockName,
}

impl FakeStore {
    fn block(&self, name: BlockName) -> Result<Bytes, RemoteError> {
        match name {
            name if name == self.here.0 => Ok(self.here.1.clone()),
            name if name == self.out => Err(RemoteError::Failed("no answer".to_owned())),
            _ => Err(RemoteError::Absent),
        }
    }
}

impl crate::remote_store::RemoteStore for FakeStore {
    fn blocks(&self, names: &[BlockName], _: &Lengths, give: BlockCallback<'_>) {
        names.iter().for_each(|name| give(*name, self.block(*name)));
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

const CONTENT: &[u8] = b"content";
const OUT: FileId = FileId(1);

fn view(folder: &std::path::Path) -> (Arc<View>, FileId) {
    view_with_space(folder, 100)
}

/// Creates a view that can queue `space` lookups.
fn view_with_space(folder: &std::path::Path, space: usize) -> (Arc<View>, FileId) {
    let here = Digest::of(BlockKind::Content, CONTENT).block_id();
    let name = |file: FileId| BlockName::content(BlockId(file.0));
    let file = FileId(here.0);
    let shelf = FakeStore { here: (name(file), Bytes::from_static(CONTENT)), out: name(OUT) };
    let origin: Arc<dyn crate::remote_store::RemoteStore> = Arc::new(shelf);
    let (cache, _, found) = Cache::open(folder).unwrap();
    let workers = |name, space| ThreadPool::start(name, 2, space).unwrap();
    let fetch = workers("test-fetch", 100);
    let blocks = Blocks::new(cache, found, 1 << 20, Arc::clone(&origin), fetch);
    let files = Files::new(Arc::new(blocks), origin, workers("test-lookup", space));
    (Arc::new(View::new(Arc::new(files), FileOwner::of_process(), Scope::Cluster)), file)
}

fn look(view: &Arc<View>, folder: Inode, name: &str) -> Result<Inode, Refusal> {
    let (sender, found) = channel();
    view.lookup(Requester::default(), folder, name.as_bytes(), move |it| sender.send(it).unwrap());
    match found.recv().unwrap()? {
        LookupResult::Entry(entry) => Ok(Inode(entry.attributes.ino.0)),
        LookupResult::Nothing => Err(Refusal::NoEntry),
    }
}

/// Adds a job with one input and looks up that input.
fn input(view: &Arc<View>, job: u128, input: ResolvedInput) -> Inode {
    let job = JobId(job);
    view.add_job(job, &[("a".to_owned(), input)], FileOwner::of_process()).unwrap();
    let path = [job.to_string(), INPUTS.to_owned(), "a".to_owned()];
    path.iter().fold(Inode::JOBS, |folder, name| look(view, folder, name).unwrap())
}

fn read(view: &Arc<View>, inode: Inode) -> Result<Bytes, Refusal> {
    let (sender, bytes) = channel();
    view.read(Requester::default(), inode, 0, 100, move |it| sender.send(it).unwrap());
    bytes.recv().unwrap()
}

#[test]
fn an_unavailable_input_counts_as_a_failure_of_its_job() {
    let place = tempfile::tempdir().unwrap();
    let (view, here) = view(place.path());
    let file = |file| ResolvedInput::File { file, length: 7, is_executable: false };
    let tree = ResolvedInput::Tree { tree: OUT, length: 7 };
    let [good, out, absent] =
        [(1, here), (2, OUT), (3, FileId(2))].map(|(job, it)| input(&view, job, file(it)));
    let folder = input(&view, 4, tree);
    assert_eq!(read(&view, good).unwrap(), CONTENT);
    assert_eq!(read(&view, out), Err(Refusal::Unavailable));
    assert_eq!(read(&view, absent), Err(Refusal::Failed), "another attempt gets the same");
    assert_eq!(look(&view, folder, "x"), Err(Refusal::Unavailable));
    let counts = || [1, 2, 3, 4, 5].map(|job| view.failed_reads(JobId(job)).retryable);
    assert_eq!(counts(), [0, 1, 0, 1, 0]);
    assert_eq!([2, 3].map(|job| view.failed_reads(JobId(job)).lasting), [0, 1]);
    view.remove_job(JobId(2));
    assert_eq!(counts(), [0, 0, 0, 1, 0]);
}

#[test]
fn a_read_refused_by_a_full_queue_fails_and_is_counted() {
    let place = tempfile::tempdir().unwrap();
    let (view, _) = view_with_space(place.path(), 0);
    // The file has two blocks, so its manifest must be fetched first.
    let length = proto::limits::BLOCK_BYTES as u64 + 1;
    let large = input(&view, 1, ResolvedInput::File { file: OUT, length, is_executable: false });
    assert_eq!(read(&view, large), Err(Refusal::Unavailable));
    assert_eq!(view.failed_reads(JobId(1)).retryable, 1);
}
