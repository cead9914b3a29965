//! Tests what matters most with many workers: hot blocks, stragglers, and their benchmark.

use cluster_tests::needs::{self, Need};
use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::{Cluster, Frozen};

/// Starts a worker on a machine of its own, lets it read `data`, and drains it afterwards. Returns
/// the number of copies that the storage node has served so far.
fn read_on_new_worker(site: &mut Site, number: u32) -> u64 {
    site.invite(
        &format!("worker-{number}"),
        &format!("REMUDA_NODE_MACHINE=m{number} REMUDA_WORKER_SLOTS=1"),
    );
    site.ok(&format!(
        "submit --input data=name:data -- sh -c \"cmp $PWD/data \\$REMUDA_INPUTS/data\"; remuda nodes drain worker-{number}"
    ));
    let client = client::Client::connect(vec![
        site.master_address(1),
        format!("key:{}/master-1/key.toml", site.home.place().display()),
    ]);
    client.expect("a client").storage().expect("the nodes")[0]
        .1
        .expect("an answer")
        .counters
        .get_bytes
        / 6_000_000
}

#[test]
fn a_hot_block_comes_from_other_workers_and_from_storage_if_they_fail() {
    if !needs::has(Need::Fuse) {
        return;
    }
    let mut site = Site::closed();
    site.stop("worker-1", Signal::TERM);
    site.ok("head -c 6000000 /dev/urandom >data; remuda put data data");
    assert_eq!([2, 3, 4].map(|it| read_on_new_worker(&mut site, it)), [1, 2, 2]);
    // The first reader is the holder for four others.
    let frozen = Frozen::freeze(site.pid("worker-2"));
    assert_eq!(read_on_new_worker(&mut site, 5), 3);
    drop(frozen);
    site.stop("worker-2", Signal::KILL);
    assert_eq!(read_on_new_worker(&mut site, 6), 4);
}

#[test]
fn a_straggler_gets_a_second_attempt_and_the_first_is_killed() {
    let cluster =
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "2", "--slots", "1"]);
    let task = r#"test $1 != 3 || ! mkdir "$0/slow" || { echo $$ >"$0/pid"; echo first; exec sleep 600; }; echo $1"#;
    cluster
        .shell(&format!("submit --array 1-6 --duplicate-after 3 -- sh -c '{task}' $PWD {{index}}"))
        .ok();
    cluster.prints("remuda logs last/2 | grep -x -e first -e 3; while kill -0 $(cat pid) 2>&-; do sleep 0.1; done", "3\n");
    for (flags, words) in
        [("1", "half of all"), ("2 --at-most 4", "--at-most"), ("2 --in-place", "--workdir")]
    {
        cluster.says(&format!("remuda submit --duplicate-after {flags} -- true"), 2, words);
    }
}

#[test]
fn stand_in_workers_store_results_that_are_read_back() {
    let home = Cluster::home();
    home.says("remuda bench noop --closed", 2, "only for");
    let said =
        home.shell("remuda bench workers --workers 12 --masters 1 --closed --phases skewed").ok();
    assert!(said.contains("workers.skewed_s"), "{said}");
}
