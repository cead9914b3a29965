//! Tests a task's environment, its termination, and the logs and files that it leaves.

use cluster_tests::needs::{Need, has};
use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, LONG, runs};

#[test]
fn the_environment_comes_from_the_job_and_the_task_s_user() {
    let cluster = Cluster::small();
    cluster.prints(r#"run -- sh -c 'test "$USER $LOGNAME" = "$(id -un) $(id -un)"'"#, "");
    cluster.prints(r#"file=$(run -- mktemp); test -n "$file"; test ! -e "$file""#, "");
    cluster.prints("umask 027; run -- sh -c umask", "0027\n");
    cluster
        .prints("export A='b c'; run --env A --cpus 2 -- printenv A OMP_NUM_THREADS", "b c\n2\n");
    cluster.says("submit -- sh -c 'read x </dev/tty' || remuda logs last", 0, "No such device");
}

#[test]
fn standard_input_is_empty_unless_the_job_names_one() {
    let cluster = Cluster::small();
    cluster.prints("echo x | { run -- cat; cat; }", "x\n");
    cluster.prints("run --stdin - -- cat <<<x", "x\n");
    cluster.prints("echo y >f; remuda put f f >&2; run --stdin name:f -- cat", "y\n");
    let own = "mkdir r; echo a >r/0; echo b >r/1; run --array 0-1 --stdin r/{index} -- cat";
    cluster.prints(own, "a\nb\n");
}

#[test]
fn a_task_starts_in_a_copy_of_a_folder_or_in_the_folder_itself() {
    let cluster = Cluster::small();
    let make = r"mkdir w; cd w; echo 'echo helped' >helper; printf '#!/bin/sh\n. ./helper >r\n' >p";
    let run = "chmod +x p; submit --workdir . --output r -- ./p; remuda get job:last ../o >&2";
    cluster.prints(&format!("{make}; {run}; cat ../o/0/r; ls"), "helped\nhelper\np\n");
    cluster.prints("cd w; submit --in-place -- ./p; cat r", "helped\n");
}

#[test]
fn a_task_is_warned_before_it_is_killed() {
    let cluster = Cluster::small();
    let saves = r#"sh -c 'trap "touch \$REMUDA_OUTPUTS/s; exit" TERM; sleep 60 & wait'"#;
    cluster.says(&format!("submit --time-limit 2s -- {saves}"), 1, "time_limit");
    cluster.prints("remuda get job:last o >&2; ls o/0 | grep -x s", "s\n");
    let deaf = r#"sh -c 'trap "" TERM; sleep 600'"#;
    cluster.says(&format!("submit --time-limit 1s --grace 1s -- {deaf}"), 1, "time_limit");
    let cancelled = r#"remuda submit -- sh -c "trap 'echo bye; exit' TERM; touch $PWD/up; sleep 60 & wait" >&2
        until test -e up; do sleep 0.1; done; remuda cancel last >&2
        until remuda logs last/0 2>/dev/null | grep bye; do sleep 0.1; done"#;
    cluster.prints(cancelled, "bye\n");
}

#[test]
fn both_ends_of_a_long_log_and_the_logs_of_earlier_attempts_are_kept() {
    let cluster = Cluster::small();
    let long = "run -- sh -c 'echo first; head -c 20000000 /dev/zero; echo; echo why' >log";
    cluster.prints(&format!("{long}; head -1 log; tail -1 log"), "first\nwhy\n");
    let attempts = "submit --retries 2 -- sh -c 'echo said $REMUDA_ATTEMPT; exit 1' || true";
    let count = "remuda logs last/0 --attempts | grep said | sort -u | wc -l";
    cluster.prints(&format!("{attempts}; {count}"), "3\n");
    let open_line = "submit -- sh -c 'printf x >&2; exit 1' || remuda logs last 2>&1 | head -1";
    cluster.prints(open_line, "x\n");
}

#[test]
fn many_or_unusual_outputs_are_kept_and_survive_garbage_collection() {
    let cluster = Cluster::small();
    let many =
        r#"submit -- sh -c 'cd "$REMUDA_OUTPUTS"; touch $(seq 5000); seq 30000 >7; mkfifo p'"#;
    let get = "remuda ring sweep --wait >&2; remuda get job:last o >&2";
    let look =
        "ls o/0 | grep -c '^[0-9]'; tail -1 o/0/7; remuda logs last 2>&1 | grep -c odd_output";
    cluster.prints(&format!("{many}; {get}; {look}"), "5000\n30000\n1\n");
}

#[test]
fn an_interrupted_wait_ends_the_loop_around_it() {
    let cluster = Cluster::small();
    let script = r#"set -m
        bash -c 'for i in 1 2; do remuda submit --wait -- sh -c "touch $PWD/up; sleep 60"; done' >ids &
        until test -e up; do sleep 0.1; done; kill -INT -- -$!; wait $! || true
        remuda cancel last >&2; wc -l <ids"#;
    cluster.prints(&format!("trap : INT; {script}"), "1\n");
}

#[test]
fn a_data_folder_that_is_mounted_noexec_is_named_as_the_cause() {
    if !has(Need::Root) {
        return;
    }
    let cluster = Cluster::home();
    let script = r#"mkdir x; printf '#!/bin/sh\n' >p; chmod +x p
        unshare --mount sh -c 'mount -t tmpfs -o noexec none x || exit
            remuda dev --detach --dir x/c --masters 1 --storage 1 --workers 1
            remuda submit --cluster x/c --wait -- ./p; remuda logs --cluster x/c; remuda dev stop --dir x/c'"#;
    cluster.says(script, 0, "it is mounted noexec");
}

#[test]
fn the_only_running_cluster_is_found_and_stops_without_its_folder() {
    let cluster = Cluster::home();
    let start = "mkdir a b; (cd a; remuda dev --detach --masters 1 --storage 1 --workers 1)";
    let stop = r#"trap 'remuda dev stop --dir ../a/.remuda || true' EXIT"#;
    let script = format!(
        "{start}; cd b; {stop}; remuda jobs;\
         remuda dev status --dir ../a/.remuda --json >../before; rm -rf ../a/.remuda || true; remuda dev stop --dir ../a/.remuda"
    );
    cluster.says(&script, 0, "[chosen_cluster]");
    let before = std::fs::read_to_string(cluster.place().join("before")).unwrap();
    let before: Vec<serde_json::Value> = serde_json::from_str(&before).unwrap();
    let pids: Vec<u64> = before.iter().filter_map(|it| it["pid"].as_u64()).collect();
    assert_eq!(pids.len(), 5);
    until("no process is left", LONG, || pids.iter().all(|it| !runs(*it as u32)).then_some(()));
}

#[test]
fn no_upload_of_a_folder_takes_the_keys_of_a_cluster() {
    let cluster =
        Cluster::start(&["--closed", "--masters", "1", "--storage", "1", "--workers", "1"]);
    let script = r#"
        mkdir -p work/deep/renamed; cd work; echo mine | tee dev.toml identity >deep/key.toml
        cp ../.remuda/*.toml deep/renamed; cp ../.remuda/key.toml lab.toml
        cp lab.toml spare; cat lab.toml >admin.key; remuda cluster backup saved >&2; cp saved/state monday
        ln -s ../.remuda cluster; ln -s ../.remuda/master-1 node; ln -s ../.remuda/key.toml key
        list='find . -type f | sort | xargs'
        run --input d=. -- sh -c "cd \$REMUDA_INPUTS/d; $list"
        # The stand-ins of the keys have one byte, and a look into their folders fails the task.
        submit --workdir . -- sh -c "${list/-type f/-type f -size +1c}" || remuda cat job:last/0/stdout
        remuda put . all >&2; remuda get name:all ../all >&2; (cd ../all; eval "$list")
        rm key; submit --in-place --output '*' -- true
        remuda get job:last/0 ../out >&2; cd ../out; rm -f stdout stderr; eval "$list""#;
    cluster.prints(script, &"./deep/key.toml ./dev.toml ./identity\n".repeat(4));
    cluster.says("remuda put . project", 0, ".remuda holds keys");
    cluster.says("! remuda put .remuda project", 0, "whose keys must not be stored");
}
