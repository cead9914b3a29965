//! Tests the further connections to fast nodes.

use super::*;

const FAST: u64 = 200 << 20;

fn cluster_with(link_rate: u64) -> Cluster {
    let mut cluster = Cluster::new(1, 1);
    cluster.transfer.set_links_per_node(4);
    cluster.link_rate = link_rate;
    cluster
}

#[test]
fn a_fast_node_gets_side_links_which_close_when_they_are_idle() {
    let content = bytes(40 * BLOCK_BYTES, 1);
    let one_link = Duration::from_micros(content.len() as u64 * 1_000_000 / FAST);
    let mut cluster = cluster_with(FAST);
    let (file, put) = cluster.put(&content);
    assert!(cluster.run().times(3) < one_link.times(2));
    assert!(cluster.stored[&put].is_ok());
    assert_eq!(cluster.links.len(), 4);
    assert!(cluster.rest());
    assert_eq!(cluster.links.len(), 1);

    let get = cluster.get(file, 0..u64::MAX);
    assert!(cluster.run().times(3) < one_link.times(2));
    assert!(cluster.content(get) == content);
    assert_eq!((cluster.node(1).puts, cluster.node(1).gets), (41, 41), "nothing went twice");
}

#[test]
fn a_slow_node_gets_no_side_link() {
    let mut cluster = cluster_with(40 << 20);
    cluster.put(&bytes(20 * BLOCK_BYTES, 2));
    cluster.run();
    assert_eq!(cluster.links.len(), 1);
}

#[test]
fn a_put_survives_what_happens_to_its_side_links() {
    let content = bytes(24 * BLOCK_BYTES, 3);
    let changes: [fn(&mut Cluster); 4] = [
        |cluster| cluster.restart(1),
        |cluster| cluster.move_node(1),
        |cluster| cluster.links.retain(|link, _| *link == link.main()),
        Cluster::refuse_side_links,
    ];
    for change in changes {
        // Before they are connected, and while they carry blocks.
        for steps in [0, 8] {
            let mut cluster = cluster_with(FAST);
            let (_, put) = cluster.put(&content);
            while cluster.links.len() < 4 {
                assert!(cluster.step());
            }
            (0..steps).for_each(|_| _ = cluster.step());
            change(&mut cluster);
            cluster.run();
            assert!(cluster.stored[&put].is_ok(), "after {steps} steps");
            assert_eq!(cluster.node(1).blocks.len(), 25);
        }
    }
}
