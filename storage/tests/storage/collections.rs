//! Tests of garbage collection on several nodes: which unreferenced blocks are deleted, and which
//! must be kept.

use std::collections::BTreeSet;

use proto::digest::Digest;
use proto::ids::BlockId;
use proto::live_set::{LiveSetWriter, prefix};
use proto::messages::file::{BlockPresence, BlockQuery};
use proto::record::encode;
use proto::status::BlockKind;
use proto::time::Duration;
use proto::wire::bytes_of;

use crate::world::{World, bytes};

/// The number of blocks in every live set, so that a test's garbage is less than half of a node's
/// blocks.
const BALLAST: usize = 18;

fn ballast() -> impl Iterator<Item = Vec<u8>> {
    (0..BALLAST).map(|number| format!("ballast {number}").into_bytes())
}

impl World {
    /// Starts a round and publishes a live set with these blocks.
    fn live_set(&mut self, round: u64, blocks: &[BlockId]) {
        let ballast = ballast().map(|it| Digest::of(BlockKind::Content, &it).block_id());
        let prefixes: BTreeSet<u64> = blocks.iter().copied().chain(ballast).map(prefix).collect();
        let mut writer = LiveSetWriter::default();
        assert!(prefixes.into_iter().all(|prefix| writer.add(prefix).is_none()), "one page");
        self.collection_round = round;
        self.live_set.clear();
        // Nodes learn of a round before its live set exists.
        self.pass(Duration::from_secs(2));
        let page = writer.finish();
        let block = Digest::of(BlockKind::Content, &page).block_id();
        for at in self.owners(block) {
            if !self.nodes[at].is_dead {
                self.put(at, BlockKind::Content, &page);
            }
        }
        self.live_set = vec![block];
    }

    fn is_collected(&self) -> bool {
        self.reports.values().all(|report| { report.swept_round } == self.collection_round)
    }

    /// Runs a whole round.
    fn collect_garbage(&mut self, round: u64, blocks: &[BlockId]) {
        self.live_set(round, blocks);
        self.pass_to("all nodes have swept", World::is_collected);
    }

    /// Queries a block as a client does before referring to it. Returns its presence and stamp.
    fn find(&mut self, at: usize, block: BlockId) -> (bool, u64) {
        let query = BlockQuery { ring_version: self.ring_version(), ..BlockQuery::default() };
        let answer = self.ask(at, encode(&query, &[bytes_of(&[block.to_wire()])]));
        let (presence, [present]) = answer.record().open::<BlockPresence, 1>().unwrap();
        (present == [1], presence.stamp)
    }
}

fn world() -> World {
    let mut world = World::new(3);
    world.pass(Duration::from_secs(5));
    for content in ballast() {
        world.put_replicas(BlockKind::Content, &content);
    }
    world
}

#[test]
fn an_unreferenced_block_is_deleted_two_rounds_after_it_was_stored() {
    let mut world = world();
    let kept = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    let large = world.put_replicas(BlockKind::Content, &bytes(400_000, 2));
    let small = world.put_replicas(BlockKind::Content, &bytes(5_000, 3));
    world.collect_garbage(2, &[kept]);
    assert_eq!((world.holders(large).len(), world.holders(small).len()), (2, 2));
    world.collect_garbage(3, &[kept]);
    assert!(world.holders(large).is_empty() && world.holders(small).is_empty());
    assert_eq!(world.holders(kept).len(), 2);
    let count: u64 = world.reports.values().map(|report| report.swept_count).sum();
    assert_eq!(count, 4, "two blocks on two nodes each");
    // The pages of old live sets are collected like any other garbage.
    for round in 4..8 {
        world.collect_garbage(round, &[kept]);
    }
    assert!(
        world.nodes.iter().map(|node| node.block_count()).sum::<usize>() <= 2 * (BALLAST + 1 + 3)
    );
    world.assert_idle();
}

/// An upload races with garbage collection: the live set was made before the block was referenced.
#[test]
fn a_block_reported_present_during_a_round_is_kept() {
    let mut world = world();
    let block = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    let owners = world.owners(block);
    world.collect_garbage(2, &[]);
    world.live_set(3, &[]);
    let (is_present, stamp) = world.find(owners[0], block);
    assert_eq!((is_present, stamp), (true, 3), "from now on it counts as stored in this round");
    world.pass_to("all nodes have swept", World::is_collected);
    assert_eq!(world.holders(block), [owners[0]], "the other one had not been asked");
    // The owner that kept the block restores it on the other owner, with its stamp.
    world.pass_round += 1;
    world.pass_to("it has two replicas", |world| world.holders(block).len() == 2);
    world.collect_garbage(4, &[]);
    assert_eq!(world.holders(block).len(), 2);
    world.collect_garbage(5, &[]);
    assert!(world.holders(block).is_empty());
}

/// One owner has deleted a block, and the other offers it before deleting it too.
#[test]
fn garbage_is_not_copied_back_to_an_owner_that_deleted_it() {
    let mut world = world();
    let block = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    let owners = world.owners(block);
    world.collect_garbage(2, &[]);
    world.unheard.insert(owners[1]);
    world.live_set(3, &[]);
    world.pass_to("one has swept", |world| world.holders(block) == [owners[1]]);
    world.pass_round += 1;
    world.pass(Duration::from_secs(20));
    assert_eq!(world.holders(block), [owners[1]], "it is not taken again");
    world.unheard.clear();
    world.pass_to("all nodes have swept", World::is_collected);
    assert!(world.holders(block).is_empty());
    world.pass_to("the pass has ended", |world| {
        world.reports.values().all(|report| { report.pass_round } == 1)
    });
}

/// An owner that lost a live block, or never had it, gets it from the other owner.
#[test]
fn a_missing_live_block_is_accepted_from_a_node_that_finished_the_round() {
    let mut world = world();
    let block = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    let owners = world.owners(block);
    for round in 2..5 {
        world.collect_garbage(round, &[block]);
    }
    assert_eq!(world.nodes[owners[0]].disk.delete(&[block]), Ok(1));
    world.pass_round += 1;
    world.pass_to("it has two replicas", |world| world.holders(block).len() == 2);
}

/// A node that was down confirms a block for which it has an old stamp, and then collects garbage.
#[test]
fn a_returning_node_with_old_stamps_keeps_blocks_referenced_meanwhile() {
    let mut world = world();
    let block = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    let owners = world.owners(block);
    world.nodes[owners[1]].is_dead = true;
    world.live_set(5, &[]);
    assert!(world.find(owners[0], block).0);
    world.pass(Duration::from_secs(10));
    assert_eq!(world.holders(block).len(), 2);
    world.nodes[owners[1]].is_dead = false;
    // The node gets the live set only after the other owner's offer has raised its stamp.
    world.unheard.insert(owners[1]);
    world.pass_round += 1;
    world.pass(Duration::from_secs(20));
    world.unheard.clear();
    world.pass_to("all nodes have swept", World::is_collected);
    assert_eq!(world.holders(block).len(), 2);
}

#[test]
fn a_round_without_a_readable_live_set_deletes_nothing() {
    let mut world = world();
    let block = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    let no_page = world.put_replicas(BlockKind::Content, b"no page of a mark at all");
    world.collect_garbage(2, &[]);
    for live_set in [BlockId(77), no_page] {
        world.collection_round += 1;
        world.live_set = vec![live_set];
        world.pass(Duration::from_secs(60));
        assert_eq!(world.holders(block).len(), 2);
        assert!(!world.is_collected());
    }
    let round = world.collection_round + 1;
    world.collect_garbage(round, &[]);
    assert!(world.holders(block).is_empty());
}

#[test]
fn after_disk_damage_a_node_keeps_blocks_whose_stamps_may_be_lost() {
    let mut world = world();
    let block = world.put_replicas(BlockKind::Content, &bytes(5_000, 1));
    world.nodes.iter_mut().for_each(|node| node.logic.distrust_stamps());
    // A lost stamp may have been as high as the first round that the nodes learn of.
    for round in 2..4 {
        world.collect_garbage(round, &[]);
        assert_eq!(world.holders(block).len(), 2);
    }
    world.collect_garbage(4, &[]);
    assert!(world.holders(block).is_empty());
}

#[test]
fn a_mass_deletion_needs_two_live_sets_in_a_row() {
    let mut world = world();
    let put = |seed| world.put_replicas(BlockKind::Content, &bytes(500, seed));
    let blocks: Vec<BlockId> = (0..40).map(put).collect();
    let replicas = |world: &World| blocks.iter().map(|it| world.holders(*it).len()).sum::<usize>();
    world.collect_garbage(2, &blocks);
    world.collect_garbage(3, &[]);
    assert_eq!(replicas(&world), 80);
    assert!(world.nodes.iter_mut().all(|node| node.logic.take_alert().is_some()));
    world.collect_garbage(4, &blocks);
    world.collect_garbage(5, &[]);
    assert_eq!(replicas(&world), 80, "a true mark came between");
    world.collect_garbage(6, &[]);
    assert_eq!(replicas(&world), 0);
}
