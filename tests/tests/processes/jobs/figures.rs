//! Compares the figures that users see with workloads whose truth is known.

use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, LONG};

#[test]
fn peak_memory_counts_all_processes_and_no_cached_files() {
    let cluster = Cluster::small();
    let hold = "import os, time\nx = b'x' * (100 << 20)\nopen(f'outputs/{os.getpid()}', 'x')\n\
                while len(os.listdir('outputs')) < 3: time.sleep(0.05)\ntime.sleep(2)";
    std::fs::write(cluster.place().join("hold"), hold).unwrap();
    let pipe = ["python3 $REMUDA_INPUTS/hold"; 3].join(" | ");
    for limit in ["", "--mem 600M"] {
        for (task, wanted) in
            [(&*pipe, 300..360), ("dd if=/dev/zero of=x bs=1M count=200; sleep 0.3", 1..30)]
        {
            let script = format!(
                "submit {limit} --input hold -- sh -c '{task}'; remuda accounting last --json"
            );
            let bytes = cluster.shell(&script).json()["tasks"][0]["peak_memory_bytes"].as_u64();
            assert!(wanted.contains(&(bytes.unwrap() >> 20)), "{bytes:?} for {script}");
        }
    }
}

#[test]
fn the_wait_for_another_job_is_no_run_time() {
    let cluster = Cluster::small();
    cluster.says(
        "remuda submit --name a --hold -- sleep 2; remuda submit --name b --after a -- sleep 1
         remuda release a; remuda wait b",
        0,
        "",
    );
    let [run, all] = ["run_seconds", "seconds"].map(|it| cluster.job("b")[it].as_f64().unwrap());
    assert!(run > 0.9 && all - run > 1.9, "{run} of {all} s");
}

#[test]
fn slots_without_a_cpu_are_busy_and_a_disk_counts_once() {
    let cluster =
        Cluster::start(&["--masters", "1", "--storage", "2", "--workers", "1", "--slots", "3"]);
    cluster.says("remuda submit --cpus all -- sleep 600", 0, "");
    until("three busy slots", LONG, || {
        let nodes = cluster.run(&["nodes", "--json"]).json();
        nodes.as_array()?.iter().any(|it| it["busy_slots"] == 3).then_some(())
    });
    let space = cluster.run(&["df", "--json"]).json();
    assert!((0..2).any(|at| space["nodes"][at]["free_bytes"] == space["free_bytes"]), "{space}");
    assert!(space["owners"][0]["bytes"].is_null(), "{space}");
}
