//! Tests that tasks run on the machine that has their inputs, and read them directly from the
//! storage node's files.

use std::fs;

use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, LONG};
use crate::support::counters::storage_counters;

/// The size of an input, in bytes.
const BYTES: usize = 3 << 20;

#[test]
fn a_task_runs_on_the_machine_of_its_input_and_reads_it_locally() {
    let shape = ["--masters", "1", "--balancers", "1", "--storage", "4", "--workers", "4"];
    let more = ["--slots", "1", "--machines", "together"];
    let cluster = Cluster::start(&[&shape[..], &more].concat());
    let place = cluster.place();
    let mut number = 0u8;
    // If the locality lookup is slow, the task is dispatched to any worker, so retry.
    until("a task next to its input", LONG, || {
        number += 1;
        let (name, read) = (format!("data-{number}"), place.join(format!("read-{number}")));
        fs::write(place.join(&name), vec![number; BYTES]).expect("make an input");
        cluster.run(&["put", &name, &name]).ok();
        let before = storage_counters(&cluster).get_bytes;
        let program = format!("cat $REMUDA_INPUTS/part | wc -c >{}; sleep 600", read.display());
        let input = format!("part=name:{name}");
        let job = cluster.submit(&["--input", &input, "--", "sh", "-c", &program]);
        until("the input is read", LONG, || {
            fs::read_to_string(&read).ok().filter(|count| count.trim() == BYTES.to_string())
        });
        let reported = cluster.run(&["explain", &job, "0", "--json"]).json();
        let text = cluster.run(&["explain", &job, "0"]).ok();
        let sent = storage_counters(&cluster).get_bytes - before;
        cluster.run(&["cancel", &job]).ok();
        let reasons = reported["reasons"].as_array().expect("a list");
        let is_near = reasons.iter().any(|it| it["reason"] == "near_inputs");
        if is_near {
            assert!(text.contains("whose machine has most of its input data"), "{text}");
            assert!(sent < BYTES as u64, "{sent} bytes went through a socket");
        }
        is_near.then_some(())
    });

    // The nodes have joined one by one, and a register's replicas change until its shard has moved.
    until("all shards have moved", LONG, || {
        let ring = cluster.run(&["ring", "status", "--json"]).json();
        (ring["register_parts"] == 0).then_some(())
    });
    // A register has replicas on three of the four machines, but a write ends when two have its value.
    until("three copies", LONG, || {
        cluster.run(&["register", "set", "7", "x"]).ok();
        let read =
            |node| cluster.run(&["register", "get", "7", "--node", &format!("storage-{node}")]);
        ((1..=4).filter(|node| read(*node).exit == 0).count() == 3).then_some(())
    });
    until("a task next to its register", LONG, || {
        let job = cluster.submit(&["--register", "7", "--", "sleep", "600"]);
        let reasons = until("the task runs", LONG, || {
            let reported = cluster.run(&["explain", &job, "0", "--json"]).json();
            let reasons = reported["reasons"].as_array().expect("a list").clone();
            reasons.iter().any(|it| it["reason"] == "running").then_some(reasons)
        });
        let near = reasons.iter().find(|it| it["reason"] == "near_inputs");
        let worker = near.map(|it| it["subject"].clone());
        cluster.run(&["cancel", &job]).ok();
        let nodes = cluster.run(&["nodes", "--json"]).json();
        let nodes = nodes.as_array().expect("a list");
        let machine = &nodes.iter().find(|it| Some(&it["node"]) == worker.as_ref())?["machine"];
        let beside = nodes.iter().filter(|it| it["tier"] == "storage" && it["machine"] == *machine);
        let names: Vec<&str> = beside.filter_map(|it| it["node"].as_str()).collect();
        let [storage] = names[..] else { panic!("one on each machine: {names:?}") };
        assert_eq!(cluster.run(&["register", "get", "7", "--node", storage]).ok(), "x");
        Some(())
    });
}
