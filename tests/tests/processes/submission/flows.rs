//! Tests array syntax, concurrency limits, and jobs that wait for other jobs or read their results.

use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, LONG, kill};

#[test]
fn arrays_have_the_same_meaning_as_in_slurm() {
    let cluster = Cluster::small();
    cluster.prints("run --array 5 -- echo {index}", "5\n");
    cluster.prints("run --array 1,3,7-9:2 -- echo {index}", "1\n3\n7\n9\n");
    cluster
        .prints(r"printf 'a\nb\nc\n' >l; run --each-line l --array 0,2 -- echo {line}", "a\nc\n");
    cluster.says("submit --array 1,1 -- true", 2, "twice");
}

#[test]
fn no_more_tasks_run_than_a_limit_allows() {
    let cluster = Cluster::small();
    let alone = r#"-- sh -c "mkdir $PWD/busy && sleep 0.05 && rmdir $PWD/busy""#;
    cluster.prints(&format!("submit --array 0-7%1 {alone}"), "");
    let shared = format!("--array 0-5 --at-most licence=1 {alone}");
    cluster
        .prints(&format!("a=$(remuda submit {shared}); submit {shared}; remuda wait $a >&2"), "");
    cluster.shell("remuda submit --array 0-3 --at-most nas=2 -- sleep 60").ok();
    until("explain names the limit", LONG, || {
        cluster.run(&["explain", "last"]).ok().contains("nas").then_some(())
    });
    cluster.run(&["cancel", "last"]).ok();
}

#[test]
fn a_retry_with_more_memory_lets_the_next_step_begin() {
    let cluster = Cluster::small();
    let first = r#"remuda submit --name align --array 0-3 --mem 50M -- sh -c '
        test {index} != 2 || head -c 150000000 /dev/zero | { x=$(tr "\0" a); sleep 2; } || exit
        echo {index} >"$REMUDA_OUTPUTS/out"'"#;
    let merge = r#"submit --name merge --input parts=job:align -- sh -c 'cat "$REMUDA_INPUTS"/parts/*/out'"#;
    cluster.says(&format!("{first}; {merge}"), 1, "remuda retry align");
    cluster.prints("remuda jobs | grep merge | grep -c waiting", "1\n");
    cluster.prints("remuda explain merge | grep -c 'waits for job .*, which is failed'", "1\n");
    let retry = "remuda retry align --failed --mem 2G >&2; remuda wait merge >&2";
    cluster.prints(&format!("{retry}; remuda logs merge"), "0\n1\n2\n3\n");
    let own = r#"run --array 0-3 --input x=job:align/{task}/out -- sh -c 'cat "$REMUDA_INPUTS/x"'"#;
    cluster.prints(own, "0\n1\n2\n3\n");
    cluster.prints("remuda put job:align kept >&2; remuda cat name:kept/2/out", "2\n");
    cluster.prints("submit -- false || run --after-any last -- echo ended", "ended\n");
    cluster.says("submit --after absent -- true", 1, "absent");
}

#[test]
fn a_file_of_jobs_runs_in_order_and_reuse_runs_nothing_twice() {
    let cluster = Cluster::small();
    let flow = r#"[[job]]
name = "one"
array = "1-2"
command = ["sh", "-c", "echo {index} >$REMUDA_OUTPUTS/n"]

[[job]]
name = "two"
input = ["parts=job:one"]
command = ["sh", "-c", "cat $REMUDA_INPUTS/parts/*/n"]
"#;
    std::fs::write(cluster.place().join("a.toml"), flow).unwrap();
    let windows = format!("\u{feff}{}", flow.replace('\n', "\r\n"));
    std::fs::write(cluster.place().join("b.toml"), windows).unwrap();
    let submit = |file| cluster.run(&["submit", "--file", file, "--reuse", "--wait"]).ok();
    let ids = submit("a.toml");
    assert_eq!((ids.lines().count(), &ids), (2, &submit("b.toml")));
    cluster.prints("remuda logs two", "1\n2\n");
    cluster.says("sed 's/array/aray/' a.toml | submit --file -", 2, "aray");
    cluster.says("sed 's/\"one\"/“one”/' a.toml | submit --file -", 2, "quot");
}

/// A grid executor, such as Nextflow's, submits a script, lists states and cancels several jobs.
#[test]
fn a_script_carries_its_flags_as_grid_executors_write_them() {
    let cluster = Cluster::small();
    let script = r"printf '#!/bin/sh\n#REMUDA --in-place --array 1-2 --name nf\necho $REMUDA_INDEX >>r\n' >s";
    let id = cluster.shell(&format!("{script}; remuda submit --script s")).ok();
    assert_eq!(id.len(), 37, "the UUID is all that it prints: {id:?}");
    cluster.prints("remuda wait nf >&2; submit --script s --array 7; sort r", "1\n2\n7\n");
    assert!(cluster.run(&["jobs", "--json"]).ok().contains(id.trim()));
    cluster.says(r"printf '#!/bin/sh\n#REMUDA --cpu 2\n' >s; submit --script s", 2, "line 2");
    let held = [(); 2].map(|()| cluster.submit(&["--hold", "--", "true"]));
    cluster.run(&["cancel", &held[0], &held[1]]).ok();
    assert_eq!(held.map(|job| cluster.job(&job)["state"].clone()), ["cancelled", "cancelled"]);
}

#[test]
fn a_waiting_job_survives_the_loss_of_a_node_of_each_tier() {
    let cluster = Cluster::start(&[]);
    let first = r#"remuda submit --name first -- sh -c "until test -e $PWD/go; do sleep 0.1; done; echo 1""#;
    let second = r#"remuda submit --name second --input x=job:first -- sh -c 'cat "$REMUDA_INPUTS/x/0/stdout"'"#;
    cluster.shell(&format!("{first}; {second}")).ok();
    let leaders = [cluster.leader("master").pid, cluster.leader("balancer").pid];
    let others = [cluster.tier("worker")[0].pid, cluster.tier("storage")[0].pid];
    leaders.into_iter().chain(others).flatten().for_each(kill);
    assert_eq!(cluster.job("second")["state"], "queued");
    cluster.prints("touch go; remuda wait second >&2; remuda logs second", "1\n");
}

#[test]
fn a_worker_takes_only_tasks_that_fit_its_time_and_leaves_when_idle() {
    let cluster = Cluster::start(&["--masters", "1", "--storage", "1", "--workers", "0"]);
    let script = r#"long=$(remuda submit --time-limit 2h -- true)
        remuda serve worker --cluster .remuda --until 1h --idle-timeout 5s 2>worker.log &
        trap 'kill $! 2>/dev/null || true' EXIT
        run --time-limit 1m -- echo short
        wait $!; remuda status $long --json | grep -c '"state": *"queued"'"#;
    cluster.prints(script, "short\n1\n");
}

#[test]
fn a_file_of_jobs_waits_for_all_and_gathers_a_part_for_each_row() {
    Cluster::small().prints(
        r#"cat >jobs.toml <<'END'
[[job]]
name = "broken"
command = ["false"]
[[job]]
name = "each"
param = { n = [0, 1, 2] }
command = ["sh", "-c", "sleep 1; test {n} = 1 || echo {n}"]
[[job]]
name = "all"
input = ["p=job:each"]
command = ["sh", "-c", "for n in $(cat $REMUDA_PARTS/p); do echo $n:$(cat $REMUDA_INPUTS/p/$n/stdout); done"]
END
        submit --file jobs.toml || remuda logs all --stdout"#,
        "0:0\n1:\n2:2\n",
    );
}

#[test]
fn a_flow_keeps_the_times_of_inputs_and_takes_na_for_no_file() {
    Cluster::small().prints(
        r#"touch -d 2021-01-01 a; touch -d 2020-01-01 b; printf 'sample\tR2\nann\tNA\n' >s.tsv
        cat >flow.toml <<'END'
flow = "f"
[[job]]
name = "step"
table = "s.tsv"
include = ["a", "b"]
optional-input = "r={R2}"
shell = "test a -nt b; echo {sample} {input:r}"
get = "stdout={sample}.txt"
END
        remuda run --cluster .remuda --file flow.toml >&2; xargs <ann.txt"#,
        "ann\n",
    );
}
