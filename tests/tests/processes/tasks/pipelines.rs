//! Tests what keeps a pipeline fast: mounted results, inputs that arrive early, outputs that are stored
//! behind the slot, and stages that stay on their worker.

use cluster_tests::needs::{Need, has};
use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, Frozen, LONG};
use crate::support::counters::storage_counters;
use crate::support::small_disk::SmallDisk;

/// Starts a cluster whose workers have one slot each, and read storage through sockets.
fn apart(workers: &str) -> Cluster {
    let shape = ["--masters", "1", "--storage", "1", "--slots", "1", "--machines", "apart"];
    Cluster::start(&[&shape[..], &["--workers", workers]].concat())
}

fn sent_mib(cluster: &Cluster) -> u64 {
    storage_counters(cluster).get_bytes >> 20
}

#[test]
fn a_merge_reads_results_that_are_larger_than_the_cache_and_fetches_only_what_it_reads() {
    if !has(Need::Fuse) {
        return;
    }
    // The small results are packed in segments, and are more than the worker keeps in memory.
    apart("0").prints(
        r#"REMUDA_NODE_DATA=own REMUDA_WORKER_INPUTS_BYTES=16000000 REMUDA_WORKER_USER=$(id -u) \
               remuda serve worker --cluster .remuda >log 2>&1 &
           trap 'kill $!; wait' EXIT
           write() { submit --name $1 --array 1-$2 --output z -- sh -c 'head -c $0 /dev/urandom | tee z | md5sum' $3; }
           merge() {
               run --input x=job:$1 -- sh -c 'cd $REMUDA_INPUTS/x
                   for it in $(cat $REMUDA_PARTS/x); do md5sum <$it/z | cmp - $it/stdout && echo $it; done | wc -l'
           }
           takes_at_most() { test $(du -smc own/cache own/inputs | tail -1 | cut -f1) -le $1; }
           write large 12 6000000; run --input x=job:large -- sh -c 'ls $REMUDA_INPUTS/x/ | wc -l'; takes_at_most 1
           merge large; takes_at_most 20
           write small 320 60000; merge small; takes_at_most 20"#,
        "12\n12\n320\n",
    );
}

#[test]
fn the_cache_gives_way_to_tasks_on_a_small_disk() {
    if !has(Need::Fuse) || !has(Need::Root) {
        return;
    }
    let cluster = apart("0");
    let _disk = SmallDisk::mount(cluster.place().join("own"), "120m");
    cluster.prints(
        r#"REMUDA_NODE_DATA=own/data REMUDA_WORKER_SLOTS=1 REMUDA_WORKER_USER=0 remuda serve worker --cluster .remuda >log 2>&1 &
           trap 'kill $!; wait' EXIT
           submit --name a --array 1-7 --output z -- sh -c 'head -c 15000000 /dev/urandom >z'
           run --array 1-7 --input z=job:a/{task}/z -- sh -c 'cd $REMUDA_INPUTS; cat z z z >$TMPDIR/z && wc -c <$TMPDIR/z' | uniq -c"#,
        "      7 45000000\n",
    );
}

#[test]
fn a_task_fails_at_once_if_storage_lacks_its_own_input() {
    let cluster = apart("1");
    [
        "a block is damaged and forgotten",
        "a block cannot be read",
        "inputs could not be read while a task ran",
        "a task cannot be executed here",
    ]
    .into_iter()
    .for_each(|it| cluster.allow_warning(it));
    cluster.shell("submit --name a --output z -- sh -c 'head -c 1M /dev/urandom >z'").ok();
    cluster
        .shell("find .remuda/storage-1 .remuda/worker-1 -xdev -type f -size 1048576c -delete")
        .ok();
    for how in ["-- sh -c 'cat $REMUDA_INPUTS/z | wc -c'", "--writable-inputs -- true"] {
        cluster.says(&format!("submit --input z=job:a/{{task}}/z {how}"), 1, "input_failed");
    }
}

#[test]
fn results_look_the_same_whether_they_are_mounted_or_copied() {
    if !has(Need::Fuse) {
        return;
    }
    let script = r#"submit --name a --array 1-2 -- sh -c 'cd $REMUDA_OUTPUTS; mkdir -p d/empty; seq 30000 >d/big
            echo "echo ran" >tool; chmod 700 tool; : >nothing; ln -s d/big link; echo {index}'
        run --array 1-2 --input all=job:a --input own=job:a/{task} --input d=job:a/{task}/d --input t=job:a/0/tool \
            --input big=job:a/{task}/d/big -- sh -c 'cd $REMUDA_INPUTS; ./t; basename {input:big}; ls $(dirname {input:big})
            find -L . -type f -mmin +30; find -L . -printf "%p %y %m\n" | sort; find -L . -type f | sort | xargs md5sum' | sort"#;
    let [copied, mounted, plain] = ["materialise", "mount", "plain"].map(|way| {
        let shape = ["--masters", "1", "--storage", "1", "--workers", "1", "--inputs", way];
        // The top folders of a read-only mount have the mode 755.
        Cluster::start(&shape).shell(script).ok().replace(" d 755", " d 555")
    });
    assert!(copied.contains("./all/1/d/empty d 555") && copied.contains("\nran\n"), "{copied}");
    assert_eq!([&mounted, &plain], [&copied; 2]);
}

#[test]
fn a_slot_goes_on_while_outputs_are_stored_and_no_task_is_done_before() {
    let cluster = apart("1");
    let script = "until [ -e $0/go ]; do sleep 0.02; done; seq {index}00000; touch $0/ran-{index}";
    let place = cluster.place().to_str().unwrap();
    let job = cluster.submit(&["--array", "1-3", "--", "sh", "-c", script, place]);
    until("the first task", LONG, || (cluster.job(&job)["running"] == 1).then_some(()));
    let frozen = Frozen::freeze(cluster.tier("storage")[0].pid.unwrap());
    std::fs::write(cluster.place().join("go"), "").unwrap();
    until("the last task", LONG, || cluster.place().join("ran-3").exists().then_some(()));
    assert_eq!(cluster.job(&job)["done"], 0);
    drop(frozen);

    cluster.prints("remuda wait last; remuda logs last | wc -l", "600000\n");
}

#[test]
fn the_own_input_of_the_next_task_arrives_early_but_a_shared_one_does_not() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = apart("1");
    let submit = "mkdir in; for it in 0 1 2 3; do head -c 6M /dev/urandom >in/$it; done; head -c 30M /dev/urandom >all
        remuda put in in; remuda submit --array 0-3 --input all --input own=name:in/{index} \
            -- sh -c 'sleep 0.1; until [ {index} = 0 -o -e $0/go ]; do sleep 0.02; done' $PWD";
    cluster.shell(submit).ok();
    until("the input of a waiting task", LONG, || (sent_mib(&cluster) >= 6).then_some(()));
    // A held job starts no task, not even that one.
    cluster.shell("remuda hold last").ok();
    let is_held = || cluster.shell("remuda explain last 2").ok().contains("on hold").then_some(());
    until("the recall of the waiting task", LONG, is_held);
    cluster.shell("touch go; remuda release last; remuda wait last").ok();
    assert!(sent_mib(&cluster) <= 18);
}

#[test]
fn the_next_stage_runs_where_its_input_was_made_and_reads_it_from_there() {
    if !has(Need::Fuse) {
        return;
    }
    let cluster = apart("2");
    // With one task at a time, the worker of each is free.
    cluster.prints(
        r#"submit --name a --array 1-8 --output z -- sh -c 'sleep 0.3; head -c 2M /dev/urandom >z; cd ../../..; pwd'
           run --array 1-8 --at-most 1 --input a=job:a/{task} -- sh -c 'wc -c <$REMUDA_INPUTS/a/z
               cat $REMUDA_INPUTS/a/z >/dev/null; cd ../../..; pwd | cmp - $REMUDA_INPUTS/a/stdout' | uniq
           remuda logs a | sort -u | wc -l"#,
        "2097152\n2\n",
    );
    assert_eq!(sent_mib(&cluster), 0);
}
