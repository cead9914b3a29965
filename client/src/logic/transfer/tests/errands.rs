//! Tests transfers whose blocks are read and checked on other threads, while events go on.

use super::*;

#[test]
fn a_slow_source_is_no_fault_of_a_node() {
    let mut cluster = Cluster::new(4, 2);
    cluster.use_threads(Duration::from_secs(100));
    let content = bytes(BLOCK_BYTES + 5, 1);
    let (_, put) = cluster.put(&content);
    cluster.run();
    assert!(cluster.stored[&put].is_ok());
    assert_eq!(cluster.reads, 3, "two blocks and the manifest, once each");
    assert!(cluster.nodes.values().all(|node| node.hand_offs.is_empty()));
}

#[test]
fn a_put_survives_any_change_during_the_read_of_its_block() {
    let content = bytes(200_000, 2);
    let changes: [fn(&mut Cluster, u128); 3] = [
        |cluster, owner| cluster.restart(owner),
        |cluster, owner| cluster.node(owner).mood = Behavior::Silent,
        |cluster, owner| cluster.next_ring((1..=4).filter(|it| *it != owner).map(id).collect()),
    ];
    for change in changes {
        for steps in 0..12 {
            let mut cluster = Cluster::new(4, 2);
            cluster.use_threads(Duration::from_millis(50));
            let owner = places(&cluster, &content)[0];
            let (_, put) = cluster.put(&content);
            (0..steps).for_each(|_| _ = cluster.step());
            change(&mut cluster, owner);
            cluster.run();
            assert!(cluster.stored[&put].is_ok(), "after {steps} steps");
            assert!(cluster.replicas_of(block_of(&content)) >= 2);
        }
    }
}

#[test]
fn no_byte_is_delivered_before_its_check_and_a_slow_check_fetches_nothing_twice() {
    let content = bytes(2 * BLOCK_BYTES + 200_000, 3);
    let mut refetched_count = 0;
    for damaged in [None, Some(1), Some(2)] {
        let mut cluster = Cluster::new(2, 2);
        let (file, _) = cluster.put(&content);
        cluster.run();
        cluster.use_threads(Duration::from_secs(5));
        damaged.inspect(|node| cluster.node(*node).mood = Behavior::Damaged);
        let get = cluster.get(file, 0..u64::MAX);
        cluster.run();
        assert!(cluster.content(get) == content);
        let count = cluster.node(1).gets + cluster.node(2).gets;
        assert!(damaged.is_some() || count == 4, "{count}");
        refetched_count += count - 4;
    }
    assert!(refetched_count > 0, "some wrong bytes have come");
}
