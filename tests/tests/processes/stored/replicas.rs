//! Tests that the number of replicas of a job holds for its results.

use client::Client;
use client::logic::jobs::{Submission, Write};
use cluster_tests::wait::until;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::JobId;

use crate::support::cluster::{Cluster, LONG, kill};

fn connect(cluster: &Cluster) -> Client {
    let addresses = cluster.tier("master").into_iter().map(|it| it.address).collect();
    Client::connect(addresses).expect("connect to the cluster")
}

/// Waits until the ring has this many nodes and no older version.
fn until_ring_has(client: &Client, node_count: usize) {
    until("a ring at rest", LONG, || {
        let ring = client.ring().ok()?;
        (ring.ring.members().len() == node_count && ring.older.is_empty()).then_some(())
    });
}

#[test]
fn the_results_of_a_job_have_its_number_of_replicas() {
    let shape = ["--masters", "1", "--storage", "4", "--workers", "1", "--slots", "2"];
    let cluster = Cluster::start(&[&shape[..], &["--no-restart"]].concat());
    let client = connect(&cluster);
    until_ring_has(&client, 4);
    let merge_early = Write { key: b"setting/fold_segments".to_vec(), value: Some(b"2".to_vec()) };
    client.transact(Vec::new(), vec![merge_early]).unwrap().expect("nothing is in the way");

    // Each kind has several blocks, so that two replicas cannot pass by chance.
    let jobs = r#"
        large='for n in 1 2 3 4; do seq $0$n 100000 >$REMUDA_OUTPUTS/$n; done'
        submit --replicas 3 --name large --array 1-2 -- sh -c "$large" {index}
        many='cd $REMUDA_OUTPUTS; seq 4200 | xargs touch; for n in $(seq 9); do echo $n >$n; done'
        submit --replicas 3 --name many -- sh -c "$many"
        for n in 1 2 3 4 5; do
          submit --replicas 3 --name merged-$n --noop $n --noop-printed 10000 --array 1-600
          submit --replicas 3 --name small-$n -- echo $n
        done
        submit --replicas 3 --name quiet --noop 1 --array 1-200000
        submit --name default --array 3-4 -- sh -c "$large" {index}
        remuda put --replicas 3 job:default raised >/dev/null"#;
    cluster.prints(jobs, "");
    let read = r#"
        rm -rf all; mkdir all
        for job in large many small-{1..5}; do remuda get job:$job all/$job; done >&2
        for job in merged-{1..5}; do remuda logs $job >all/$job; done
        remuda accounting quiet --csv >all/quiet
        remuda get name:raised all/raised >&2
        wc -l <all/quiet; find all -type f | sort | xargs cat | cksum"#;
    until("merges", LONG, || {
        let log = cluster.log("worker-1");
        let [begun, ended] =
            ["merging segments", "merged segments"].map(|it| log.matches(it).count());
        (ended >= 5 && begun == ended).then_some(())
    });
    let before = cluster.shell(read).ok();
    assert!(before.starts_with("200001\n"), "{before}");

    // After the repair, each of the three remaining nodes must have every block.
    let storage = cluster.tier("storage");
    kill(storage[0].pid.expect("it runs"));
    cluster.run(&["ring", "remove", "--force", &storage[0].node]).ok();
    until_ring_has(&client, 3);
    until("no block with too few replicas", LONG, || {
        let lacking = cluster.run(&["ring", "lacking"]);
        lacking.stdout.starts_with("all blocks have enough").then_some(())
    });
    storage[1..3].iter().for_each(|node| kill(node.pid.expect("it runs")));
    cluster.prints(read, &before);
}

#[test]
fn a_new_job_has_at_most_five_replicas_and_a_note_names_missing_nodes() {
    let cluster = Cluster::small();
    let noop = JobDescription::new(Runtime::Noop(Noop::default()));
    let description = JobDescription { replica_count: 6, ..noop };
    description.validate().expect("a stored job may have six");
    let submission = Submission::new(JobId(1), &description, 1, Vec::new()).unwrap();
    let error = connect(&cluster).submit(submission).expect_err("a new job may not");
    assert!(error.to_string().contains("6 replicas are more than 5"), "{error}");
    cluster.says("submit --replicas 5 -- echo", 0, "there are only 1 storage nodes");
}
