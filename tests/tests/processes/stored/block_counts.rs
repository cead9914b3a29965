//! Checks that the outputs of many tasks need few blocks, and that file contents bypass masters and
//! balancers.

use std::io::Write;

use cluster_tests::{Need, has};
use proto::description::Noop;
use proto::ids::TaskIndex;

use crate::support::cluster::Cluster;
use crate::support::counters::{SocketBytes, storage_counters};

const SMALL: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "3", "--workers", "2", "--slots", "2"];

/// The default number of replicas of a block.
const REPLICAS: u64 = 2;

/// The MiB that the tasks read, unless `REMUDA_READ_MIB` is set.
const READ_MIB: u64 = 256;

/// The number of tasks that read the file.
const READERS: u64 = 12;

/// The allowance for heartbeats, log entries and replies while the tasks read.
const CONTROL_TRAFFIC_BYTES: u64 = 4 << 20;

/// Returns the number of blocks that a cluster has stored, not counting replicas.
#[track_caller]
fn stored_blocks(cluster: &Cluster) -> u64 {
    let blocks = storage_counters(cluster).put_count / REPLICAS;
    assert!(blocks > 0, "what tasks print is stored");
    blocks
}

#[test]
fn a_hundred_thousand_tasks_that_print_make_few_blocks() {
    let cluster = Cluster::start(SMALL);
    let flags = ["--noop", "7", "--noop-printed", "20", "--array", "0-99999", "--wait"];
    let job = cluster.submit(&flags);
    let blocks = stored_blocks(&cluster);
    println!("{blocks} blocks of 100,000 tasks");
    assert!(blocks < 1_000, "{blocks} blocks of 100,000 tasks");
    let noop = Noop { seed: 7, output_bytes: 20, ..Noop::default() };
    for task in [0, 1, 49_999, 99_999] {
        let printed = cluster.run(&["cat", &format!("job:{job}/{task}/stdout")]).ok();
        assert_eq!(printed.into_bytes(), noop.printed(TaskIndex(task)));
    }
}

#[test]
#[ignore = "make test-long"]
fn processes_that_print_make_few_blocks() {
    let cluster = Cluster::start(SMALL);
    let tasks = ["--array", "0-4999", "--wait", "--", "echo", "nineteen letters {index}"];
    let job = cluster.submit(&tasks);
    let blocks = stored_blocks(&cluster);
    println!("{blocks} blocks of 5,000 tasks");
    // An idle machine makes about 20 blocks, one per second and worker. A slower one makes more.
    assert!(blocks < 200, "{blocks} blocks of 5,000 tasks");
    for task in [0, 2_500, 4_999] {
        let printed = cluster.run(&["cat", &format!("job:{job}/{task}/stdout")]).ok();
        assert_eq!(printed, format!("nineteen letters {task}\n"));
    }
}

/// Writes a file of consecutive numbers, so that no two blocks are equal.
fn make_numbers(path: &std::path::Path, bytes: u64) {
    let mut file = std::io::BufWriter::new(std::fs::File::create(path).expect("make a file"));
    for number in 0..bytes / 8 {
        file.write_all(&number.to_le_bytes()).expect("write a file");
    }
    file.flush().expect("write a file");
}

#[test]
#[ignore = "make test-long"]
fn file_contents_bypass_masters_and_balancers() {
    if !has(Need::Ss) {
        return;
    }
    let reported = std::env::var("REMUDA_READ_MIB").ok().and_then(|reported| reported.parse().ok());
    let mib: u64 = reported.unwrap_or(READ_MIB);
    let bytes = mib << 20;
    // On a shared machine, workers would read the storage nodes' files directly, without a socket.
    // The kernel counts bytes only for TCP connections.
    let ports = crate::support::ports::Ports::claim();
    let tcp = ports.first.to_string();
    let cluster = Cluster::start(&["--slots", "2", "--machines", "apart", "--tcp", &tcp]);
    let place = cluster.place();
    make_numbers(&place.join("numbers"), bytes);

    let pids = |tier| cluster.tier(tier).into_iter().filter_map(|it| it.pid);
    let passed = SocketBytes::of(pids("master").chain(pids("balancer")).collect());
    let workers = SocketBytes::of(pids("worker").collect());
    cluster.run(&["put", "numbers", "numbers"]).ok();
    let before = storage_counters(&cluster);
    // Each task reads its share of 8-byte words, and prints the first word and the remaining
    // length.
    let share = bytes / READERS / 8;
    let script = format!(
        "dd if=$REMUDA_INPUTS/numbers bs=65536 iflag=skip_bytes,count_bytes \
         skip=$((REMUDA_TASK * {share} * 8)) count=$(({share} * 8)) status=none \
         | {{ dd bs=8 count=1 iflag=fullblock status=none | od -A n -t u8; wc -c; }} | xargs"
    );
    let array = format!("0-{}", READERS - 1);
    let input = ["--input", "numbers=name:numbers", "--array", &array, "--wait"];
    let job = cluster.submit(&[&input[..], &["--", "sh", "-c", &script]].concat());
    let (passed, connections) = passed.end();
    let (fetched, _) = workers.end();
    for task in 0..READERS {
        let printed = cluster.run(&["cat", &format!("job:{job}/{task}/stdout")]).ok();
        assert_eq!(printed, format!("{} {}\n", task * share, (share - 1) * 8));
    }
    let read = storage_counters(&cluster).get_bytes - before.get_bytes;
    println!(
        "{mib} MiB read, {} MiB from storage, {passed} B at {connections} connections",
        read >> 20
    );
    // The shares leave out the remainder of the division.
    let wanted = share * 8 * READERS;
    assert!(read >= wanted, "storage nodes gave {read} of {wanted} bytes");
    assert!(fetched >= wanted, "workers got {fetched} of {wanted} bytes");
    assert!(connections >= 10, "{connections} connections of masters and balancers were seen");
    assert!(
        passed > 0 && passed < CONTROL_TRAFFIC_BYTES,
        "{passed} bytes passed masters and balancers"
    );
}
