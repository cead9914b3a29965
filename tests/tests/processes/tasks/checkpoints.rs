//! Tests checkpoints. A task that fails and is retried stands for most kinds of a next attempt.

use cluster_tests::needs::{Need, has};
use cluster_tests::wait::until;
use rustix::process::Signal;

use crate::support::cluster::{Cluster, Frozen, LONG};
use crate::support::counters::storage_counters;
use crate::support::false_clock;
use crate::support::lab::{Equipment, Lab};

/// Writes `count.sh N`, which counts to N with a checkpoint after each step, and notes its steps outside.
const COUNT: &str = r#"cat >count.sh <<END
#!/bin/sh
step=\$(cat step 2>/dev/null || echo 0)
while [ \$step -lt \$1 ]; do
    sleep 0.1; step=\$((step + 1)); echo \$step | tee step -a outputs/all $PWD/ran; echo \$step >step; echo e\$step >&2
    remuda checkpoint || exit
done
END
chmod 777 . count.sh
counted() { for it in stdout all; do remuda cat job:last/0/$it | diff - <(seq $1); done; remuda cat job:last/0/stderr | diff - <(seq -f e%g $1); }
"#;

/// Submits the job `long`. Its task adds a line, saves, and fails; `again` retries it and prints its lines.
const LONG_JOB: &str = r#"again() { remuda retry --failed --wait long "$@" >&2 || remuda logs long --stdout | xargs; }
first() { chmod 777 .; submit --name long --checkpoint 0 --env HERE=$PWD "$@" -- sh -c 'echo >>n; wc -l <n; echo saved-$(wc -l <n) >word
    ! test -e $HERE/hook || . $HERE/hook; remuda checkpoint; exit 1' || true; }
"#;

fn without_workers() -> Cluster {
    Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "0"])
}

#[test]
fn a_task_ends_with_the_bytes_of_an_undisturbed_one_although_its_worker_dies_again_and_again() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.ok(&format!("{COUNT} remuda submit --checkpoint 0 --max-crashes 2 -- ./count.sh 30"));
    for step in [5, 12, 19] {
        lab.site.await_ok(&format!("grep -x {step} ran"));
        lab.site.stop("worker-1", Signal::KILL);
        lab.site.restart("worker-1");
    }
    lab.site.ok(&format!("{COUNT} remuda wait last; counted 30; test $(wc -l <ran) -le 33; ! remuda tasks last | grep file:"));
}

#[test]
fn a_worker_with_a_known_end_gets_a_last_checkpoint_within_the_interval() {
    without_workers().prints(
        &format!(
            r#"{COUNT} remuda submit --checkpoint 1h --time-request 1s -- ./count.sh 50 >&2
               until remuda tasks last | grep -q ' done'; do
                   REMUDA_NODE_DATA=own$((++count)) REMUDA_WORKER_USER=$(id -u) remuda serve worker --cluster .remuda --until 8s 2>>log
               done
               counted 50; test $count -gt 1"#
        ),
        "",
    );
}

#[test]
fn a_task_gets_its_whole_grace_period_before_its_worker_ends() {
    let script = r#"remuda submit --checkpoint 1h --time-request 1s --grace 6000s -- sh -c 'cat told && exit
            trap "echo warned >told; remuda checkpoint; exit 0" TERM; sleep 1000 & wait' >&2
        serve() { REMUDA_NODE_DATA=own$1 REMUDA_WORKER_USER=$(id -u) exec remuda serve worker --cluster .remuda --until $1 2>>log; }
        serve 6018s & trap 'kill $(jobs -p); wait' EXIT
        until remuda tasks last | grep -q file:; do sleep 0.2; done
        serve 9000s & remuda wait last; remuda logs last --stdout"#;
    without_workers().prints(script, "warned\n");
}

#[test]
fn a_save_after_sigterm_counts_if_the_worker_is_signalled_later() {
    // The worker passes its signal on. If that ran the trap again, its save would rightly keep "dropped".
    let script = r#"chmod 777 .; remuda submit --checkpoint 1h --time-request 1s --env HERE=$PWD -- sh -c 'cat told && exit
            trap "trap : TERM; echo warned >told; remuda checkpoint; echo dropped; kill $(cat $HERE/worker); exit 143" TERM
            echo $$ >$HERE/task; while :; do sleep 0.1; done' >&2
        serve() { REMUDA_NODE_DATA=own$1 REMUDA_WORKER_USER=$(id -u) exec remuda serve worker --cluster .remuda 2>>log; }
        mkfifo worker task; serve 1 & first=$!; trap 'kill $(jobs -p); wait' EXIT
        echo $first >worker; kill $(cat task); wait $first || true; remuda tasks last | grep -q file:
        serve 2 & remuda wait last; remuda logs last --stdout"#;
    without_workers().prints(script, "warned\n");
}

#[test]
fn a_task_has_the_same_paths_in_each_attempt() {
    let script = r#"echo given >data; run --checkpoint 0 --retries 1 --input data -- sh -c '
            test -e paths && ln -sr $REMUDA_INPUTS/data $REMUDA_OUTPUTS/link && exec cat "$(cat paths)"
            echo found >$REMUDA_OUTPUTS/early; echo $REMUDA_OUTPUTS/early >paths; remuda checkpoint; exit 1'
        remuda cat job:last/0/link"#;
    if has(Need::Root) {
        Cluster::small().prints(script, "found\ngiven\n");
    }
}

#[test]
fn the_next_attempt_finds_its_folder_as_it_was_and_earlier_files_count_as_made() {
    let script = r#"mkdir w in; echo kept >w/kept.txt; echo gone >w/gone; echo old >w/changed.txt; echo shared >data; echo own >in/0
        remuda put in in >&2
        run --checkpoint 1h --retries 1 --workdir w --only-changed --output '*.txt' --input data --input own=name:in/{index} -- sh -ec '
            if ! test -e made.txt; then
                rm gone; echo new | tee changed.txt made.txt $REMUDA_OUTPUTS/early; mkdir -p d/empty; mkfifo pipe; touch -d @1000 d/old
                ln made.txt d/twin; ln -s $PWD/made.txt a; ln -s $REMUDA_INPUTS/data b; ln -sr $REMUDA_INPUTS/own c; chmod 500 d
                remuda checkpoint --now; echo late | tee late.txt; remuda checkpoint; exit 1
            fi
            ls | xargs; cat a b c; stat -c %a d; stat -c %Y d/old; test made.txt -ef d/twin -a -d d/empty'
        remuda get job:last/0 got >&2; ls got | xargs"#;
    Cluster::small().prints(
        script,
        "new\na b c changed.txt d kept.txt made.txt\nnew\nshared\nown\n500\n1000\nchanged.txt early made.txt stdout\n",
    );
}

#[test]
fn a_retry_goes_on_unless_it_is_fresh_or_repaired() {
    let cluster = Cluster::small();
    let again = |flags: &str, words: &str, lines: &str| {
        let said = cluster.shell(&format!("{LONG_JOB} again {flags}"));
        assert!(said.stderr.contains(words) && said.stdout.trim() == lines, "{said:?}");
    };
    cluster.shell(&format!("{LONG_JOB} first --env A=1")).ok();
    again("--mem 1G --cpus 2", "1 task will go on from a checkpoint", "1 2");
    again("--env A=2", "1 task will start fresh", "1");
    cluster.shell("remuda logs long --stderr 2>&1 | grep 'the task started fresh'").ok();
    again("--env A=1", "will go on", "1 2 3");
    again("--fresh", "", "1");
    again("", "will go on", "1 2");
    cluster.prints("remuda cat $(remuda tasks long | grep -o 'file:.*')/scratch/word", "saved-2\n");
    again("-- sh -c 'ls; exit 1'", "will start fresh", "outputs");
}

#[test]
fn each_task_of_a_retry_gets_its_own_checkpoint() {
    Cluster::small().prints(
        r#"submit --name a --array 3,5,8,9 --checkpoint 0 -- sh -c 'cat mine && exit; echo {index} >mine; remuda checkpoint; test {index} = 5' ||
           remuda tasks a | awk '/file:/ { print $1 }' | xargs
           remuda retry --failed --wait a >&2; remuda logs a --stdout | xargs; ! remuda tasks a --json | grep file:"#,
        "0 2 3\n3 8 9\n",
    );
}

#[test]
fn a_save_fails_and_the_last_one_stays_if_a_file_changes_or_a_process_has_met_a_limit() {
    let cluster = Cluster::small();
    // The save of the large file gives the writer time.
    let writer =
        "head -c 30M /dev/urandom >large; (while :; do echo >>busy; done) >/dev/null 2>&1 &";
    cluster.shell(&format!("{LONG_JOB} first --mem 200M; echo '{writer}' >hook; again")).ok();
    cluster.says("remuda logs long --stderr >&2", 0, "busy changed during the save");
    cluster.prints(
        &format!("{LONG_JOB} echo 'tail /dev/zero' >hook; again; rm hook; again"),
        "1 2\n1 2\n",
    );
}

#[test]
fn a_death_during_a_save_leaves_the_last_checkpoint() {
    let mut lab = Lab::start(1, Equipment::default());
    let hook = "rm $HERE/hook; echo torn; until test -e $HERE/go; do sleep 0.05; done; (sleep 0.5; touch $HERE/saving) &";
    lab.site.ok(&format!("{LONG_JOB} first; echo '{hook}' >hook; remuda retry --failed long"));
    lab.site.await_ok("test ! -e hook");
    let frozen = Frozen::freeze(lab.site.pid("storage-1"));
    lab.site.await_ok("touch go; test -e saving");
    lab.site.stop("worker-1", Signal::KILL);
    drop(frozen);
    lab.site.restart("worker-1");
    lab.site.prints("remuda wait long || remuda logs long --stdout", "1\n2\n");
}

#[test]
fn a_save_on_full_storage_fails_with_the_reason() {
    if !has(Need::Root) {
        return;
    }
    let lab = Lab::start(1, Equipment { has_small_disks: true, has_false_clock: false });
    lab.site.ok(&format!("{LONG_JOB} first"));
    lab.shrink_disks(1 << 20);
    let hook =
        "rm $HERE/hook; head -c 20M /dev/urandom >large; remuda checkpoint 2>$HERE/said; exit 1";
    lab.site.ok(&format!("echo '{hook}' >hook; remuda retry --failed long"));
    lab.site.await_ok("grep 'cannot save a checkpoint.*\\(full\\|space\\|room\\)' said");
    lab.shrink_disks(1 << 30);
    lab.site.prints(&format!("{LONG_JOB} remuda wait long || again"), "1 2\n");
}

#[test]
fn a_checkpoint_outlives_sweeps_and_restores_and_a_lost_one_gives_a_fresh_start() {
    let mut lab = Lab::start(1, Equipment::default());
    let sweep = "remuda ring sweep --wait >&2";
    lab.site.prints(
        &format!("{LONG_JOB} first; {sweep}; remuda cluster backup state >&2; again; {sweep}"),
        "1 2\n",
    );
    lab.lose("master-1");
    lab.site.ok("remuda cluster restore state --config master-1.toml");
    lab.site.restart("master-1");
    lab.follow_hints();
    lab.site.prints(&format!("{LONG_JOB} again; remuda cluster backup --files saved >&2"), "1 2\n");
    lab.rebuild_from("saved");
    lab.follow_hints();
    lab.site.prints(&format!("{LONG_JOB} again"), "1 2 3\n");
    lab.rot("storage-?", "saved-3");
    lab.site.prints(&format!("{LONG_JOB} again; remuda logs long --stderr 2>&1 | grep -c 'lost its checkpoint'; again"), "1\n1\n1 2\n");
}

#[test]
fn two_attempts_that_save_at_once_give_one_whole_result() {
    let cluster =
        Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "2", "--slots", "1"]);
    cluster.shell(&format!("{COUNT} remuda submit --checkpoint 0 -- ./count.sh 40")).ok();
    let running = || cluster.run(&["tasks", "last", "--running", "--json"]).json();
    let first = until("a checkpoint", LONG, || {
        Some(running()[0].clone()).filter(|it| it["checkpoint"].is_object())
    });
    let worker = cluster.tier("worker").into_iter().find(|it| first["worker_name"] == it.name);
    let frozen = Frozen::freeze(worker.unwrap().pid.unwrap());
    let is_repeated =
        || cluster.shell("sort ran | uniq -d | grep -q . || grep -qx 20 ran").exit == 0;
    until("a second attempt", LONG, || is_repeated().then_some(()));
    drop(frozen);
    cluster.shell(&format!("{COUNT} remuda wait last; counted 40")).ok();
}

#[test]
fn a_second_save_sends_only_what_has_changed() {
    let cluster = Cluster::small();
    let script = "head -c 20M /dev/urandom >large; for it in 1 2 3; do head -c 1M /dev/urandom >small; remuda checkpoint; done";
    cluster.shell(&format!("submit --checkpoint 0 -- sh -ec '{script}'")).ok();
    assert_eq!(storage_counters(&cluster).put_bytes >> 20, 23);
}

#[test]
fn what_cannot_be_saved_is_refused() {
    let cluster = Cluster::small();
    cluster.says("submit --checkpoint 1m --in-place -- true", 2, "use --workdir");
    cluster.says(
        "touch a; submit --checkpoint 1m --input a --writable-inputs -- true",
        2,
        "copy them",
    );
    cluster.says(
        "submit -- remuda checkpoint || remuda logs last >&2",
        0,
        "such as --checkpoint 10m",
    );
}

#[test]
fn results_are_newer_than_the_users_files_and_inputs_older_than_what_an_earlier_attempt_has_made() {
    let script = r#"REMUDA_NODE_DATA=own REMUDA_WORKER_USER=$(id -u) remuda serve worker --cluster .remuda 2>log &
        trap 'kill $!; wait' EXIT; submit --name up -- sh -c 'echo small; seq 100000 >$REMUDA_OUTPUTS/large'
        renew() { mkdir -p w; echo >>w/stale; sleep 2; }; renew; touch data
        submit --name a --checkpoint 0 --workdir w --env STALE=$PWD/w/stale --input data --input all=job:up --input a=job:up/{task}/large --input b=job:up/{task}/stdout -- sh -c '
            find -L $REMUDA_INPUTS/[ab]* -type f -newer $STALE -printf n
            if test -e made; then find -L $REMUDA_INPUTS/[abd]* -type f ! -newer made -printf o; else sleep 2; touch made; fi
            remuda checkpoint; exit 1' || remuda retry --failed --wait a >&2 || remuda cat job:a/0/stdout
        renew; remuda retry --failed --wait a --workdir w >&2 || remuda cat job:a/0/stdout"#;
    for way in ["auto", "materialise"] {
        let script = format!("REMUDA_WORKER_INPUTS={way} {script}");
        without_workers().prints(&script, "nnnnnnnnooooonnnn");
    }
}

#[test]
fn results_that_come_after_the_submission_are_newer_than_what_was_written_meanwhile() {
    let script = r#"REMUDA_NODE_DATA=own REMUDA_WORKER_USER=$(id -u) remuda serve worker --cluster .remuda 2>log &
        trap 'kill $!; wait' EXIT
        remuda submit --name up --array 0-1 --cpus 0.1 --env GO=$PWD/go -- sh -c '
          until test $REMUDA_TASK = 0 -o -e $GO; do sleep 0.1; done; echo small; seq 100000 >$REMUDA_OUTPUTS/large' >&2
        for input in up up/1/large up/{task}/large up/{task}/stdout; do
          remuda submit --array 0-1 --cpus 0.1 --checkpoint 0 --retries 1 --env STALE=$PWD/stale --input x=job:$input -- sh -c '
            test $REMUDA_TASK = 1 || exit 0
            test -e made || { sleep 2; touch made; remuda checkpoint; exit 1; }
            find -L $REMUDA_INPUTS/x -type f -newer $STALE ! -newer made -printf x; echo'
        done >readers
        until remuda cat job:up/0/stdout >&2; do sleep 0.1; done; sleep 1; touch stale; sleep 2; touch go
        for job in $(cat readers); do remuda wait $job >&2; remuda cat job:$job/1/stdout; done"#;
    for way in ["auto", "materialise"] {
        without_workers().prints(
            &format!("REMUDA_WORKER_SLOTS=4 REMUDA_WORKER_INPUTS={way} {script}"),
            "xxxx\nx\nx\nx\n",
        );
    }
}

#[test]
fn results_get_no_time_from_the_clock_of_the_worker_that_made_them() {
    if !has(Need::Faketime) {
        return;
    }
    let script = r#"worker() { env REMUDA_WORKER_USER=$(id -u) "$@" remuda serve worker --cluster .remuda 2>log & }
        trap 'kill $!; wait' EXIT
        remuda submit --name up --array 0-1 -- sh -c 'test $REMUDA_TASK = 0 || sleep 600' >&2
        remuda submit --name a --after-each up --cpus 2 --checkpoint 0 --retries 1 --env STALE=$PWD/stale --input x=job:up/{task}/stdout -- sh -c '
            test -e made || { sleep 1; touch made; remuda checkpoint; exit 1; }
            find -L $REMUDA_INPUTS/x -newer $STALE ! -newer made -printf x' >&2
        sleep 2; touch stale
        worker REMUDA_NODE_DATA=wrong REMUDA_WORKER_SLOTS=1 "$@"
        until remuda cat job:up/0/stdout; do sleep 0.1; done; kill $!; wait
        worker REMUDA_NODE_DATA=right REMUDA_WORKER_SLOTS=3
        until remuda cat job:a/0/stdout; do sleep 0.1; done"#;
    for shift in ["-1h", "+1h"] {
        let clock = false_clock::wall();
        without_workers().prints(&format!("set -- {clock} FAKETIME={shift}; {script}"), "x");
    }
}

#[test]
fn the_last_calls_before_a_time_limit_save() {
    let script = format!(
        "{COUNT} submit --checkpoint 1h --time-limit 3s --retries 40 -- ./count.sh 40; counted 40"
    );
    Cluster::small().shell(&script).ok();
}

#[test]
fn reuse_names_the_checkpoints_that_it_leaves() {
    let script = format!("{LONG_JOB} first --reuse=tasks; first --reuse=tasks --mem 1G");
    Cluster::small().says(&script, 0, "a new job takes no checkpoints");
}

#[test]
fn a_replaced_result_of_an_input_gives_a_fresh_start() {
    Cluster::small().prints(
        r"submit --name up -- false || bad=$(remuda retry up --failed --wait -- echo wrong)
          submit --name a --checkpoint 0 --retries 1 --input x=job:up/{task}/stdout -- sh -c 'cat $REMUDA_INPUTS/x; remuda checkpoint; exit 1' ||
          remuda logs a --stdout; remuda forget $bad >&2; remuda retry up --failed --wait -- echo right >&2
          remuda retry a --failed --wait >&2 || remuda logs a --stdout",
        "wrong\nwrong\nright\nright\n",
    );
}

#[test]
fn a_report_advises_nothing_from_last_attempts() {
    let script = "for it in '' --checkpoint=0; do submit --array 0-23 --mem 1G $it -- true; remuda report last | grep -c 'No task used' || true; done";
    Cluster::small().prints(script, "1\n0\n");
}

#[test]
fn a_task_reports_and_saves_although_its_user_cannot_reach_the_workers_program() {
    let mut lab = Lab::start(1, Equipment::default());
    lab.site.stop("worker-1", Signal::TERM);
    lab.site.ok("mkdir -m 700 closed; cp $(command -v remuda) closed");
    lab.site
        .serve("worker-2", "PATH=/bin TMPDIR=$PWD closed/remuda serve worker --cluster default");
    lab.site.ok("remuda submit --wait -- sh -c 'remuda progress 1/2'");
    lab.site.prints(&format!("{LONG_JOB} first; again"), "1 2\n");
}
