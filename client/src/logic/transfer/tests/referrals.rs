//! Tests fetches that a storage node refers to another worker.

use super::*;

/// Reads a block whose only storage node refers to node 9. Returns the time, and the requests that the
/// storage node has got.
fn read(cluster: &mut Cluster, content: &[u8]) -> (Duration, u32) {
    let before = cluster.node(1).gets;
    let get = cluster.get_block(block_of(content));
    let time = cluster.run();
    assert!(cluster.content(get) == content);
    (time, cluster.node(1).gets - before)
}

fn with_holder(content: &[u8], mood: Behavior) -> Cluster {
    let mut cluster = Cluster::new(9, 1);
    cluster.members.truncate(1);
    cluster.put(content);
    cluster.run();
    cluster.node(9).blocks = cluster.node(1).blocks.clone();
    (cluster.node(1).holder, cluster.node(9).mood) = (Some(id(9)), mood);
    cluster.transfer.share_blocks(id(77), "tcp://10.0.0.77:1".into());
    cluster
}

#[test]
fn a_holder_that_fails_in_any_way_costs_a_moment() {
    let content = bytes(50_000, 1);
    assert_eq!(read(&mut with_holder(&content, Behavior::Well), &content).1, 0);
    for mood in [Behavior::Damaged, Behavior::Busy(99), Behavior::Silent] {
        let (time, served) = read(&mut with_holder(&content, mood.clone()), &content);
        assert!(served == 1 && time < Duration::from_secs(2), "{mood:?}: {served} in {time}");
    }
    let mut cluster = with_holder(&content, Behavior::Well);
    cluster.node(9).blocks.clear();
    assert_eq!(read(&mut cluster, &content).1, 1);
}

#[test]
fn a_worker_that_reaches_no_holder_stops_trying() {
    let content = bytes(50_000, 2);
    let mut cluster = with_holder(&content, Behavior::Well);
    let waits = [2, 3, 4, 5].map(|holder| {
        (cluster.node(1).holder, cluster.node(holder).mood) = (Some(id(holder)), Behavior::Silent);
        read(&mut cluster, &content).0 > Duration::from_secs(1)
    });
    assert_eq!(waits, [true, true, true, false]);
}
