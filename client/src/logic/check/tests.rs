//! Tests the walk on blocks in memory.

use proto::ids::JobId;
use proto::keepers::SegmentUse;
use proto::limits::BLOCK_BYTES;
use proto::segment::{self, AccountingEntry, NewSection, Output, OutputContent, TaskOutputs};
use proto::status::OutputKind;
use proto::tree::{Entry, Folder, Node};

use super::*;
use crate::logic::files::{BlockSource, FilePlan, FilePlanner};

#[derive(Clone, Default)]
struct Memory {
    blocks: BTreeMap<BlockId, Vec<u8>>,
    unreadable: Option<BlockId>,
    has_silent_node: bool,
    visited: BTreeSet<BlockId>,
    announced: BTreeSet<BlockId>,
    /// The number of times that the walk would have waited for a round trip.
    wait_count: usize,
}

impl BlockStore for Memory {
    type Error = ();

    fn read_ahead(&mut self, blocks: &[BlockId]) {
        self.announced.extend(blocks);
        self.wait_count += 1;
    }

    fn read(&mut self, block: BlockId) -> Result<Option<Vec<u8>>, ()> {
        self.wait_count += usize::from(!self.announced.remove(&block));
        Ok(if self.unreadable != Some(block) { self.blocks.get(&block).cloned() } else { None })
    }

    fn count(&mut self, blocks: &[SourceBlock]) -> Result<Vec<Replicas>, ()> {
        self.visited.extend(blocks.iter().map(|it| it.block));
        let found = |it: &SourceBlock| self.blocks.contains_key(&it.block).into();
        Ok(blocks.iter().map(|it| Replicas { found: found(it), wanted: 2 }).collect())
    }

    fn owner_count(&self) -> usize {
        1
    }

    fn silent_nodes(&self) -> Vec<NodeId> {
        Vec::from_iter(self.has_silent_node.then_some(NodeId(1)))
    }
}

impl Memory {
    fn put(&mut self, bytes: &[u8], kind: RootKind) -> NamedFile {
        let plan = FilePlanner::plan(bytes).unwrap();
        for (at, it) in plan.blocks.iter().enumerate() {
            let content = match plan.source(at).unwrap() {
                BlockSource::File { offset, length } => {
                    &bytes[offset as usize..][..length as usize]
                }
                BlockSource::Manifest(manifest) => manifest,
            };
            self.blocks.insert(it.block, content.to_vec());
        }
        NamedFile { file: plan.file, kind, length: plan.length }
    }

    fn harms(&mut self, keepers: &Keepers) -> (Vec<Harm>, bool) {
        let checkup = check(keepers, true, self).unwrap();
        assert!(self.announced.is_empty(), "a block that is never read would stay in memory");
        (checkup.harmed.iter().map(|it| it.harm).collect(), checkup.proven_round.is_some())
    }
}

/// Returns two names of one folder with a small and a large file, and its blocks that name others.
fn named_twice() -> (Memory, Keepers, [BlockId; 2]) {
    let mut store = Memory::default();
    let files = [5, BLOCK_BYTES + 1].map(|length| store.put(&vec![7; length], RootKind::File));
    let entries = files.map(|NamedFile { file, length, .. }| Entry {
        name: length.to_string().into(),
        mode: 0o644,
        modified: None,
        node: Node::File { file, length },
    });
    let tree = Folder::new(entries.into()).unwrap().encode().unwrap().root;
    let tree = store.put(&tree.bytes, RootKind::Tree);
    let keepers = vec![Keeper { files: vec![tree], ..Keeper::default() }; 2];
    let keepers = Keepers { open_round: Some(2), keepers, ..Keepers::default() };
    (store, keepers, [tree, files[1]].map(|it| BlockId(it.file.0)))
}

#[test]
fn each_missing_block_is_reported_and_one_that_names_others_stops_the_live_set() {
    let (mut whole, keepers, naming) = named_twice();
    assert_eq!(whole.harms(&keepers), (vec![], true));
    assert!(whole.visited.iter().eq(whole.blocks.keys()));
    for block in whole.blocks.keys() {
        let (mut store, mut keepers) = (whole.clone(), keepers.clone());
        let is_leaf = !naming.contains(block);
        store.blocks.remove(block);
        assert_eq!(store.harms(&keepers), (vec![Harm::Lost; 2], is_leaf));
        keepers.given_up.insert(LossId(block.0));
        assert_eq!(store.harms(&keepers), (vec![Harm::GivenUp; 2], true));
        store.has_silent_node = true;
        assert_eq!(store.harms(&keepers), (vec![Harm::Away; 2], is_leaf));
    }
}

#[test]
fn manifests_are_read_side_by_side_under_names_and_in_folders() {
    let mut store = Memory::default();
    let length = 2 * BLOCK_BYTES as u64;
    let files = Vec::from_iter((0..=255).map(|number| {
        let digests = vec![proto::digest::Digest([number; 32]); 2];
        let plan = FilePlan::of_manifest(&proto::manifest::Manifest::new(length, digests).unwrap());
        store.blocks.insert(plan.blocks[0].block, Vec::new());
        store.blocks.insert(BlockId(plan.file.0), plan.manifest.unwrap());
        NamedFile { file: plan.file, kind: RootKind::File, length }
    }));
    let entries = files.iter().enumerate().map(|(number, named)| Entry {
        name: format!("{number:03}").into(),
        mode: 0o644,
        modified: None,
        node: Node::File { file: named.file, length },
    });
    let tree = Folder::new(entries.collect()).unwrap().encode().unwrap().root;
    let tree = store.put(&tree.bytes, RootKind::Tree);
    for roots in [files, vec![tree]] {
        let keepers = roots.iter().map(|root| Keeper { files: vec![*root], ..Keeper::default() });
        let keepers = Keepers { keepers: keepers.collect(), ..Keepers::default() };
        let mut store = store.clone();
        assert_eq!(store.harms(&keepers).0, []);
        assert!(store.visited.len() >= 512 && store.wait_count <= 5, "{}", store.wait_count);
    }
}

#[test]
fn a_block_that_a_node_has_and_does_not_give_is_not_lost() {
    let (mut store, keepers, [tree, _]) = named_twice();
    store.unreadable = Some(tree);
    assert_eq!(store.harms(&keepers), (vec![Harm::Away; 2], false));
}

#[test]
fn a_file_of_another_kind_can_be_given_up() {
    for kind in [RootKind::Tree, RootKind::Segment, RootKind::Description] {
        let (mut store, mut keepers, _) = named_twice();
        let wrong = store.put(b"plain text", kind);
        keepers.keepers[0].files.push(wrong);
        assert_eq!(store.harms(&keepers), (vec![Harm::Lost], false));
        keepers.given_up.insert(LossId(wrong.file.0));
        assert_eq!(store.harms(&keepers), (vec![Harm::GivenUp], true));
    }
}

#[test]
fn a_job_keeps_its_outcomes_and_the_streams_of_its_attempts() {
    let entries = [0, 1, 2].map(|task_index| AccountingEntry { task_index, ..Default::default() });
    let outputs_of = |job: u128| {
        entries.map(|AccountingEntry { task_index, .. }| {
            let output = |kind, name: &str, number| {
                let file = FileId(job * 100 + u128::from(task_index) * 10 + number);
                let content = OutputContent::File { file, length: 70_000 };
                Output { kind, name: name.into(), mode: 0, is_cut: false, content }
            };
            let outputs = vec![output(OutputKind::Stdout, "", 1), output(OutputKind::File, "a", 2)];
            TaskOutputs { task_index, attempt: 0, outputs }
        })
    };
    let outputs = [1, 2].map(|job| (JobId(job), outputs_of(job)));
    let sections = outputs.each_ref().map(|(job, outputs)| NewSection {
        job: *job,
        entries: &entries,
        outputs,
    });
    let mut store = Memory::default();
    let file = store.put(&segment::encode(&sections), RootKind::Segment).file;
    let segments =
        vec![(file, SegmentUse::Outcomes(vec![0..1, 5..6])), (file, SegmentUse::Streams(1..2))];
    let keepers = vec![Keeper { job: Some(JobId(1)), segments, ..Keeper::default() }];
    store.harms(&Keepers { keepers, ..Keepers::default() });
    assert_eq!(store.visited, [101, 102, 111, file.0].map(BlockId).into());
}
