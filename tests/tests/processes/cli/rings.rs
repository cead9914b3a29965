//! Tests `remuda ring`: which nodes may be drained and removed, waiting for a change, and the
//! messages of `put --replicas`.

use cluster_tests::wait::until;
use serde_json::Value;

use super::{SMALL, write};
use crate::support::cluster::{Cluster, CommandOutput, Frozen, LONG, Listed};

const THREE: &[&str] = &[
    "--masters",
    "1",
    "--balancers",
    "1",
    "--storage",
    "3",
    "--workers",
    "1",
    "--slots",
    "1",
    "--no-restart",
];

fn ring(cluster: &Cluster, arguments: &[&str]) -> CommandOutput {
    cluster.run(&[&["ring"], arguments].concat())
}

#[track_caller]
fn is_refused(said: &CommandOutput, exit: i32, words: &str) {
    assert_eq!(said.exit, exit, "{said:?}");
    assert!(said.stderr.contains(words) && said.stdout.is_empty(), "{said:?}");
}

fn status(cluster: &Cluster) -> Value {
    ring(cluster, &["status", "--json"]).json()
}

/// Returns a node's state in the ring, or "" if it is not listed.
fn state(status: &Value, node: &Listed) -> String {
    let nodes = status["nodes"].as_array().expect("a list of nodes");
    let found = nodes.iter().find(|it| it["node"] == node.node.as_str());
    found.map_or_else(String::new, |it| it["state"].as_str().expect("a state").to_owned())
}

/// Waits until the ring has `count` members and no blocks are moving.
fn until_at_rest(cluster: &Cluster, count: usize) -> Value {
    until("a ring at rest", LONG, || {
        let status = status(cluster);
        let nodes = status["nodes"].as_array().expect("a list of nodes");
        let members = nodes.iter().filter(|it| it["state"] == "member").count();
        let at_rest = status["version"] == status["oldest_version"] && members == count;
        at_rest.then_some(status)
    })
}

#[test]
fn the_last_storage_node_cannot_leave_and_wrong_nodes_are_refused() {
    let cluster = Cluster::start(SMALL);
    until_at_rest(&cluster, 1);
    let storage = cluster.tier("storage").remove(0);
    let worker = cluster.tier("worker").remove(0);
    for change in [&["drain"][..], &["remove"], &["drain", "--force"], &["remove", "--force"]] {
        let said = ring(&cluster, &[change, &[&*storage.node]].concat());
        assert_eq!(said.exit, 1, "{change:?}: {said:?}");
        let is_reported = ["the last one", "answers"].iter().any(|it| said.stderr.contains(it));
        assert!(is_reported, "{change:?}: {said:?}");
    }
    is_refused(&ring(&cluster, &["remove", "--force", &storage.node]), 1, "the last one");
    is_refused(&ring(&cluster, &["drain", &worker.address]), 2, "is not a storage node");
    is_refused(&ring(&cluster, &["drain", "nobody"]), 1, "there is no node \"nobody\"");
    is_refused(&ring(&cluster, &["add", &storage.node, "--weight", "0"]), 2, "--weight <W>");
    assert_eq!(state(&status(&cluster), &storage), "member");

    let same = ring(&cluster, &["add", &storage.address]).ok();
    assert!(same.contains("nothing to change"), "{same}");
    write(cluster.place(), "file", "some bytes");
    let put = cluster.run(&["put", "file", "--replicas", "3"]);
    assert!(put.stderr.contains("3 replicas were requested, but there are only 1"), "{put:?}");
    let again = cluster.run(&["put", "file"]);
    assert!(again.stderr.contains("1 of 1 blocks (10 B of 10 B) were already stored"), "{again:?}");
    assert_eq!(put.ok(), again.ok());
    for round in ["rebalance", "scrub"] {
        let said = ring(&cluster, &[round, "--wait"]).ok();
        assert_eq!(said.lines().count(), 2, "{said}");
    }
}

#[test]
fn a_drained_node_has_moved_all_its_blocks_away() {
    let cluster = Cluster::start(THREE);
    until_at_rest(&cluster, 3);
    let place = cluster.place();
    for at in 0..20 {
        write(place, &format!("folder/{at}"), &format!("file {at}"));
    }
    cluster.run(&["put", "folder", "data", "--replicas", "2"]).ok();
    let leaving = cluster.tier("storage").remove(0);
    let said = ring(&cluster, &["drain", &leaving.node, "--wait"]).ok();
    assert!(said.contains("is moving its data away"), "{said}");
    assert_eq!(state(&status(&cluster), &leaving), "drained");
    // The master's data about a node can be a second old.
    until("an empty node", LONG, || {
        let status = status(&cluster);
        let mut nodes = status["nodes"].as_array().expect("a list of nodes").iter();
        let blocks = nodes.find(|it| it["node"] == leaving.node.as_str())?["blocks"].as_u64();
        (blocks == Some(0)).then_some(())
    });
    crate::support::cluster::kill(leaving.pid.expect("it runs"));
    cluster.run(&["get", "name:data", "copy"]).ok();
    for at in 0..20 {
        let copied = std::fs::read_to_string(place.join(format!("copy/{at}")));
        assert_eq!(copied.ok(), Some(format!("file {at}")));
    }
    // The node has left the ring, so only the roster still lists it.
    cluster.run(&["nodes", "forget", &leaving.node]).ok();
    assert_eq!(state(&status(&cluster), &leaving), "");
}

#[test]
fn only_one_ring_change_runs_at_a_time_unless_forced() {
    let cluster = Cluster::start(THREE);
    until_at_rest(&cluster, 3);
    write(cluster.place(), "file", "some bytes");
    cluster.run(&["put", "file", "data", "--replicas", "3"]).ok();
    let storage = cluster.tier("storage");
    let [one, other, silent] = &storage[..] else { panic!("three storage nodes: {storage:?}") };
    let frozen = Frozen::freeze(silent.pid.expect("it runs"));
    // The drain cannot finish while an unresponsive node is still a member.
    ring(&cluster, &["drain", &one.node]).ok();
    is_refused(&ring(&cluster, &["drain", &other.node]), 1, "an earlier change is under way");
    let status = status(&cluster);
    assert!(status["oldest_version"].as_u64() < status["version"].as_u64(), "{status}");
    assert_eq!(state(&status, one), "draining");
    let lacking = until("a block that lacks a replica", LONG, || {
        let lacking = ring(&cluster, &["lacking", "--json"]).json();
        lacking.as_array().expect("a list").first().cloned()
    });
    assert!(lacking["missing"].as_array().unwrap().contains(&Value::from(&*silent.node)));
    assert!(lacking["owners"].as_u64() >= Some(2), "{lacking}");
    let text = ring(&cluster, &["lacking"]).ok();
    assert!(text.contains(&silent.address) && text.contains("fewer replicas"), "{text}");
    // Files stay readable meanwhile, and the drain can be undone.
    assert_eq!(cluster.run(&["cat", "name:data"]).ok(), "some bytes");
    ring(&cluster, &["add", &one.node, "--force"]).ok();
    drop(frozen);
    let status = until_at_rest(&cluster, 3);
    assert_eq!(state(&status, one), "member");
    assert_eq!(ring(&cluster, &["lacking"]).ok(), "all blocks have enough replicas\n");
}
