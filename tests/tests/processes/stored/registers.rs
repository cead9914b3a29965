//! Tests registers on real storage nodes: placement, sharing between tasks, and linearizability
//! while nodes are killed and frozen.

use std::io::{BufRead, BufReader};
use std::process::{Child, Stdio};

use client::logic::jobs::RingOrder;
use client::logic::registers::RegisterError;
use client::{Client, ClientError};
use cluster_tests::wait::until;
use proto::ids::NodeId;
use proto::register::{majority, part_count, part_of, replicas};
use proto::status::RingAction;
use proto::time::Duration;
use rustix::process::{Pid, Signal, kill_process};

use crate::support::cluster::{Cluster, Frozen, LONG, kill, program};
use crate::support::register_history::{Shared, check_history};

const FIVE: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "5", "--workers", "0", "--no-restart"];

#[track_caller]
fn connect(cluster: &Cluster) -> Client {
    Client::connect(vec![cluster.leader("master").address]).expect("a client")
}

/// Returns the replica nodes of a register.
fn owners(client: &Client, address: u64) -> Vec<NodeId> {
    let ring = client.ring().expect("the ring");
    let part = part_of(address, part_count(&ring.ring));
    replicas(ring.of_part(part).expect("a part"), part)
}

#[test]
fn a_register_is_stored_on_its_replicas_and_readable_through_any_node() {
    let cluster = Cluster::start(FIVE);
    let client = connect(&cluster);
    // Owners change while nodes join, and a former owner deletes its copy.
    until("a ring of five that is at rest", LONG, || {
        let ring = client.ring().ok()?;
        (ring.ring.members().len() == 5 && ring.older.is_empty()).then_some(())
    });
    let owners = owners(&client, 17);
    assert_eq!((owners.len(), majority(owners.len())), (3, 2));
    // A replica refuses writes until it has heard of that ring, and a write does not wait for the third.
    let parts = part_count(&client.ring().expect("the ring").ring);
    let neighbour =
        (18..u64::MAX).find(|it| part_of(*it, parts) == part_of(17, parts)).expect("an address");
    for owner in &owners {
        until("an owner that takes writes", LONG, || {
            client.register_write(neighbour, b"ready".to_vec()).expect("a write");
            let get = ["register", "get", &neighbour.to_string(), "--node", &owner.to_string()];
            (cluster.run(&get).exit == 0).then_some(())
        });
    }
    // Use a long-lived client: one that exits after reaching a majority may skip the third replica.
    client.register_write(17, b"shared".to_vec()).expect("a write");
    for node in cluster.tier("storage") {
        let is_owner = owners.iter().any(|owner| owner.to_string() == node.node);
        let at_it = ["register", "get", "17", "--node", &node.node];
        if is_owner {
            until("the copy of an owner", LONG, || {
                let copy = cluster.run(&at_it);
                (copy.exit == 0 && copy.stdout == "shared").then_some(())
            });
        } else {
            let copy = cluster.run(&at_it);
            assert_eq!((copy.exit, copy.stdout.as_str()), (1, ""), "{copy:?}");
            assert!(copy.stderr.contains("no copy of register 17"), "{copy:?}");
        }
        let through =
            cluster.run(&["register", "get", "17", "--cluster", &cluster.through(&node.address)]);
        assert_eq!(through.ok(), "shared");
    }
    let found = cluster.run(&["register", "get", "0x11", "--json"]).json();
    assert_eq!((found["text"].as_str(), found["sequence"].as_u64()), (Some("shared"), Some(1)));
}

#[test]
fn register_errors_are_reported_clearly() {
    let cluster = Cluster::start(FIVE);
    let empty = cluster.run(&["register", "get", "5"]);
    assert_eq!((empty.exit, empty.stdout.as_str()), (1, ""));
    assert!(empty.stderr.contains("no value was ever written to register 5"), "{empty:?}");
    let place = cluster.place();
    std::fs::write(place.join("fits"), vec![b'x'; 64 << 10]).expect("write a file");
    std::fs::write(place.join("long"), vec![b'x'; (64 << 10) + 1]).expect("write a file");
    cluster.run(&["register", "set", "5", "--file", "fits"]).ok();
    let long = cluster.run(&["register", "set", "5", "--file", "long"]);
    assert_eq!(long.exit, 2, "{long:?}");
    assert!(long.stderr.contains("a register holds at most 65536 bytes"), "{long:?}");
    assert_eq!(cluster.run(&["register", "get", "5"]).ok().len(), 64 << 10);
    for usage in [
        &["register", "set", "5"][..],
        &["register", "set", "5", "x", "--file", "fits"],
        &["register", "set", "5", "--file", "missing"],
        &["register", "get", "five"],
        &["register", "get", "-1"],
    ] {
        assert_eq!(cluster.run(usage).exit, 2, "{usage:?}");
    }
    let client = connect(&cluster);
    let error = client.register_write(5, vec![0; (64 << 10) + 1]).expect_err("it is too long");
    assert!(matches!(error, ClientError::Register(RegisterError::TooLong { .. })), "{error}");
    let stranger = client.register_local(5, NodeId(1)).expect_err("there is no such node");
    assert!(matches!(stranger, ClientError::Register(RegisterError::NoNode { .. })), "{stranger}");

    // With two of the three replicas dead, requests fail and do not hang.
    let owners = owners(&client, 5);
    let dead = owners.iter().take(2).map(ToString::to_string).collect::<Vec<_>>();
    for node in cluster.tier("storage") {
        if dead.contains(&node.node) {
            kill(node.pid.expect("it runs"));
        }
    }
    let lost = cluster.run(&["register", "get", "5"]);
    assert_eq!((lost.exit, lost.stdout.as_str()), (1, ""), "{lost:?}");
    assert!(lost.stderr.contains("register 5 is unavailable"), "{lost:?}");
    let lost = cluster.run(&["register", "set", "5", "new"]);
    assert!(lost.exit == 1 && lost.stderr.contains("register 5 is unavailable"), "{lost:?}");
}

/// A child process that is killed when the test ends.
struct Watching(Child);

impl Drop for Watching {
    fn drop(&mut self) {
        // The process has normally exited already.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[test]
fn watching_a_register_shows_writes_and_tasks_can_use_registers() {
    let shape = ["--masters", "1", "--balancers", "1", "--storage", "3", "--workers", "1"];
    let cluster = Cluster::start(&shape);
    let mut watcher = cluster.command(&["register", "watch", "100", "--interval", "20ms"]);
    let mut watcher = Watching(watcher.stdout(Stdio::piped()).spawn().expect("run the program"));
    let mut lines = BufReader::new(watcher.0.stdout.take().expect("a pipe")).lines();
    let mut next = || lines.next().expect("a line").expect("it can be read");
    cluster.run(&["register", "set", "100", "begun"]).ok();
    assert_eq!(next(), "begun");

    // Each task finds the cluster on its own, reads the earlier value, and writes a register.
    let remuda = program();
    let script = format!(
        "set -e; r={}; test \"$($r register get 100)\" = begun; \
         echo task $REMUDA_TASK | $r register set $((200 + REMUDA_TASK)) -",
        remuda.display()
    );
    let job = cluster.submit(&["--array", "0-3", "--wait", "--", "sh", "-c", &script]);
    assert_eq!(cluster.job(job.trim())["done"], 4);
    let client = connect(&cluster);
    for task in 0..4 {
        let value = client.register_read(200 + task).expect("it can be read");
        assert_eq!(value, Some(format!("task {task}\n").into_bytes()));
    }
    client.register_write(100, [0xff, 0].as_slice()).expect("it is written");
    assert_eq!(next(), "0xff00");
    kill_process(Pid::from_child(&watcher.0), Signal::INT).expect("it runs");
    assert_eq!(watcher.0.wait().expect("it ends").code(), Some(0));
}

/// The longest pause between two operations of a client.
const PAUSE: Duration = Duration::from_millis(4);

#[test]
fn histories_under_kills_and_freezes_are_linearizable() {
    let cluster = Cluster::start(FIVE);
    let nodes = cluster.tier("storage");
    let pids: Vec<u32> = nodes.iter().map(|node| node.pid.expect("it runs")).collect();
    check_history(&[cluster.leader("master").address], PAUSE, |shared| {
        for pid in &pids[1..4] {
            let frozen = Frozen::freeze(*pid);
            shared.advance(100);
            drop(frozen);
            shared.advance(20);
        }
        // One node stays dead from here on, while the others freeze in turn.
        kill(pids[0]);
        shared.advance(100);
        for pid in &pids[1..] {
            let frozen = Frozen::freeze(*pid);
            // Registers on both nodes have no majority, so their requests wait.
            std::thread::sleep(std::time::Duration::from_millis(700));
            drop(frozen);
            shared.advance(50);
        }
    });
}

#[test]
fn histories_through_changes_of_the_ring_are_linearizable() {
    let cluster = Cluster::start(FIVE);
    let client = connect(&cluster);
    let nodes = client.ring().expect("the ring").ring.members().to_vec();
    let moved = |shared: &Shared, order: RingOrder| {
        let version = client.change_ring(order).expect("the ring changes");
        until("registers and blocks by the new version", LONG, || {
            let ring = client.ring_status().ok()?;
            let is_moved = ring.oldest >= version && ring.register_parts == 0;
            is_moved.then_some(())
        });
        shared.advance(50);
    };
    check_history(&[cluster.leader("master").address], PAUSE, |shared| {
        for node in nodes.iter().take(2).map(|member| Some(member.node)) {
            moved(shared, RingOrder::new(RingAction::Drain, node));
            moved(shared, RingOrder::new(RingAction::Add, node));
        }
        // Start a second change before the first is activated everywhere.
        let [first, second] = [0, 1].map(|at| nodes.get(at).map(|member| member.node));
        let order = RingOrder::new(RingAction::Drain, first);
        client.change_ring(order).expect("the ring changes");
        let order = RingOrder::new(RingAction::Drain, second);
        moved(shared, RingOrder { is_forced: true, ..order });
    });
}

#[test]
fn a_running_node_writes_a_removed_or_emptied_log_anew() {
    let mut lab = crate::support::lab::Lab::start(1, Default::default());
    let site = &mut lab.site;
    site.ok("remuda register set 7 kept");
    for loss in ["rm", "truncate -s 0"] {
        site.ok(&format!("{loss} storage-1/registers/*.log; remuda register set 8 later"));
        site.stop("storage-1", Signal::TERM);
        site.restart("storage-1");
        site.await_ok(
            "remuda health && test $(remuda register get 7)$(remuda register get 8) = keptlater",
        );
    }
}

#[test]
fn a_missing_log_is_reported_until_it_is_back() {
    let mut lab = crate::support::lab::Lab::start(1, Default::default());
    let site = &mut lab.site;
    site.ok("remuda register set 7 kept");
    for loss in [
        "mv storage-1/registers/00000000.log .",
        "touch storage-1/registers/00000000.log",
        "rm -r storage-1/registers",
    ] {
        site.stop("storage-1", Signal::TERM);
        site.ok(loss);
        site.restart("storage-1");
        site.await_ok("! remuda health >said 2>&1 && grep 'registers is damaged or missing' said");
    }
    site.ok("! timeout 2 remuda register get 7 2>&1 | grep 'never written'");
    site.ok("mv 00000000.log storage-1/registers");
    site.restart("storage-1");
    site.await_ok("remuda health && test $(remuda register get 7) = kept");
}

#[test]
fn a_node_acknowledges_no_write_while_it_cannot_replace_a_removed_log() {
    let lab = crate::support::lab::Lab::start(1, Default::default());
    lab.site.ok("remuda register set 7 kept");
    let paused = crate::support::cluster::Frozen::freeze(lab.site.pid("storage-1"));
    lab.site.ok("rm -r storage-1/registers; touch storage-1/registers");
    drop(paused);
    lab.site.await_log("storage-1", "removed or cut the log");
    lab.site.ok("! timeout 2 remuda register set 8 later");
    lab.site.ok("rm storage-1/registers");
    lab.site.await_ok("remuda register set 8 later && test $(remuda register get 7) = kept");
}
