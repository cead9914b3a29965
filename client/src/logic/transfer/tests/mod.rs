//! Tests of transfers against storage nodes that die, refuse, send wrong bytes, fill up and change
//! rings.
//!
//! `cluster.rs` has the fake nodes, and `rings.rs` has the tests of ring changes.

mod cluster;
mod errands;
mod ranges;
mod referrals;
mod rings;
mod side_links;

use proto::digest::Digest;
use proto::ids::{BlockId, MachineId, NodeId};
use proto::limits::BLOCK_BYTES;
use proto::status::{BlockKind, ErrorCode};
use proto::time::Duration;

use self::cluster::{Behavior, Cluster, id};
use super::TransferError;
use super::put_state::{PutReport, PutTerms};

fn bytes(length: usize, seed: u8) -> Vec<u8> {
    // Unoptimised code takes seconds for a block, so each MiB repeats a short pattern.
    let pattern =
        |mib: usize| (0..4_093).map(|at| (at / 7) as u8 ^ mib as u8 ^ seed).collect::<Vec<u8>>();
    let mut content = Vec::with_capacity(length);
    while content.len() < length {
        let count = (length - content.len()).min(1 << 20);
        content.extend_from_slice(
            &pattern(content.len() >> 20).repeat(count.div_ceil(4_093))[..count],
        );
    }
    content
}

fn block_of(content: &[u8]) -> BlockId {
    Digest::of(BlockKind::Content, content).block_id()
}

/// Returns the owners of a single-block file in order, followed by the candidates.
fn places(cluster: &Cluster, content: &[u8]) -> Vec<u128> {
    let ring = cluster.ring();
    let partition = ring.ring.partition_of(block_of(content));
    let placement = ring.ring.placement(partition, cluster.replicas);
    placement.owners.iter().chain(&placement.candidates).map(|node| node.0).collect()
}

#[test]
fn a_file_is_stored_on_its_owners_and_read_back() {
    for length in [0, 1, 4096, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES + 5] {
        let mut cluster = Cluster::new(4, 2);
        let content = bytes(length, 1);
        let (file, put) = cluster.put(&content);
        cluster.run();
        let report = cluster.stored[&put].clone().unwrap();
        let blocks = length.div_ceil(BLOCK_BYTES).max(1);
        let manifest = if blocks > 1 { 24 + 32 * blocks } else { 0 };
        assert_eq!(report.block_count, (blocks + usize::from(blocks > 1)) as u64);
        assert_eq!(report.sent_bytes, 2 * (length + manifest) as u64);
        assert_eq!(report.present_count, 0);
        if blocks == 1 {
            let owners = &places(&cluster, &content)[..2];
            for owner in owners {
                assert!(cluster.node(*owner).blocks.contains_key(&block_of(&content)));
            }
            assert_eq!(cluster.replicas_of(block_of(&content)), 2);
        }
        let get = cluster.get(file, 0..u64::MAX);
        cluster.run();
        assert_eq!(cluster.content(get), content, "{length} bytes");
        // A second put sends nothing.
        let (_, again) = cluster.put(&content);
        cluster.run();
        let report = cluster.stored[&again].clone().unwrap();
        assert_eq!((report.present_count, report.sent_bytes), (report.block_count, 0));
    }
}

#[test]
fn ranges_of_a_large_file_fetch_only_their_blocks() {
    let mut cluster = Cluster::new(3, 2);
    let content = bytes(4 * BLOCK_BYTES + 100, 2);
    let (file, _) = cluster.put(&content);
    cluster.run();
    let block = BLOCK_BYTES as u64;
    let length = content.len() as u64;
    for (range, blocks) in [
        (0..1, 1),
        (block - 1..block + 1, 2),
        (block..2 * block, 1),
        (4 * block + 10..4 * block + 20, 1),
        (4 * block + 50..u64::MAX, 1),
        (length..u64::MAX, 0),
        (length + 5..length + 9, 0),
        (5..5, 0),
    ] {
        let before: u32 = cluster.nodes.values().map(|node| node.gets).sum();
        let get = cluster.get(file, range.clone());
        cluster.run();
        let end = range.end.min(length).max(range.start.min(length));
        let wanted = &content[range.start.min(length) as usize..end as usize];
        assert_eq!(cluster.content(get), wanted, "{range:?}");
        let after: u32 = cluster.nodes.values().map(|node| node.gets).sum();
        assert_eq!(after - before, blocks + 1, "{range:?}: its blocks and the manifest");
    }
}

#[test]
fn equal_blocks_of_a_file_are_sent_once() {
    let mut cluster = Cluster::new(3, 2);
    let mut content = vec![0; 6 * BLOCK_BYTES];
    content[4 * BLOCK_BYTES + 3] = 1;
    let (file, put) = cluster.put(&content);
    cluster.run();
    let report = cluster.stored[&put].clone().unwrap();
    // Three blocks are sent: the zeros, the nonzero block, and the manifest.
    assert_eq!((report.block_count, report.present_count), (7, 4));
    let manifest = (24 + 6 * 32) as u64;
    assert_eq!(report.sent_bytes, 2 * (2 * BLOCK_BYTES as u64 + manifest));
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert!(cluster.content(get) == content);
}

#[test]
fn many_small_files_share_their_round_trips() {
    let mut cluster = Cluster::new(3, 2);
    let puts: Vec<_> = (0..10_000u32)
        .map(|at| cluster.put(&[&at.to_le_bytes()[..], &[7; 4092]].concat()))
        .collect();
    let time = cluster.run();
    assert!(puts.iter().all(|(_, put)| cluster.stored[put].is_ok()));
    let queries: u32 = cluster.nodes.values().map(|node| node.queries).sum();
    // One round trip each would be 10,000 times 0.4 ms.
    assert!(time < Duration::from_millis(20), "{time}");
    assert!(queries < 60, "{queries} questions");
    let files: Vec<_> = puts.iter().map(|(file, _)| cluster.get(*file, 0..u64::MAX)).collect();
    let time = cluster.run();
    assert!(time < Duration::from_millis(100), "{time}");
    assert!(files.iter().all(|get| cluster.fetched[get] == Ok(4096)));
}

#[test]
fn a_block_of_a_dead_owner_is_handed_off_to_the_next_node() {
    let mut cluster = Cluster::new(5, 2);
    let content = bytes(1000, 3);
    let places = places(&cluster, &content);
    cluster.node(places[1]).mood = Behavior::Silent;
    let (file, put) = cluster.put(&content);
    let time = cluster.run();
    assert!(cluster.stored[&put].is_ok());
    assert!(time < Duration::from_secs(4), "{time}");
    let block = block_of(&content);
    assert_eq!(cluster.node(places[2]).hand_offs.get(&block), Some(&id(places[1])));
    assert_eq!(cluster.replicas_of(block), 2);
    // The node is known to be dead, so later puts do not wait for it.
    let other = bytes(1000, 4);
    let (_, put) = cluster.put(&other);
    let time = cluster.run();
    assert!(cluster.stored[&put].is_ok());
    assert!(time < Duration::from_millis(10), "{time}");
    // The first owner dies too: the candidate has the block.
    cluster.node(places[0]).mood = Behavior::Silent;
    let get = cluster.get(file, 0..u64::MAX);
    let time = cluster.run();
    assert_eq!(cluster.content(get), content);
    assert!(time <= Duration::from_millis(1_100), "{time}");
}

#[test]
fn many_files_are_transferred_despite_a_frozen_node() {
    let mut cluster = Cluster::new(3, 2);
    cluster.node(2).mood = Behavior::Silent;
    let puts: Vec<_> = (0..2_000u32).map(|at| cluster.put(&at.to_le_bytes())).collect();
    let time = cluster.run();
    assert!(time < Duration::from_secs(5), "{time}");
    assert!(puts.iter().all(|(_, put)| cluster.stored[put].is_ok()));
    let gets: Vec<_> = puts.iter().map(|(file, _)| cluster.get(*file, 0..u64::MAX)).collect();
    let time = cluster.run();
    assert!(time < Duration::from_secs(3), "{time}");
    assert!(gets.iter().all(|get| cluster.fetched[get] == Ok(4)));
}

#[test]
fn a_node_that_dies_with_blocks_in_flight_is_replaced() {
    let mut cluster = Cluster::new(4, 2);
    let content = bytes(3 * BLOCK_BYTES, 5);
    let (file, put) = cluster.put(&content);
    // Wait until the queries are answered, then make one node unresponsive.
    while cluster.nodes.values().all(|node| node.puts == 0) {
        assert!(cluster.step());
    }
    cluster.node(2).mood = Behavior::Silent;
    cluster.run();
    assert!(cluster.stored[&put].is_ok());
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert_eq!(cluster.content(get), content);
}

#[test]
fn a_restarted_node_gets_its_requests_again_at_once() {
    let mut cluster = Cluster::new(2, 2);
    let content = bytes(2 * BLOCK_BYTES, 6);
    let (file, put) = cluster.put(&content);
    while cluster.nodes.values().all(|node| node.puts == 0) {
        assert!(cluster.step());
    }
    cluster.restart(1);
    let time = cluster.run();
    assert!(cluster.stored[&put].is_ok());
    assert!(time < Duration::from_millis(100), "{time}");
    let get = cluster.get(file, 0..u64::MAX);
    while cluster.nodes.values().all(|node| node.gets == 0) {
        assert!(cluster.step());
    }
    cluster.restart(1);
    cluster.restart(2);
    let time = cluster.run();
    assert_eq!(cluster.content(get), content);
    assert!(time < Duration::from_millis(100), "{time}");
}

#[test]
fn too_few_nodes_are_an_error_and_never_a_success() {
    let mut cluster = Cluster::new(3, 2);
    for node in [1, 2] {
        cluster.node(node).mood = Behavior::Silent;
    }
    let (_, put) = cluster.put(b"lonely");
    let time = cluster.run();
    assert!(matches!(cluster.stored[&put], Err(TransferError::Unavailable { .. })));
    assert!(time >= super::GIVE_UP_AFTER && time < Duration::from_secs(45), "{time}");
    // When the nodes come back, the put continues automatically.
    let (_, put) = cluster.put(b"patient");
    for _ in 0..50 {
        cluster.step();
    }
    cluster.node(1).mood = Behavior::Well;
    cluster.node(2).mood = Behavior::Well;
    cluster.run();
    assert!(cluster.stored[&put].is_ok());
}

#[test]
fn a_ring_with_fewer_nodes_than_replicas_stores_nothing() {
    let mut cluster = Cluster::new(1, 2);
    let (_, put) = cluster.put(b"x");
    cluster.run();
    let Err(TransferError::Unavailable { why, .. }) = &cluster.stored[&put] else {
        panic!("stored on one node");
    };
    assert!(why.contains("1 storage nodes, but 2 replicas"), "{why}");
}

#[test]
fn full_disks_are_skipped_and_reported_if_all_are_full() {
    let mut cluster = Cluster::new(5, 2);
    let content = bytes(5000, 7);
    let places = places(&cluster, &content);
    cluster.node(places[0]).mood = Behavior::Refuses(ErrorCode::DiskFull);
    let (_, put) = cluster.put(&content);
    let time = cluster.run();
    assert!(cluster.stored[&put].is_ok());
    assert!(time < Duration::from_millis(10), "{time}");
    for node in 1..=5 {
        cluster.node(node).mood = Behavior::Refuses(ErrorCode::DiskFull);
    }
    let (_, put) = cluster.put(b"no room");
    cluster.run();
    let block = block_of(b"no room");
    assert_eq!(cluster.stored[&put], Err(TransferError::DiskFull { block }));
}

#[test]
fn busy_nodes_are_retried_after_their_pause() {
    let mut cluster = Cluster::new(2, 2);
    for node in [1, 2] {
        cluster.node(node).mood = Behavior::Busy(3);
    }
    let content = bytes(100, 8);
    let (file, put) = cluster.put(&content);
    let time = cluster.run();
    assert!(cluster.stored[&put].is_ok());
    assert!(time >= Duration::from_millis(60) && time < Duration::from_millis(100), "{time}");
    cluster.node(1).mood = Behavior::Busy(2);
    cluster.node(2).mood = Behavior::Busy(2);
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert_eq!(cluster.content(get), content);
}

#[test]
fn a_pause_that_expired_unnoticed_is_due_at_once() {
    let mut cluster = Cluster::new(2, 2);
    for node in [1, 2] {
        cluster.node(node).mood = Behavior::Busy(1);
    }
    let (_, put) = cluster.put(b"x");
    while cluster.nodes.values().any(|node| node.mood != Behavior::Busy(0)) {
        assert!(cluster.step());
    }
    assert!(cluster.step() && cluster.step());
    // The event loop was stalled. The missed deadline must be due now, not never.
    cluster.now += Duration::from_secs(1);
    assert_eq!(cluster.transfer.next_deadline(cluster.now), Some(cluster.now));
    cluster.run();
    assert!(cluster.stored[&put].is_ok());
}

#[test]
fn transfers_time_out_on_busy_nodes_and_unresponsive_masters() {
    let mut cluster = Cluster::new(2, 2);
    let (file, put) = cluster.put(b"x");
    cluster.run();
    assert!(cluster.stored[&put].is_ok());
    for node in [1, 2] {
        cluster.node(node).mood = Behavior::Busy(u32::MAX);
    }
    cluster.transfer.set_give_up_after(Duration::from_secs(1));
    let (_, put) = cluster.put(b"y");
    let time = cluster.run();
    assert!(matches!(cluster.stored[&put], Err(TransferError::Unavailable { .. })));
    assert_eq!(time.as_millis() / 1_000, 1);
    let get = cluster.get(file, 0..u64::MAX);
    let time = cluster.run();
    assert!(matches!(cluster.fetched[&get], Err(TransferError::Unavailable { .. })));
    assert_eq!(time.as_millis() / 1_000, 20, "a reader waits for its turn much longer");
    let mut cluster = Cluster::new(2, 2);
    cluster.masters_are_silent = true;
    let (file, put) = cluster.put(b"x");
    let get = cluster.get(file, 0..u64::MAX);
    let time = cluster.run();
    assert!(matches!(cluster.stored[&put], Err(TransferError::Unavailable { .. })));
    assert!(matches!(cluster.fetched[&get], Err(TransferError::Unavailable { .. })));
    assert!(time < Duration::from_secs(40), "{time}");
}

#[test]
fn a_search_sends_no_blocks_and_one_replica_is_enough() {
    let mut cluster = Cluster::new(4, 2);
    let content = bytes(5_000, 1);
    let find = |cluster: &mut Cluster| {
        let terms = PutTerms { is_only_found: true, ..PutTerms::default() };
        let (_, found) = cluster.put_with(&content, terms);
        cluster.run();
        cluster.stored[&found].clone()
    };
    let block = block_of(&content);
    assert_eq!(find(&mut cluster), Err(TransferError::NotFound { block }));
    cluster.put(&content);
    cluster.run();
    let places = places(&cluster, &content);
    assert_eq!(find(&mut cluster).map(|it| it.sent_bytes), Ok(0));
    let held = std::mem::take(&mut cluster.node(places[0]).blocks);
    assert!(find(&mut cluster).is_ok(), "the other owner has it");
    cluster.node(places[1]).blocks.clear();
    cluster.node(places[3]).blocks = held;
    assert!(find(&mut cluster).is_ok(), "a node that took a dead owner's place has it");
    assert_eq!(cluster.replicas_of(block), 1);
}

#[test]
fn permanent_refusals_end_a_put_with_their_code() {
    for (code, is_expected) in [
        (
            ErrorCode::WrongDigest,
            (|it| matches!(it, TransferError::SourceChanged { .. })) as fn(&_) -> bool,
        ),
        (ErrorCode::NotAllowed, |it| {
            matches!(it, TransferError::Refused { code: ErrorCode::NotAllowed, .. })
        }),
    ] {
        let mut cluster = Cluster::new(2, 2);
        cluster.node(1).mood = Behavior::Refuses(code);
        let (_, put) = cluster.put(b"x");
        cluster.run();
        let error = cluster.stored[&put].clone().unwrap_err();
        assert!(is_expected(&error), "{code}: {error}");
    }
}

#[test]
fn a_newer_ring_is_fetched_and_used() {
    let mut cluster = Cluster::new(6, 2);
    cluster.members.truncate(3);
    let old: Vec<Vec<u8>> = (0..40).map(|at| bytes(200, at)).collect();
    let puts: Vec<_> = old.iter().map(|content| cluster.put(content)).collect();
    cluster.run();
    assert_eq!(cluster.ring_fetches, 1);
    assert!(puts.iter().all(|(_, put)| cluster.stored[put].is_ok()));
    cluster.next_ring((1..=6).map(id).collect());
    let new: Vec<Vec<u8>> = (100..140).map(|at| bytes(200, at)).collect();
    let puts: Vec<_> = new.iter().map(|content| cluster.put(content)).collect();
    let time = cluster.run();
    assert!(time < Duration::from_millis(20), "a refusal is not a death: {time}");
    assert!(cluster.ring_fetches <= 3, "{} fetches", cluster.ring_fetches);
    for (content, (_, put)) in new.iter().zip(&puts) {
        assert!(cluster.stored[put].is_ok());
        for owner in &places(&cluster, content)[..2] {
            assert!(cluster.node(*owner).blocks.contains_key(&block_of(content)));
        }
    }
    // A read that is refused under the old ring also triggers a fetch of the new one.
    cluster.next_ring((1..=5).map(id).collect());
    let (file, _) = puts[0];
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert!(cluster.fetched.contains_key(&get));
    assert_eq!(cluster.transfer.ring().version().0, 3);
}

#[test]
fn reads_skip_unresponsive_damaged_and_empty_nodes() {
    let mut cluster = Cluster::new(5, 3);
    let content = bytes(BLOCK_BYTES, 9);
    let (file, _) = cluster.put(&content);
    cluster.run();
    let places = places(&cluster, &content);
    cluster.node(places[0]).mood = Behavior::Damaged;
    cluster.node(places[1]).blocks.clear();
    let get = cluster.get(file, 0..u64::MAX);
    let time = cluster.run();
    assert_eq!(cluster.content(get), content);
    assert!(time < Duration::from_millis(10), "{time}");
    cluster.node(places[0]).mood = Behavior::Silent;
    let get = cluster.get(file, 0..u64::MAX);
    let time = cluster.run();
    assert_eq!(cluster.content(get), content);
    assert!(time < Duration::from_millis(600), "{time}");
}

#[test]
fn blocks_of_this_machine_are_read_from_their_files() {
    let mut cluster = Cluster::new(4, 2);
    let content = bytes(12 * BLOCK_BYTES, 12);
    let (file, _) = cluster.put(&content);
    cluster.run();
    cluster.machines = (1..=4).map(|node| (id(node), MachineId(node % 2))).collect();
    cluster.next_ring((1..=4).map(id).collect());
    cluster.transfer.set_machine(MachineId(1));
    let read = |cluster: &mut Cluster| {
        let before = cluster.files.1;
        let get = cluster.get(file, 0..u64::MAX);
        cluster.run();
        assert_eq!(cluster.content(get), content);
        cluster.files.1 - before
    };
    let blocks = proto::manifest::name_file(&content).unwrap().1.unwrap();
    let ring = cluster.ring().ring;
    let is_here = |digest: &Digest| {
        ring.owners(digest.block_id(), 2).iter().any(|node| cluster.machines[node] == MachineId(1))
    };
    let here = blocks.blocks().iter().filter(|digest| is_here(digest)).count() as u32;
    assert!((4..12).contains(&here), "{here}");
    // The manifest may be here, too.
    let opened = read(&mut cluster);
    assert!((here..=here + 1).contains(&opened), "{opened} files for {here} blocks");
    // Wrong bytes in a file count as wrong bytes from its node.
    cluster.node(1).mood = Behavior::Damaged;
    assert!(read(&mut cluster) > 0);
    // If a file cannot be opened, the node sends the block, and its other files are no longer
    // tried.
    cluster.files.0 = false;
    assert!(read(&mut cluster) > 0);
    assert_eq!(read(&mut cluster), 0);
}

#[test]
fn not_found_needs_the_answers_of_all_candidates() {
    let mut cluster = Cluster::new(4, 2);
    let block = block_of(b"never stored");
    let file = proto::ids::FileId(block.0);
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert_eq!(cluster.fetched[&get], Err(TransferError::NotFound { block }));
    let asked: u32 = cluster.nodes.values().map(|node| node.gets).sum();
    assert_eq!(asked, 4 + 2, "the owners are asked once more");
    let places = places(&cluster, b"never stored");
    cluster.node(places[3]).mood = Behavior::Silent;
    cluster.transfer.set_give_up_after(Duration::from_secs(5));
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert!(matches!(cluster.fetched[&get], Err(TransferError::Unavailable { .. })));
}

#[test]
fn wrong_bytes_from_all_nodes_are_never_delivered() {
    let mut cluster = Cluster::new(2, 2);
    let content = bytes(2 * BLOCK_BYTES, 10);
    let (file, _) = cluster.put(&content);
    cluster.run();
    for node in [1, 2] {
        cluster.node(node).mood = Behavior::Damaged;
    }
    cluster.transfer.set_give_up_after(Duration::from_secs(2));
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    let Err(TransferError::Unavailable { why, .. }) = &cluster.fetched[&get] else {
        panic!("wrong bytes were taken");
    };
    assert!(why.contains("wrong bytes"), "{why}");
    assert!(!cluster.pieces.contains_key(&get));
}

#[test]
fn a_slow_reader_slows_the_network_down() {
    let mut cluster = Cluster::new(3, 1);
    let content = bytes(40 * BLOCK_BYTES, 11);
    let (file, _) = cluster.put(&content);
    cluster.run();
    cluster.uses_up = false;
    let get = cluster.get(file, 0..u64::MAX);
    while cluster.step() {}
    let handed_over = cluster.pieces[&get].len();
    assert_eq!(handed_over, 8, "a window of blocks");
    assert!(!cluster.transfer.is_idle());
    cluster.uses_up = true;
    let used = 8 * BLOCK_BYTES as u64;
    let mut effects: Vec<node::logic::network::NetworkEffect> = Vec::new();
    cluster.transfer.consumed(cluster.now, get, used, &mut effects);
    assert!(!effects.is_empty(), "more is asked for");
    cluster.transfer.cancel_get(get);
    assert!(cluster.transfer.is_idle());
}

#[test]
fn a_slow_link_carries_few_blocks_twice() {
    for (blocks, link_rate) in [(12, 4 << 20), (12, 300 << 10), (1, 512 << 10)] {
        let mut cluster = Cluster::new(3, 2);
        let mut content = vec![0; blocks * BLOCK_BYTES + 1];
        content.chunks_mut(BLOCK_BYTES).zip(1..).for_each(|(block, number)| block[0] = number);
        cluster.link_rate = link_rate;
        let (file, _) = cluster.put(&content);
        cluster.run();
        assert_eq!(std::mem::take(&mut cluster.carried_bytes) / BLOCK_BYTES, 2 * blocks);
        let get = cluster.get(file, 0..u64::MAX);
        cluster.run();
        assert!(cluster.content(get) == content);
        // The first block on its own cannot tell a slow link from a dead node.
        let carried = cluster.carried_bytes / BLOCK_BYTES;
        assert_eq!(carried, blocks.max(2), "at {link_rate} bytes per second");
    }
}

#[test]
fn a_block_that_takes_longer_than_the_time_to_give_up_still_arrives() {
    let mut cluster = Cluster::new(2, 2);
    let content = bytes(BLOCK_BYTES + 1, 5);
    let (file, _) = cluster.put(&content);
    cluster.run();
    cluster.link_rate = 50 << 10;
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert!(cluster.fetched[&get].is_ok() && cluster.content(get) == content);
}

#[test]
fn a_busy_owner_leaves_the_block_to_the_other_one() {
    let mut cluster = Cluster::new(2, 2);
    let (file, _) = cluster.put(b"x");
    cluster.run();
    for (busy, other) in [(1, 2), (2, 1)] {
        cluster.node(busy).mood = Behavior::Busy(u32::MAX);
        cluster.node(other).mood = Behavior::Well;
        let get = cluster.get(file, 0..u64::MAX);
        let time = cluster.run();
        assert!(cluster.content(get) == b"x" && time < Duration::from_millis(50), "{time}");
    }
}

#[test]
fn a_dead_node_delays_a_large_file_only_briefly() {
    let mut cluster = Cluster::new(3, 2);
    let content = bytes(12 * BLOCK_BYTES, 13);
    let (file, _) = cluster.put(&content);
    cluster.run();
    cluster.node(2).mood = Behavior::Silent;
    let get = cluster.get(file, 0..u64::MAX);
    let time = cluster.run();
    assert!(cluster.content(get) == content && time < Duration::from_millis(700), "{time}");
}

#[test]
fn an_empty_put_succeeds_at_once() {
    let mut cluster = Cluster::new(1, 1);
    let mut effects: Vec<node::logic::network::NetworkEffect> = Vec::new();
    let terms = PutTerms::default();
    let put = cluster.transfer.put(cluster.now, Vec::new(), terms, &mut effects).unwrap();
    cluster.run();
    assert_eq!(cluster.stored[&put], Ok(PutReport::default()));
}

#[test]
fn cancelled_transfers_leave_nothing_behind() {
    let mut cluster = Cluster::new(3, 2);
    let (_, put) = cluster.put(&bytes(9 * BLOCK_BYTES, 12));
    for _ in 0..20 {
        cluster.step();
    }
    cluster.transfer.cancel_put(put);
    cluster.transfer.check_invariants();
    assert!(cluster.transfer.is_idle());
    let (_, put) = cluster.put(b"after it");
    cluster.run();
    assert!(cluster.stored[&put].is_ok());
}

#[test]
fn acknowledged_puts_survive_random_faults() {
    let (mut stored, mut failed) = (0, 0);
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let replicas = random.usize(1..=3);
        let nodes = replicas as u128 + random.u128(0..=4);
        let mut cluster = Cluster::new(nodes, replicas);
        cluster.transfer.set_give_up_after(Duration::from_secs(8));
        let contents: Vec<Vec<u8>> =
            (0..30).map(|at| bytes(random.usize(0..3000), at ^ seed as u8)).collect();
        let puts: Vec<_> = contents.iter().map(|content| cluster.put(content)).collect();
        for _ in 0..random.usize(0..400) {
            if !cluster.step() {
                break;
            }
            let number = random.u128(1..=nodes);
            match random.u32(0..60) {
                0 => cluster.node(number).mood = Behavior::Silent,
                1 => cluster.node(number).mood = Behavior::Busy(2),
                2 => cluster.node(number).mood = Behavior::Refuses(ErrorCode::DiskFull),
                3 => cluster.node(number).mood = Behavior::Refuses(ErrorCode::Unavailable),
                4 => cluster.restart(number),
                5 => {
                    let all: Vec<NodeId> = (1..=nodes).map(id).collect();
                    cluster.next_ring(all);
                }
                6..=12 => cluster.node(number).mood = Behavior::Well,
                _ => {}
            }
        }
        cluster.run();
        for (content, (_, put)) in contents.iter().zip(&puts) {
            match &cluster.stored[put] {
                Ok(_) => {
                    stored += 1;
                    assert!(cluster.replicas_of(block_of(content)) >= replicas, "seed {seed}");
                }
                Err(_) => failed += 1,
            }
        }
        // With all nodes healthy again, every acknowledged file is readable.
        for node in 1..=nodes {
            cluster.node(node).mood = Behavior::Well;
        }
        let acknowledged = contents.iter().zip(&puts);
        let acknowledged = acknowledged.filter(|(_, (_, put))| cluster.stored[put].is_ok());
        let acknowledged: Vec<_> =
            acknowledged.map(|(it, (file, _))| (it.clone(), *file)).collect();
        for (content, file) in acknowledged {
            let get = cluster.get(file, 0..u64::MAX);
            cluster.run();
            assert_eq!(cluster.content(get), content, "seed {seed}");
        }
    }
    assert!(stored > 1000 && failed > 10, "{stored} stored, {failed} failed");
}

#[test]
fn idle_links_are_closed_and_opened_again_when_they_are_needed() {
    let mut cluster = Cluster::new(4, 2);
    let content = bytes(5_000, 1);
    let (file, _) = cluster.put(&content);
    cluster.run();
    assert_eq!(cluster.links.len(), 2);
    assert!((0..10).any(|_| !cluster.rest()));
    assert_eq!(cluster.links.len(), 0);
    let get = cluster.get(file, 0..u64::MAX);
    cluster.run();
    assert_eq!(cluster.content(get), content);
}

#[test]
fn a_new_link_stays_open_while_its_block_waits_for_a_busy_node() {
    for busy in [1, 2] {
        let mut cluster = Cluster::new(2, 2);
        cluster.now += Duration::from_secs(3_600);
        cluster.transfer.expect_new_blocks();
        cluster.put(b"x");
        cluster.run();
        // The other node's link has long been idle.
        cluster.transfer.nodes.close_idle(cluster.now + Duration::from_secs(3_600));
        let address = cluster.transfer.view.address(id(busy)).unwrap().to_owned();
        let node = cluster.transfer.nodes.reach(cluster.now, id(busy), &address).unwrap();
        node.held_until = Some(cluster.now + Duration::from_millis(50));
        let (_, put) = cluster.put(b"y");
        assert!(cluster.transfer.next_deadline(cluster.now) > Some(cluster.now));
        cluster.run();
        assert!(cluster.stored[&put].is_ok());
    }
}
