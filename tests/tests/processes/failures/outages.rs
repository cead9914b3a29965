//! Tests that tasks and their outputs wait for storage, and that one task's trouble is its own.

use cluster_tests::needs::{Need, has};
use cluster_tests::wait::until;
use rustix::process::Signal;

use crate::support::cluster::{Cluster, LONG, kill};
use crate::support::lab::{DISK_BYTES, Equipment, Lab};
use crate::support::small_disk::SmallDisk;

/// Starts a cluster whose tasks may write into the test's folder.
fn start(equipment: Equipment) -> Lab {
    let lab = Lab::start(1, equipment);
    lab.site.ok("chmod 777 .");
    lab
}

/// Submits a job whose attempts add its name to `runs`, and go on when the file `go` exists.
fn submit_gated(lab: &Lab, name: &str, flags: &str, script: &str) {
    lab.site.ok(&format!(
        "remuda submit --name {name} {flags} --env HERE=$PWD -- sh -ec 'echo {name} >>$HERE/runs
           until test -e $HERE/go; do sleep 0.2; done; cd $REMUDA_OUTPUTS; {script}'"
    ));
    lab.site.await_ok(&format!("grep {name} runs"));
}

#[test]
fn outputs_and_reads_wait_for_storage_that_is_away_and_a_failed_save_fails_no_task() {
    if !has(Need::Fuse) {
        return;
    }
    let mut lab = start(Equipment::default());
    // The worker fetches only the beginning of an input ahead.
    lab.site.ok("truncate -s 400M data; echo end >>data");
    submit_gated(&lab, "one", "", "seq 200000 >file");
    submit_gated(
        &lab,
        "many",
        "",
        "for n in $(seq 70); do seq $n 20000 >$n; done; touch $(seq 100 2000)",
    );
    submit_gated(&lab, "reader", "--input data", "tail -c 4 $REMUDA_INPUTS/data");
    submit_gated(&lab, "saver", "--checkpoint 0", "date +%N >state; remuda checkpoint");
    lab.site.stop("storage-1", Signal::KILL);
    lab.site.ok("touch go");
    lab.site.await_ok("remuda explain one | grep 'outputs wait on .* for storage'");
    lab.site.says("remuda logs one/0", 0, "has ended, but its outputs are not stored yet");
    lab.site.says("remuda cat job:one/0/file", 1, "task 0 has no outcome yet");
    lab.site
        .await_ok("remuda health 2>&1 | grep 'wait for storage'; test $(grep -c saver runs) -gt 1");
    lab.site.await_log("worker-1", "a block cannot be read");
    lab.site.await_ok("remuda explain reader | grep 'reads of inputs wait'");
    lab.site.restart("storage-1");
    lab.site.ok("for job in one many reader saver; do remuda wait $job; done; remuda check");
    lab.site.ok("remuda cat job:one/0/file | cmp - <(seq 200000); remuda cat job:many/0/70 | cmp - <(seq 70 20000)");
    lab.site.prints("remuda logs reader; grep -v saver runs", "end\none\nmany\nreader\n");
}

#[test]
fn cancelled_attempts_keep_their_outputs_through_an_outage_of_storage() {
    let mut lab = start(Equipment::default());
    submit_gated(
        &lab,
        "running",
        "",
        "seq 200000 >file; echo printed; touch $HERE/wrote; sleep 999",
    );
    submit_gated(&lab, "large", "", "seq 300000 >file; echo printed");
    submit_gated(&lab, "small", "", "echo 1 >file; echo printed");
    lab.site.stop("storage-1", Signal::KILL);
    lab.site.await_ok("touch go; test -e wrote; remuda cancel running");
    lab.site.await_ok("for job in large small; do remuda explain $job | grep 'outputs wait'; done");
    // The next heartbeat brings the order.
    lab.site.ok("remuda cancel large; remuda cancel small; sleep 5");
    lab.site.restart("storage-1");
    lab.site
        .await_ok("for job in running large small; do remuda cat job:$job/0@1/file >$job; done");
    lab.site.prints(
        "for job in running large small; do wc -l <$job; remuda cat job:$job/0@1/stdout; done",
        "200000\nprinted\n300000\nprinted\n1\nprinted\n",
    );
    lab.site.await_ok("remuda health");
}

#[test]
fn an_output_in_place_that_waits_keeps_its_content_while_the_user_changes_the_file() {
    if !has(Need::Root) {
        return;
    }
    let lab = start(Equipment { has_small_disks: true, ..Equipment::default() });
    lab.shrink_disks(15 << 19);
    let script = "cd $HERE; head -c 24M /dev/urandom | tee wanted >result";
    submit_gated(&lab, "first", "--in-place --output result", script);
    lab.site.await_ok("touch go; remuda explain first | grep 'no room'");
    lab.site.ok("echo changed >result");
    assert!(lab.storage.values().flatten().all(|disk| disk.resize(DISK_BYTES)));
    lab.site.prints(
        "remuda wait first >&2; remuda cat job:first/0/result | cmp - wanted; cat runs result",
        "first\nchanged\n",
    );
}

#[test]
fn a_done_task_in_place_stores_no_file_that_was_written_after_its_end() {
    let mut lab = start(Equipment::default());
    let script = "cd $HERE; mkdir -p out; for n in $(seq 70); do seq $n 20000 >out/$n; done
        echo own >out/z; ln -s z out/link; touch ended";
    submit_gated(&lab, "first", "--in-place --output out", script);
    lab.site.stop("storage-1", Signal::KILL);
    lab.site.await_ok("touch go; test -e ended");
    lab.site.await_ok("test $(find worker-1 -path '*/copies/*' | wc -l) = 70");
    lab.site.ok("echo later | tee out/z >out/1");
    lab.site.restart("storage-1");
    lab.site
        .prints("remuda wait first >&2; remuda get job:first/0/out got >&2; cat got/z runs; wc -l <got/1; readlink got/link",
 "own\nfirst\n20000\nz\n");
}

#[test]
fn a_cancelled_attempt_in_place_keeps_no_file_of_its_retry() {
    let mut lab = start(Equipment::default());
    let script = "cd $HERE; count=$(wc -l <runs); echo $count >$count.txt; echo $count >small.txt
        yes $count | head -c 1M >large.txt; touch wrote-$count; test $count = 2 || sleep 999";
    submit_gated(&lab, "run", "--in-place --output '*.txt'", script);
    lab.site.await_ok("touch go; test -e wrote-1");
    lab.site.stop("storage-1", Signal::KILL);
    lab.site.ok("remuda cancel run; remuda retry run --cancelled");
    lab.site.await_ok("test -e wrote-2");
    lab.site.restart("storage-1");
    lab.site.await_ok("remuda wait run; remuda ls job:run/0@1 >names");
    lab.site.prints(
        "for name in {1,2,small,large}.txt; do remuda cat job:run/0@1/$name || :; done 2>said | uniq
        remuda cat job:run/0@1/stderr | grep -c 'large.txt is not kept: it has changed'",
        "1\n1\n",
    );
}

#[test]
fn an_output_that_is_an_unread_input_waits_for_storage() {
    if !has(Need::Fuse) {
        return;
    }
    let mut lab = start(Equipment::default());
    lab.site.ok("mkdir data; truncate -s 400M data/large; seq 2000 >data/small");
    let script = "seq 200000 >a; ln -s $REMUDA_INPUTS/data/small .";
    submit_gated(&lab, "linker", "--input data", script);
    lab.site.stop("storage-1", Signal::KILL);
    lab.site.ok("touch go");
    // The kernel repeats a read before the worker sees it fail, and each try takes half a minute.
    for count in 1..=3 {
        until("a failed read", LONG, || {
            (lab.site.log("worker-1").matches("a block cannot be read").count() >= count)
                .then_some(())
        });
    }
    lab.site.await_ok("remuda explain linker | grep 'outputs wait on .* cannot read'");
    lab.site.restart("storage-1");
    lab.site.prints(
        "remuda wait linker >&2; for it in a small; do remuda cat job:linker/0/$it | wc -l; done; cat runs",
        "200000\n2000\nlinker\n",
    );
}

#[test]
fn outputs_wait_for_room_without_holding_any_and_can_be_cancelled() {
    if !has(Need::Root) {
        return;
    }
    let lab = start(Equipment { has_small_disks: true, ..Equipment::default() });
    lab.shrink_disks(15 << 19);
    for (name, size) in [("large", "24M"), ("small", "8M"), ("needless", "24M"), ("useless", "8M")]
    {
        submit_gated(
            &lab,
            name,
            "",
            &format!(
                "head -c {size} /dev/urandom | tee $HERE/{name} >out; echo printed | tee $REMUDA_OUTPUTS/small"
            ),
        );
    }
    lab.site.ok("touch go");
    lab.site.await_ok(
        "for job in large small needless useless; do remuda explain $job | grep 'no room'; done",
    );
    lab.site.await_ok("timeout 8 remuda wait large 2>&1 | grep 'wait for storage.*no room'");
    lab.site.ok("remuda cancel needless; remuda cancel useless; remuda ring sweep --wait");
    lab.site.await_ok("for job in needless useless; do remuda cat job:$job/0@1/stdout | grep printed; remuda cat job:$job/0@1/small; remuda cat job:$job/0@1/stderr | grep 'not kept'; done");
    assert!(lab.used_bytes() < 1 << 20, "{}", lab.used_bytes());
    lab.site.prints(
        "run -- sh -c 'head -c 40M /dev/zero >$REMUDA_OUTPUTS/one-block; echo fits'",
        "fits\n",
    );
    assert!(lab.storage.values().flatten().all(|disk| disk.resize(DISK_BYTES)));
    lab.site.ok(
        "for job in large small; do remuda wait $job; remuda cat job:$job/0/out | cmp - $job; done",
    );
    lab.site.await_ok("remuda health");
    lab.site.prints("cat runs", "large\nsmall\nneedless\nuseless\n");
    assert!(lab.used_bytes() < 37 << 20, "the cancelled outputs have gone");
}

#[test]
fn outputs_take_scarce_room_in_turn_and_the_files_of_repeated_attempts_can_give_way() {
    if !has(Need::Root) {
        return;
    }
    let mut lab = start(Equipment { has_small_disks: true, ..Equipment::default() });
    lab.site.stop("worker-1", Signal::TERM);
    for worker in ["worker-2", "worker-3"] {
        lab.serve(worker, "REMUDA_WORKER_SLOTS=1");
    }
    lab.shrink_disks(60 << 20);
    let write = "head -c 22M /dev/urandom >out";
    submit_gated(
        &lab,
        "twice",
        "--retries 1",
        &format!("{write}; test $(grep -c twice $HERE/runs) = 2"),
    );
    lab.site.ok("touch go; remuda wait twice; rm go");
    submit_gated(&lab, "pair", "--array 0-1", write);
    lab.site.await_ok("test $(grep -c pair runs) = 2");
    lab.site.ok("touch go");
    lab.site.await_ok("remuda explain pair | grep keep_repeated_files");
    lab.site.ok("remuda cluster setting keep_repeated_files 0; remuda ring sweep --wait");
    lab.site.await_ok("remuda cat job:pair/0/out >one || remuda cat job:pair/1/out >one");
    lab.site.await_ok("remuda explain pair | grep 'no room'");
    assert!(lab.used_bytes() < 45 << 20, "the output that waits has left nothing");
    lab.site.prints("remuda check >&2; remuda cat job:twice/0/out | wc -c", "23068672\n");
}

#[test]
fn an_output_that_waits_takes_no_room_on_a_disk_that_storage_shares_with_its_worker() {
    if !has(Need::Root) {
        return;
    }
    let home = Cluster::home_in(&std::env::temp_dir());
    let _disk = SmallDisk::mount(home.place().join("disk"), "300m");
    home.prints(
        r#"export REMUDA_CLUSTER=$PWD/disk/cluster; trap 'remuda dev stop --dir $REMUDA_CLUSTER >&2' EXIT
        remuda dev --detach --dir $REMUDA_CLUSTER --masters 1 --storage 1 --workers 1 --slots 2 >&2
        remuda submit --name large -- sh -c 'head -c 160M /dev/urandom >$REMUDA_OUTPUTS/file' >&2
        until remuda explain large | grep -q 'no room\|are full'; do sleep 0.2; done
        test $(du -sm $REMUDA_CLUSTER/storage-1 | cut -f1) -lt 20
        remuda submit --wait -- echo small >&2; remuda logs last; remuda cancel large >&2"#,
        "small\n",
    );
}

#[test]
fn a_disk_that_others_fill_fails_no_task_and_prevents_no_later_save() {
    if !has(Need::Root) {
        return;
    }
    let mut lab = start(Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    let disk = SmallDisk::mount(lab.site.home.place().join("worker-2"), "400m");
    lab.serve("worker-2", "REMUDA_WORKER_SLOTS=2");
    submit_gated(
        &lab,
        "sleeper",
        "--checkpoint 0",
        "until test -e $HERE/room; do sleep 0.2; done; remuda checkpoint",
    );
    submit_gated(&lab, "writer", "", "head -c 2M /dev/zero >file");
    let filler = disk.fill();
    lab.site.ok("touch go");
    lab.site.await_log("worker-2", "a task failed while the disk was full");
    lab.site.await_log("worker-2", "no tasks are begun until there is room");
    std::fs::remove_file(filler).unwrap();
    lab.site.ok("touch room; remuda wait sleeper; remuda wait writer");
    lab.site.prints("grep -c sleeper runs; remuda logs sleeper 2>&1", "1\n");
}

#[test]
fn a_task_that_has_written_to_a_disk_that_others_filled_goes_back_to_its_last_save() {
    if !has(Need::Root) {
        return;
    }
    let mut lab = start(Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    let disk = SmallDisk::mount(lab.site.home.place().join("worker-2"), "400m");
    lab.serve("worker-2", "");
    lab.site.ok("remuda submit --name careless --checkpoint 0 --env HERE=$PWD -- sh -c '
        await() { until test -e $HERE/$1; do sleep 0.1; done; }
        test -e state || { echo first >state; echo began; remuda checkpoint; touch $HERE/saved; }
        await full; seq 100000 >>state; touch $HERE/written
        await room; remuda checkpoint; wc -l <state'");
    lab.site.await_ok("test -e saved");
    let filler = disk.fill();
    lab.site.ok("touch full");
    lab.site.await_ok("test -e written");
    lab.site.await_log("worker-2", "no tasks are begun until there is room");
    std::fs::remove_file(filler).unwrap();
    lab.site.prints(
        "touch room; remuda wait careless >&2; remuda logs careless --stdout",
        "began\n100001\n",
    );
}

#[test]
fn tasks_wait_for_storage_before_their_start_without_losing_an_attempt() {
    let mut lab = start(Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.ok("mkdir in; seq 50000 >in/0; echo 50000 >list
        remuda submit --name shared --input f=in/0 -- sh -c 'wc -l <$REMUDA_INPUTS/f'
        remuda put in in; remuda submit --name own --input f=name:in/{index} -- sh -c 'wc -l <$REMUDA_INPUTS/f'
        remuda submit --name line --each-line list -- echo {line}");
    lab.site.stop("storage-1", Signal::KILL);
    lab.serve("worker-2", "REMUDA_WORKER_SLOTS=3 REMUDA_WORKER_INPUTS=materialise");
    lab.site.await_ok("test $(grep -c 'a task waits for storage' worker-2.log) -ge 3");
    lab.site.restart("storage-1");
    for job in ["shared", "own", "line"] {
        lab.site.prints(&format!("remuda wait {job} >&2; remuda logs {job}"), "50000\n");
        assert_eq!(lab.site.home.run(&["status", job, "--json"]).json()["lost_attempts"], 0);
    }
}

#[test]
fn a_failed_read_costs_only_its_reader_an_attempt() {
    if !has(Need::Fuse) {
        return;
    }
    for way in ["auto", "plain"] {
        let mut lab = start(Equipment::default());
        lab.site.stop("worker-1", Signal::TERM);
        lab.serve("worker-2", &format!("REMUDA_WORKER_SLOTS=2 REMUDA_WORKER_MOUNT_WAY={way}"));
        lab.site.ok("truncate -s 400M data; echo precious >>data; remuda put data data");
        lab.rot("storage-1", "precious");
        lab.site.says(
            "submit --array 0-1 --input data=name:data --env HERE=$PWD -- sh -c 'echo {index} >>$HERE/runs
               if test {index} = 0; then until test -e $HERE/failed; do sleep 0.1; done; exit; fi
               until grep -q 0 $HERE/runs; do sleep 0.1; done
               tail -c 9 $REMUDA_INPUTS/data || { touch $HERE/failed; exit 3; }'",
            1,
            "1 of 2",
        );
        lab.site.prints("sort runs", "0\n1\n");
    }
}

#[test]
fn a_worker_of_a_closed_cluster_stores_outputs_after_the_master_that_invited_it_has_died() {
    let shape =
        ["--closed", "--balancers", "1", "--storage", "1", "--workers", "1", "--no-restart"];
    let cluster = Cluster::start(&shape);
    kill(cluster.tier("master")[0].pid.unwrap());
    let counted = cluster.shell("remuda logs $(remuda submit --wait -- seq 200000) | wc -l");
    assert_eq!(counted.ok().trim(), "200000");
}

#[test]
fn a_new_worker_stores_outputs_after_the_only_master_that_it_was_given_has_died() {
    let mut lab = start(Equipment::default());
    for master in ["master-2", "master-3"] {
        lab.serve(master, "");
    }
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.await_ok("test $(remuda cluster masters | grep -c -e voter -e leader) = 3");
    lab.serve("worker-2", "");
    lab.site.ok("submit -- true");
    lab.site.stop("master-1", Signal::KILL);
    lab.site.prints(
        "export REMUDA_CLUSTER=ipc://$PWD/master-2.socket; run -- seq 200000 | wc -l",
        "200000\n",
    );
}

#[test]
fn an_outage_at_their_time_limit_fails_none_of_the_tasks_that_need_one_page() {
    if !has(Need::Fuse) {
        return;
    }
    let mut lab = start(Equipment::default());
    lab.site.ok("truncate -s 400M data; echo end >>data");
    let script = "touch $HERE/reading; tail -c 4 $REMUDA_INPUTS/data";
    submit_gated(&lab, "readers", "--array 1-3 --input data", script);
    lab.site.await_ok("test $(wc -l <runs) = 3");
    lab.site.stop("storage-1", Signal::KILL);
    lab.site.await_ok("touch go; test -e reading");
    lab.site.ok("sleep 8; remuda update readers --time-limit 5s");
    // The task whose request the kernel has sent may end only with its answer.
    lab.site.await_ok("test $(grep -c 'it is attempted again' worker-1.log) -ge 2");
    lab.site.ok("remuda update readers --time-limit 1h");
    lab.site.restart("storage-1");
    lab.site.prints("remuda wait readers >&2; remuda logs readers", "end\nend\nend\n");
}

#[test]
fn outputs_that_wait_for_a_further_replica_hold_back_no_other_job() {
    let mut lab = Lab::start(3, Equipment::default());
    lab.site.ok("chmod 777 .");
    submit_gated(&lab, "three", "--replicas 3", "echo kept; touch $HERE/ended");
    lab.site.stop("storage-3", Signal::KILL);
    lab.site.await_ok("touch go; test -e ended");
    lab.site.prints("sleep 1; run -- echo other", "other\n");
    lab.site.restart("storage-3");
    lab.site.prints("remuda wait three >&2; remuda logs three; cat runs", "kept\nthree\n");
}

#[test]
fn health_names_a_storage_node_that_has_free_bytes_but_cannot_write() {
    if !has(Need::Root) {
        return;
    }
    let lab = start(Equipment { has_small_disks: true, ..Equipment::default() });
    lab.site.ok("mount -o remount,nr_inodes=$(($(find storage-1 | wc -l) + 5)) storage-1");
    lab.site.await_ok("remuda health 2>&1 | grep 'no free inodes'");
    lab.site.ok("mount -o remount,nr_inodes=9999 storage-1; head -c 3M /dev/urandom >large");
    lab.site.await_ok("remuda health");
    // A file in the place of the folder of large blocks makes their writes fail.
    lab.site.ok(
        "folder=storage-1/volumes/00000000; rm -rf $folder; touch $folder; timeout 60 remuda put large large &
         until remuda health 2>&1 | grep 'fails at writing'; do sleep 0.2; done
         rm $folder; mkdir -p $folder; wait $!",
    );
    lab.site.await_ok("remuda health");
}
