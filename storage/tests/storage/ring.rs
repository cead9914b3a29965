//! Tests of ring changes: which blocks move or are deleted, the effect of node failures, and when a
//! node refuses blocks.

use std::collections::BTreeSet;

use proto::digest::Digest;
use proto::ids::{BlockId, FileId, NodeId, RequestId, StoreId};
use proto::messages::file::{
    BlockContent, BlockGet, BlockPresence, BlockPut, BlockQuery, BlockStored, FileRequest,
    LackingList, LackingQuery, LackingReplica,
};
use proto::record::{Message, encode, set_request_id};
use proto::status::{BlockKind, ErrorCode};
use proto::time::Duration;
use proto::wire::{bytes_of, items_of};
use storage::logic::{MaintenanceRates, StorageLimits};

use crate::world::{CLIENT, Node, World, bytes, put_record};

const SMALL: usize = 2_000;

fn members(range: std::ops::Range<usize>) -> Vec<(usize, u32)> {
    range.map(|at| (at, 100)).collect()
}

/// Creates a world of `count` nodes, of which the first `member_count` are ring members.
fn world(count: usize, member_count: usize) -> World {
    World::with_members(count, members(0..member_count), StorageLimits::default())
}

fn fill(world: &mut World, count: u64, length: usize) -> Vec<BlockId> {
    let put = |seed| world.put_replicas(BlockKind::Content, &bytes(length, seed));
    (0..count).map(put).collect()
}

/// Asserts that every block is on its owners and on no other node.
fn assert_in_place(world: &World, blocks: &[BlockId]) {
    for &block in blocks {
        let mut owners = world.owners(block);
        owners.sort_unstable();
        assert_eq!(world.holders(block), owners, "block {block}");
    }
}

#[test]
fn a_join_moves_only_the_blocks_that_change_owners() {
    let mut world = world(4, 3);
    let blocks = fill(&mut world, 200, SMALL);
    let before: Vec<Vec<usize>> = blocks.iter().map(|&block| world.holders(block)).collect();
    world.announce(&members(0..4));
    world.drain();
    assert_in_place(&world, &blocks);
    let mut wanted = BTreeSet::new();
    for (&block, before) in blocks.iter().zip(before) {
        let new = world.owners(block).into_iter().filter(|at| !before.contains(at));
        wanted.extend(new.map(|at| (at, block)));
    }
    // Two owners offered each block, but only one sent it.
    let moved: BTreeSet<_> = world.moved.iter().map(|&(_, to, block)| (to, block)).collect();
    assert_eq!(moved, wanted);
    assert_eq!(world.moved.len(), wanted.len());
    assert!((60..140).contains(&wanted.len()), "half of the blocks: {}", wanted.len());
    let reported: u64 = world.reports.values().map(|it| it.moved_count).sum();
    assert_eq!(reported, wanted.len() as u64);
    world.assert_idle();
}

#[test]
fn a_drain_ends_with_an_empty_node() {
    let mut world = world(4, 4);
    let blocks = fill(&mut world, 100, SMALL);
    world.announce(&[(0, 0), (1, 100), (2, 100), (3, 100)]);
    world.drain();
    world.pass(Duration::from_secs(3));
    assert_eq!(world.nodes[0].block_count(), 0);
    assert_in_place(&world, &blocks);
    assert_eq!({ world.reports[&0].foreign_count }, 0);
}

#[test]
fn a_new_version_with_the_same_members_moves_nothing() {
    let mut world = world(2, 2);
    let blocks = fill(&mut world, 20, SMALL);
    world.announce(&members(0..2));
    world.drain();
    assert_in_place(&world, &blocks);
    assert!(world.moved.is_empty());
}

#[test]
fn the_replica_check_waits_for_puts_under_an_older_version() {
    let mut world = world(6, 3);
    let block = |seed| Digest::of(BlockKind::Content, &bytes(SMALL, seed)).block_id();
    let seed = (0..1000).find(|&seed| world.owners(block(seed))[0] == 0).unwrap();
    let content = bytes(SMALL, seed);
    let (block, mut record) = put_record(BlockKind::Content, &content, 3);
    world.nodes[0].held = Some(Vec::new());
    set_request_id(&mut record, RequestId(42));
    world.deliver(0, CLIENT, &record);
    // The old nodes stay members until they have moved all their blocks.
    let all = [(0, 0), (1, 0), (2, 0), (3, 100), (4, 100), (5, 100)];
    world.announce(&all);
    world.pass(Duration::from_secs(20));
    assert_eq!(world.version_count(), 2, "the version waits for the put");
    world.release(0);
    assert_eq!(world.answer(0).record().message_type(), BlockStored::TYPE);
    world.drain();
    world.pass(Duration::from_secs(3));
    assert_in_place(&world, &[block]);
}

#[test]
fn a_node_failure_during_a_move_loses_nothing() {
    for dead in 0..5 {
        let mut world = world(5, 4);
        let blocks = fill(&mut world, 30, 300_000);
        world.announce(&members(0..5));
        world.pass_to("some blocks have moved", |world| world.moved.len() >= 5);
        world.nodes[dead].is_dead = true;
        world.pass(Duration::from_secs(10));
        assert_eq!(world.version_count(), 2, "a member that does not answer is waited for");
        // The masters' grace period is over.
        let rest: Vec<(usize, u32)> = members(0..5).into_iter().filter(|it| it.0 != dead).collect();
        world.announce(&rest);
        world.drain();
        for &block in &blocks {
            let alive = world.holders(block).into_iter().filter(|&at| at != dead);
            let mut owners = world.owners(block);
            owners.sort_unstable();
            assert_eq!(alive.collect::<Vec<_>>(), owners, "node {dead} died");
        }
    }
}

#[test]
fn a_node_that_returns_with_an_empty_disk_is_refilled() {
    let mut world = world(3, 3);
    let blocks = fill(&mut world, 60, SMALL);
    world.nodes[1] = Node::with_store(1, StorageLimits::default(), StoreId(999));
    world.announce(&members(0..3));
    world.drain();
    assert_in_place(&world, &blocks);
}

#[test]
fn confirmations_from_an_older_version_do_not_count() {
    let mut world = world(5, 2);
    let blocks = fill(&mut world, 60, SMALL);
    // The first change cannot finish, because one of the new owners is down.
    world.nodes[3].is_dead = true;
    world.announce(&[(0, 0), (1, 0), (2, 100), (3, 100)]);
    world.pass(Duration::from_secs(5));
    assert!(world.nodes[2].block_count() == 60 && world.version_count() == 2);
    // Node 2 has confirmed all blocks to the old owners, and now stops being an owner itself.
    world.announce(&[(0, 0), (1, 0), (2, 0), (3, 100), (4, 100)]);
    world.pass(Duration::from_secs(5));
    for &block in &blocks {
        assert!(world.holders(block).len() >= 3, "nothing is deleted on an old word");
    }
    world.nodes[3].is_dead = false;
    world.drain();
    world.pass(Duration::from_secs(3));
    assert_in_place(&world, &blocks);
}

#[test]
fn a_handed_off_replica_is_deleted_only_after_it_reaches_its_owner() {
    let mut world = world(4, 4);
    let content = bytes(SMALL, 1);
    let block = Digest::of(BlockKind::Content, &content).block_id();
    let order = world.owners_of(block, 3);
    let (first, dead, candidate) = (order[0], order[1], order[2]);
    world.nodes[dead].is_dead = true;
    world.put(first, BlockKind::Content, &content);
    world.put(candidate, BlockKind::Content, &content);
    world.pass(Duration::from_secs(60));
    assert!(world.nodes[candidate].has(block), "the owner has not confirmed it");
    assert_eq!({ world.reports[&candidate].foreign_count }, 1);
    world.nodes[dead].is_dead = false;
    world.pass(Duration::from_secs(10));
    assert_in_place(&world, &[block]);
    assert_eq!({ world.reports[&candidate].foreign_count }, 0);
    assert_eq!(world.moved.len(), 1);
}

#[test]
fn an_unresponsive_owner_does_not_delay_moves_to_other_owners() {
    let upkeep = MaintenanceRates { pass_blocks: 2048, ..MaintenanceRates::default() };
    let limits = StorageLimits { upkeep, ..StorageLimits::default() };
    let mut world = World::with_members(4, members(0..2), limits);
    let blocks = fill(&mut world, 4000, 10);
    world.nodes[3].is_dead = true;
    world.announce(&members(0..4));
    // The unresponsive node owns more blocks than a check can track at once.
    world.pass(Duration::from_secs(60));
    let owned = blocks.iter().filter(|&&block| world.owners(block).contains(&2));
    let owned: Vec<BlockId> = owned.copied().collect();
    assert!(owned.iter().all(|&block| world.nodes[2].has(block)), "node 2 has its share");
    let lacking: u64 = world.reports.values().map(|report| report.lacking_count).sum();
    let wanted = blocks.iter().filter(|&&block| world.owners(block).contains(&3)).count() as u64;
    assert!(lacking >= wanted, "{lacking} of {wanted}");
    world.nodes[3].is_dead = false;
    world.drain();
    world.pass(Duration::from_secs(3));
    assert_in_place(&world, &blocks);
    assert!(world.reports.values().all(|report| { report.lacking_count } == 0));
    // When no blocks are moving, each under-replicated block is counted once.
    world.nodes[3].is_dead = true;
    world.pass_round = 1;
    world.pass(Duration::from_secs(30));
    let lacking: u64 = world.reports.values().map(|report| report.lacking_count).sum();
    assert_eq!(lacking, wanted);
    let gone = world.nodes[3].id;
    let mut named = BTreeSet::new();
    for at in 0..3 {
        let answer = world.ask(at, encode(&LackingQuery::default(), &[]));
        let record = answer.record();
        let (list, [replicas]) = record.open::<LackingList, 1>().unwrap();
        let replicas = items_of::<LackingReplica>(replicas).unwrap();
        assert_eq!({ list.block_total }, replicas.len() as u64);
        let is_right = |it: &LackingReplica| (NodeId::from(it.owner_uuid), it.owner_count);
        assert!(replicas.iter().all(|it| is_right(it) == (gone, 2)));
        named.extend(replicas.iter().map(|it| BlockId::from(it.block_uuid)));
    }
    let owned = blocks.iter().filter(|&&block| world.owners(block).contains(&3));
    assert_eq!(named, owned.copied().collect());
}

#[test]
fn an_owner_with_a_full_disk_does_not_delay_moves_to_other_owners() {
    let upkeep = MaintenanceRates { pass_blocks: 2048, ..MaintenanceRates::default() };
    let limits = StorageLimits { upkeep, ..StorageLimits::default() };
    let mut world = World::with_members(4, members(0..2), limits);
    let blocks = fill(&mut world, 4000, 10);
    world.nodes[3].files.set_quota(Some(0));
    world.announce(&members(0..4));
    world.pass(Duration::from_secs(60));
    assert_eq!(world.nodes[3].block_count(), 0);
    let mut owned = blocks.iter().filter(|&&block| world.owners(block).contains(&2));
    assert!(owned.all(|&block| world.nodes[2].has(block)), "node 2 has its share");
    world.nodes[3].files.set_quota(None);
    world.drain();
    world.pass(Duration::from_secs(3));
    assert_in_place(&world, &blocks);
}

#[test]
fn an_unreadable_block_counts_as_absent_and_is_fetched_again() {
    let mut world = world(3, 3);
    let content = bytes(400_000, 1);
    let block = world.put_replicas(BlockKind::Content, &content);
    let victim = world.owners(block)[0];
    let name = format!("{:032x}", block.0);
    let path = world.nodes[victim].files.paths().into_iter().find(|path| path.ends_with(&name));
    world.nodes[victim].files.fail_reads(&path.unwrap());
    // All other nodes are down, so the block cannot be repaired yet.
    (0..3).filter(|&at| at != victim).for_each(|at| world.nodes[at].is_dead = true);
    let get = BlockGet { block_uuid: block.to_wire(), ..BlockGet::default() };
    assert_eq!(world.ask(victim, encode(&get, &[])).code(), ErrorCode::Unavailable);
    let ring_version = world.ring_version();
    let query = BlockQuery { ring_version, ..BlockQuery::default() };
    let present = world.ask(victim, encode(&query, &[bytes_of(&[block.to_wire()])]));
    assert_eq!(present.record().open::<BlockPresence, 1>().unwrap().1[0], [0], "nobody counts it");
    (0..3).for_each(|at| world.nodes[at].is_dead = false);
    world.pass(Duration::from_secs(5));
    assert_eq!(world.nodes[victim].disk.reader().read(block).unwrap().content, content);
    assert_eq!({ world.reports[&victim].mended_count }, 1);
    assert_in_place(&world, &[block]);
}

#[test]
fn a_third_owner_repairs_a_block_that_a_read_finds_damaged() {
    let mut world = world(4, 4);
    let content = bytes(400_000, 5);
    let block = Digest::of(BlockKind::Content, &content).block_id();
    let owners = world.owners_of(block, 3);
    for &at in &owners {
        let put = BlockPut {
            block_uuid: block.to_wire(),
            ring_version: world.ring_version(),
            replica_count: 3,
            ..BlockPut::default()
        };
        world.ask(at, encode(&put, &[&content]));
    }
    let name = format!("{:032x}", block.0);
    let files = &world.nodes[owners[2]].files;
    let path = files.paths().into_iter().find(|path| path.ends_with(&name)).unwrap();
    files.flip_bit(&path, 77, 3);
    let whole = BlockGet { block_uuid: block.to_wire(), ..BlockGet::default() };
    let answer = world.ask(owners[2], encode(&whole, &[]));
    let (_, [got]) = answer.record().open::<BlockContent, 1>().unwrap();
    assert!(
        got.len() == content.len() && got != content,
        "a node that gets the whole block verifies it"
    );
    let piece = BlockGet { length: 1, ..whole };
    assert_eq!(world.ask(owners[2], encode(&piece, &[])).code(), ErrorCode::Unavailable);
    world.pass(Duration::from_millis(100));
    assert!(world.nodes[owners[2]].has(block));
}

#[test]
fn a_file_only_on_unresponsive_nodes_is_unavailable_until_they_return() {
    let mut world = world(7, 7);
    world.absent = Some(Vec::new());
    let content = bytes(SMALL, 4);
    let file = world.put_file(&content);
    let owners = world.owners(BlockId(file.0));
    owners.iter().for_each(|&at| world.nodes[at].is_dead = true);
    let rest: Vec<_> = members(0..7).into_iter().filter(|(at, _)| !owners.contains(at)).collect();
    world.announce(&rest);
    world.drain();
    world.pass(Duration::from_secs(11));
    let request = |file: FileId| {
        encode(&FileRequest { file_uuid: file.to_wire(), ..FileRequest::default() }, &[])
    };
    let asked = rest[0].0;
    assert_eq!(world.ask(asked, request(file)).code(), ErrorCode::Unavailable);
    // Most other files are still known not to exist.
    let codes = (0..20).map(|number: u128| world.ask(asked, request(FileId(number << 120))).code());
    let codes: Vec<ErrorCode> = codes.collect();
    assert!(codes.iter().filter(|code| **code == ErrorCode::NotFound).count() > 5, "{codes:?}");
    owners.iter().for_each(|&at| world.nodes[at].is_dead = false);
    world.announce(&members(0..7));
    world.drain();
    world.pass(Duration::from_secs(3));
    world.absent = None;
    assert_in_place(&world, &[BlockId(file.0)]);
    assert_eq!(world.ask(asked, request(file)).file().1, content);
}

#[test]
fn a_node_without_a_ring_does_not_reply_not_found() {
    let mut world = World::new(1);
    let limits = StorageLimits::default();
    world.master_is_unresponsive = true;
    world.nodes[0] = Node::new(0, limits);
    let get = BlockGet { block_uuid: BlockId(7).to_wire(), ring_version: 2, ..BlockGet::default() };
    assert_eq!(world.ask(0, encode(&get, &[])).code(), ErrorCode::Unavailable);
}

#[test]
fn a_query_voids_earlier_confirmations_of_a_misplaced_block() {
    let mut world = world(4, 4);
    let content = bytes(SMALL, 1);
    let block = Digest::of(BlockKind::Content, &content).block_id();
    let order = world.owners_of(block, 3);
    let (first, second, candidate) = (order[0], order[1], order[2]);
    world.nodes[second].is_dead = true;
    world.put(first, BlockKind::Content, &content);
    world.put(candidate, BlockKind::Content, &content);
    // The first owner confirms the block, and then loses its disk.
    world.pass(Duration::from_secs(5));
    world.nodes[first] = Node::with_store(first, StorageLimits::default(), StoreId(999));
    world.pass(Duration::from_secs(1));
    // A client counts the misplaced replica.
    let ring_version = world.ring_version();
    let query = BlockQuery { ring_version, ..BlockQuery::default() };
    let present = world.ask(candidate, encode(&query, &[bytes_of(&[block.to_wire()])]));
    assert_eq!(present.record().open::<BlockPresence, 1>().unwrap().1[0], [1]);
    world.nodes[second].is_dead = false;
    world.pass(Duration::from_secs(4));
    let kept = world.holders(block);
    assert!(kept.len() >= 2, "it is on {kept:?}");
}

#[test]
fn moving_is_no_faster_than_the_throttle() {
    let upkeep = MaintenanceRates { move_bytes_per_s: 1 << 20, ..MaintenanceRates::default() };
    let limits = StorageLimits { upkeep, ..StorageLimits::default() };
    let mut world = World::with_members(2, members(0..1), limits);
    let blocks: Vec<_> =
        (0..40).map(|seed| world.put(0, BlockKind::Content, &bytes(256 << 10, seed))).collect();
    world.announce(&members(0..2));
    let begin = world.now;
    world.drain();
    // Ten MiB at 1 MiB/s, less the initial burst of a tenth of a second.
    let span = world.now.since(begin).as_millis();
    assert!((9_000..12_000).contains(&span), "{span} ms");
    assert_in_place(&world, &blocks);
}

#[test]
fn a_node_without_a_lease_refuses_blocks_and_stays_readable() {
    let mut world = world(1, 1);
    let block = world.put(0, BlockKind::Content, b"before");
    world.master_is_unresponsive = true;
    world.pass(Duration::from_secs(8));
    world.put(0, BlockKind::Content, b"the lease holds");
    world.pass(Duration::from_secs(2));
    let (_, record) = put_record(BlockKind::Content, b"too late", 3);
    assert_eq!(world.ask(0, record.clone()).code(), ErrorCode::Unavailable);
    let query = BlockQuery { ring_version: 3, ..BlockQuery::default() };
    let query = encode(&query, &[bytes_of(&[block.to_wire()])]);
    assert_eq!(world.ask(0, query.clone()).code(), ErrorCode::Unavailable);
    let file = FileRequest { file_uuid: FileId(block.0).to_wire(), ..FileRequest::default() };
    assert_eq!(world.ask(0, encode(&file, &[])).file().1, b"before");
    world.master_is_unresponsive = false;
    world.pass(Duration::from_secs(10));
    assert_eq!(world.ask(0, record).record().message_type(), BlockStored::TYPE);
    let present = world.ask(0, query);
    assert_eq!(present.record().open::<BlockPresence, 1>().unwrap().1[0], [1]);
    // A node that is not a ring member gets no lease.
    world.lease_ms = 0;
    world.pass(Duration::from_secs(2));
    let (_, record) = put_record(BlockKind::Content, b"no member", 3);
    assert_eq!(world.ask(0, record).code(), ErrorCode::Unavailable);
}

#[test]
fn a_scrub_finds_and_repairs_a_damaged_block() {
    let mut world = world(3, 3);
    let content = bytes(400_000, 1);
    let block = world.put_replicas(BlockKind::Content, &content);
    fill(&mut world, 10, SMALL);
    let victim = world.owners(block)[0];
    let name = format!("{:032x}", block.0);
    let path = world.nodes[victim].files.paths().into_iter().find(|path| path.ends_with(&name));
    world.nodes[victim].files.flip_bit(&path.unwrap(), 12_345, 2);
    world.scrub_round = 1;
    world.pass(Duration::from_secs(5));
    assert_eq!(world.nodes[victim].disk.reader().read(block).unwrap().content, content);
    let report = world.reports[&victim];
    assert_eq!(({ report.damaged_count }, { report.mended_count }), (1, 1));
    assert!(world.reports.values().all(|report| { report.scrub_round } == 1));
    assert_in_place(&world, &[block]);
}

#[test]
fn the_background_scrub_reaches_every_block_within_its_period() {
    let upkeep =
        MaintenanceRates { scrub_period: Duration::from_secs(3600), ..MaintenanceRates::default() };
    let limits = StorageLimits { upkeep, ..StorageLimits::default() };
    let mut world = World::with_limits(2, limits);
    let blocks: Vec<BlockId> =
        (0..8).map(|seed| world.put_replicas(BlockKind::Content, &bytes(300_000, seed))).collect();
    for block in &blocks {
        let name = format!("{:032x}", block.0);
        let mut names = world.nodes[0].files.paths().into_iter();
        let path = names.find(|path| path.ends_with(&name));
        world.nodes[0].files.flip_bit(&path.unwrap(), 99, 1);
    }
    world.pass(Duration::from_secs(2 * 3600));
    assert_eq!({ world.reports[&0].mended_count }, 8);
    assert_in_place(&world, &blocks);
}

#[test]
fn a_block_gets_the_highest_replica_count_ever_requested() {
    let mut world = world(5, 5);
    let put = |world: &mut World, at: usize, content: &[u8], replica_count: u8| {
        let block = Digest::of(BlockKind::Content, content).block_id();
        let put = BlockPut {
            block_uuid: block.to_wire(),
            ring_version: world.ring_version(),
            replica_count,
            ..BlockPut::default()
        };
        let answer = world.ask(at, encode(&put, &[content]));
        assert_eq!(answer.record().message_type(), BlockStored::TYPE);
        block
    };
    let content = bytes(SMALL, 1);
    let block = Digest::of(BlockKind::Content, &content).block_id();
    let owners = world.owners_of(block, 5);
    put(&mut world, owners[0], &content, 1);
    world.pass_round = 1;
    world.pass(Duration::from_secs(3));
    assert_eq!(world.holders(block), [owners[0]], "one replica is enough where one was asked for");
    put(&mut world, owners[0], &content, 4);
    // A later put with the default count lowers nothing, here or on the other owners.
    put(&mut world, owners[0], &content, 0);
    world.pass_round = 2;
    world.pass(Duration::from_secs(3));
    let mut four = owners[..4].to_vec();
    four.sort_unstable();
    assert_eq!(world.holders(block), four);
    for at in four {
        assert_eq!(world.nodes[at].disk.reader().held(block).unwrap().replica_count, 4);
    }
    assert!(world.reports.values().all(|report| { report.pass_round } == 2));
}

#[test]
fn a_file_is_found_while_it_is_still_placed_by_two_older_versions() {
    let upkeep = MaintenanceRates { move_bytes_per_s: 1, ..MaintenanceRates::default() };
    let limits = StorageLimits { upkeep, ..StorageLimits::default() };
    let mut world = World::with_members(6, members(0..2), limits);
    let content = bytes(SMALL, 3);
    let file = world.put_file(&content);
    world.nodes[2].is_dead = true;
    world.nodes[3].is_dead = true;
    world.announce(&[(0, 0), (1, 0), (2, 100), (3, 100)]);
    world.pass(Duration::from_secs(1));
    world.announce(&[(0, 0), (1, 0), (2, 0), (3, 0), (4, 100), (5, 100)]);
    world.nodes[2].is_dead = false;
    world.nodes[3].is_dead = false;
    world.nodes[0].is_dead = true;
    world.pass(Duration::from_millis(1_300));
    let request = FileRequest { file_uuid: file.to_wire(), ..FileRequest::default() };
    let mut record = encode(&request, &[]);
    set_request_id(&mut record, RequestId(42));
    world.deliver(5, CLIENT, &record);
    world.pass(Duration::from_secs(2));
    assert_eq!(world.answer(5).file().1, content);
}

#[test]
fn nodes_keep_their_blocks_if_the_ring_has_no_owners() {
    let mut world = world(2, 2);
    let blocks = fill(&mut world, 10, SMALL);
    // No node has any weight.
    world.announce(&[(0, 0), (1, 0)]);
    world.pass(Duration::from_secs(30));
    assert!(blocks.iter().all(|&block| world.holders(block) == [0, 1]));
}

#[test]
fn a_node_that_the_masters_forgot_registers_again() {
    let mut world = world(1, 1);
    world.pass(Duration::from_secs(3));
    assert_eq!(world.registrations, 1);
    world.forgotten.insert(0);
    world.pass(Duration::from_secs(3));
    assert_eq!(world.registrations, 2);
    world.put(0, BlockKind::Content, b"it goes on");
}
