//! Tests hostile tasks, and workers on machines with full disks or missing features.
//!
//! Each case must end with a clear result and lose nothing, and the slot must still work for the
//! next task.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use cluster_tests::wait::until;
use cluster_tests::{Need, has};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::support::cluster::{Cluster, LONG, runs, watch_end};
use crate::support::small_disk::SmallDisk;

/// A cluster without workers.
const WORKERLESS: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "0"];

/// The same cluster with one worker.
const SMALL: &[&str] = &["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1"];

/// Limits a fork bomb, so that it cannot exhaust the machine's PIDs even without another limit.
const FUSE: &str = "ulimit -u 500";

/// An extra worker for a local cluster, started as an operator would. If it runs as root, its tasks
/// run as another user.
struct Worker {
    process: Child,
    log: PathBuf,
}

impl Worker {
    /// Starts the worker with a data folder and settings. An optional `script` runs first in a new
    /// mount namespace and must execute its arguments.
    #[track_caller]
    fn start(cluster: &Cluster, data: &Path, settings: &str, script: Option<&str>) -> Worker {
        let master = cluster.tier("master").remove(0).address;
        let place = cluster.place();
        // The tasks' user must be able to traverse the folder.
        fs::set_permissions(place, fs::Permissions::from_mode(0o711)).expect("open the folder");
        let (config, log) = (place.join("worker.toml"), place.join("worker.log"));
        let text = format!(
            "[node]\ndata = {data:?}\nlisten = \"tcp://127.0.0.1:0\"\n\
             telemetry = \"tcp://127.0.0.1:0\"\nmasters = [{master:?}]\n{}[worker]\n{settings}\n",
            cluster.join_setting("worker")
        );
        fs::write(&config, text).expect("write the settings");
        let worker = cluster.command(&["serve", "worker", "--config"]);
        let mut command = match script {
            None => Command::new(worker.get_program()),
            Some(script) => {
                let mut command = Command::new("unshare");
                command.args(["--mount", "sh", "-euc", script]).arg(worker.get_program());
                command
            }
        };
        let said = fs::File::create(&log).expect("make the log");
        command.args(worker.get_args()).arg(&config).current_dir(place);
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(said);
        let process = command.spawn().expect("start the worker");
        let mut worker = Worker { process, log };
        until("a registered worker", LONG, || {
            assert!(worker.runs(), "it ended: {}", worker.said());
            let nodes = cluster.run(&["nodes", "--json"]).json();
            let is_worker = |it: &Value| it["tier"] == "worker" || it["role"] == "worker";
            nodes.as_array()?.iter().any(is_worker).then_some(())
        });
        worker
    }

    fn runs(&mut self) -> bool {
        self.process.try_wait().expect("ask for it").is_none()
    }

    fn said(&self) -> String {
        fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Returns the worker's peak resident memory, in bytes.
    #[track_caller]
    fn peak_memory(&self) -> u64 {
        let status = fs::read_to_string(format!("/proc/{}/status", self.process.id()));
        let status = status.expect("it runs");
        let line = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).expect("its peak");
        let kib = line.trim().strip_suffix(" kB").and_then(|kib| kib.parse::<u64>().ok());
        kib.expect("a number") << 10
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        // The worker may already have exited.
        let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        let _ = self.process.wait();
        if std::thread::panicking() {
            eprintln!("the worker said:\n{}", self.said());
        }
    }
}

/// Starts a cluster without workers. Also returns the folder `reported`, to which tasks of any user may
/// write.
#[track_caller]
fn workerless() -> (Cluster, String) {
    // Other users may be unable to traverse the folder that contains this repository.
    let cluster = Cluster::home_in(&std::env::temp_dir());
    cluster.dev(WORKERLESS).ok();
    let reported = reported(&cluster);
    (cluster, reported)
}

#[track_caller]
fn reported(cluster: &Cluster) -> String {
    let reported = cluster.place().join("told");
    fs::create_dir(&reported).expect("make a folder");
    fs::set_permissions(&reported, fs::Permissions::from_mode(0o777)).expect("open it");
    reported.to_str().expect("UTF-8").to_owned()
}

/// Submits a shell script with flags and returns the job's UUID.
#[track_caller]
fn submit(cluster: &Cluster, flags: &[&str], script: &str) -> String {
    cluster.submit(&[flags, &["--", "bash", "-c", script]].concat())
}

/// Waits for a job to end and returns its status.
#[track_caller]
fn ended(cluster: &Cluster, job: &str) -> Value {
    cluster.run(&["wait", job]);
    cluster.job(job)
}

/// Returns the state, exit code and cause of a job's first task.
#[track_caller]
fn outcome(cluster: &Cluster, job: &str) -> (String, i64, String) {
    ended(cluster, job);
    let runs = cluster.run(&["tasks", job, "--json"]).json();
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    (text(&runs[0]["state"]), runs[0]["exit_code"].as_i64().unwrap_or(-1), text(&runs[0]["cause"]))
}

fn is(state: &str, exit_code: i64, cause: &str) -> (String, i64, String) {
    (state.to_owned(), exit_code, cause.to_owned())
}

#[track_caller]
fn wait_for_file(path: &str) -> String {
    until(path, LONG, || fs::read_to_string(path).ok().filter(|text| text.ends_with('\n')))
}

/// Returns the processes that have `variable` in their environment.
fn with_variable(variable: &str) -> Vec<u32> {
    let processes = fs::read_dir("/proc").expect("processes").flatten();
    let numbers = processes.filter_map(|it| it.file_name().to_str()?.parse::<u32>().ok());
    let has_it = |pid: &u32| {
        let environment = fs::read(format!("/proc/{pid}/environ")).unwrap_or_default();
        environment.split(|&byte| byte == 0).any(|it| it == variable.as_bytes())
    };
    numbers.filter(has_it).collect()
}

#[test]
fn a_task_that_prints_more_than_the_disk_holds_fails() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, _reported) = workerless();
    let disk = SmallDisk::mount(cluster.place().join("disk"), "256m");
    let _worker = Worker::start(&cluster, &disk.folder().join("worker"), "slots = 1", None);
    for script in ["yes", "head -c 300M /dev/zero || true"] {
        let job = submit(&cluster, &[], script);
        assert_eq!(outcome(&cluster, &job), is("failed", -9, "disk_full"), "{script}");
        cluster.says(&format!("remuda logs {job} >/dev/null"), 0, "the middle of its stdout");
    }
}

#[test]
fn a_task_that_ends_with_0_after_it_wrote_to_a_full_disk_has_failed() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, _reported) = workerless();
    let disk = SmallDisk::mount(cluster.place().join("disk"), "256m");
    let _worker = Worker::start(&cluster, &disk.folder().join("worker"), "slots = 1", None);
    for script in [
        "cat /dev/zero >all 2>&-; seq 100000 >out; sleep 2; rm all",
        "cat /dev/zero >$TMPDIR/all 2>&- || :",
    ] {
        let job = submit(&cluster, &[], script);
        assert_eq!(outcome(&cluster, &job), is("failed", 0, "disk_full"), "{script}");
    }
}

#[test]
fn a_task_of_a_run_or_flow_that_fills_the_disk_fails_at_once_and_brings_nothing_home() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, _reported) = workerless();
    let disk = SmallDisk::mount(cluster.place().join("disk"), "256m");
    let _worker = Worker::start(&cluster, &disk.folder().join("worker"), "slots = 1", None);
    cluster.prints(
        r#"TOP=$PWD; export XDG_STATE_HOME=$PWD/state; mkdir project; cd project
        for ending in true false; do
            remuda run --cluster $TOP "cat /dev/zero >{}; $ending" ::: all 2>&1 | grep -c '^error.*disk'
        done
        for work in 'cat /dev/zero >all' 'cat /dev/zero >other 2>&-; touch all; sleep 2; rm other'; do
            printf '%s\n' 'flow = "f"' '[[job]]' 'name = "a"' "shell = 'set +e; $work; true'" 'output = "all"' 'get = "all=all"' >f.toml
            remuda run --cluster $TOP --file f.toml 2>&1 | grep -c '^error.*disk'
        done; ls"#,
        "1\n1\n1\n1\nf.toml\n",
    );
}

#[test]
fn a_task_of_a_run_that_sleeps_through_a_full_disk_is_done() {
    if !has(Need::Root) {
        return;
    }
    for settings in ["slots = 1", "slots = 1\ninputs = 'materialise'"] {
        let (cluster, _reported) = workerless();
        let disk = SmallDisk::mount(cluster.place().join("disk"), "256m");
        let _worker = Worker::start(&cluster, &disk.folder().join("worker"), settings, None);
        cluster.prints(
            &format!(
                r#"TOP=$PWD; export XDG_STATE_HOME=$PWD/state; mkdir -m 777 marks; mkdir project; cd project
                work="touch $TOP/marks/started; until test -e $TOP/marks/go; do sleep 0.1; done; echo whole >{{}}"
                remuda run --cluster $TOP --copy --allow-missing $TOP/marks "$work" ::: out & until test -e ../marks/started; do sleep 0.1; done
                sleep 2; cat /dev/zero >{0}/all || sleep 2; rm {0}/all; sleep 2; touch ../marks/go; wait $!; cat out"#,
                disk.folder().display()
            ),
            "whole\n",
        );
    }
}

#[test]
fn a_task_that_has_met_a_full_disk_saves_no_checkpoint() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, _reported) = workerless();
    let disk = SmallDisk::mount(cluster.place().join("disk"), "256m");
    let _worker = Worker::start(&cluster, &disk.folder().join("worker"), "slots = 1", None);
    let script = "cat /dev/zero >all; sleep 2; rm all; ! remuda checkpoint";
    let job = submit(&cluster, &["--checkpoint", "0"], script);
    assert_eq!(outcome(&cluster, &job), is("failed", 0, "disk_full"));
    cluster.says(&format!("remuda logs {job} --stderr >&2"), 0, "met a full disk");
}

#[test]
#[ignore = "make test-long"]
fn a_task_that_prints_a_gibibyte_uses_little_memory_and_harms_no_other() {
    let (cluster, _reported) = workerless();
    let data = cluster.place().join("worker");
    let mut worker = Worker::start(&cluster, &data, "slots = 2", None);
    let script = "if [ $REMUDA_TASK = 1 ]; then head -c 1G /dev/zero; else echo $REMUDA_TASK; fi";
    let job = submit(&cluster, &["--array", "0-5"], script);
    assert_eq!(ended(&cluster, &job)["done"], 6);
    cluster.prints(&format!("remuda logs {job}/1 | wc -c"), "1073741824\n");
    for task in ["0", "2", "3", "4", "5"] {
        assert_eq!(cluster.run(&["logs", &format!("{job}/{task}")]).ok(), format!("{task}\n"));
    }
    let peak = worker.peak_memory();
    assert!(peak < 256 << 20, "the worker had {peak} bytes");
    assert!(worker.runs());
}

#[test]
fn a_fork_bomb_fails_and_leaves_no_process_behind() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, _reported) = workerless();
    let data = cluster.place().join("worker");
    let mut worker = Worker::start(&cluster, &data, "slots = 1\ntask_processes = 100", None);
    if !worker.said().contains("processes of tasks are bounded by cgroups") {
        cluster_tests::needs::skip("cgroups of processes");
        return;
    }
    let variable = format!("BOMB={}", cluster.place().display());
    let bombs = [
        // All processes stay in the task's process group.
        "exec perl -e 'fork while 1'",
        // Each process starts its own session, and the first one exits.
        "perl -MPOSIX -e 'while (1) { fork; POSIX::setsid() }' & sleep 0.3; exit 0",
    ];
    for bomb in bombs {
        let script = format!("{FUSE}; export {variable}; {bomb}");
        let job = submit(&cluster, &["--time-limit", "60s"], &script);
        assert_eq!(outcome(&cluster, &job), is("failed", -9, "process_limit"), "{bomb}");
        let printed = cluster.run(&["logs", &job]).stderr;
        let reason = "remuda: the task started more than 100 processes and threads";
        assert!(printed.contains(reason), "{printed}");
        let left = with_variable(&variable);
        assert!(left.is_empty(), "{bomb}: {left:?} run on");
        // The slot still runs many processes, within the limit.
        let many = "for i in $(seq 60); do sleep 0.5 & done; wait; echo done";
        let job = submit(&cluster, &[], many);
        assert_eq!(outcome(&cluster, &job), is("done", 0, ""));
    }
    assert!(worker.runs());
}

#[test]
fn a_task_that_ignores_signals_is_still_killed() {
    let cluster = Cluster::start(&[SMALL, &["--slots", "1"]].concat());
    let reported = reported(&cluster);
    let stubborn = |name: &str| {
        format!(
            "trap '' TERM INT HUP QUIT USR1; echo $$ > {reported}/{name}
             while :; do sleep 0.2 || :; done"
        )
    };
    let pid = |name: &str| -> u32 {
        let text = wait_for_file(&format!("{reported}/{name}"));
        text.trim().parse().expect("a process")
    };
    let job = submit(&cluster, &["--time-limit", "2s"], &stubborn("limit"));
    let has_ended = watch_end(pid("limit"));
    assert_eq!(outcome(&cluster, &job), is("failed", -9, "time_limit"));
    assert!(has_ended());

    let job = submit(&cluster, &[], &stubborn("cancelled"));
    let process = pid("cancelled");
    cluster.run(&["cancel", &job]).ok();
    until("the end of a cancelled task", LONG, || (!runs(process)).then_some(()));
    assert_eq!(ended(&cluster, &job)["state"], "cancelled");

    // A stopping worker does not wait for the task either, and the task is attempted again.
    let job = submit(&cluster, &[], &stubborn("stopped"));
    let process = pid("stopped");
    let worker = cluster.tier("worker").remove(0);
    let number = worker.pid.and_then(|pid| i32::try_from(pid).ok()).and_then(Pid::from_raw);
    fs::remove_file(format!("{reported}/stopped")).expect("it is there");
    kill_process(number.expect("it runs"), Signal::TERM).expect("it runs");
    until("the end of a task whose worker stops", LONG, || (!runs(process)).then_some(()));
    let again = pid("stopped");
    assert_ne!(again, process);
    let job_now = cluster.job(&job);
    assert_eq!((&job_now["failed"], &job_now["lost_attempts"]), (&0.into(), &1.into()));
    cluster.run(&["cancel", &job]).ok();
    until("the end of all", LONG, || (!runs(again)).then_some(()));
}

#[test]
fn a_task_that_destroys_its_folder_does_not_affect_later_tasks() {
    let (cluster, _reported) = workerless();
    let data = cluster.place().join("worker");
    let mut users = vec![""];
    if rustix::process::geteuid().is_root() {
        // A task that runs as the worker's user can do more damage.
        users.push("user = \"root\"");
    }
    for user in users {
        let settings = format!("slots = 1\n{user}");
        let mut worker = Worker::start(&cluster, &data, &settings, None);
        for script in [
            "rm -rf \"$PWD\"",
            "rm -rf \"$REMUDA_OUTPUTS\"",
            "rm -rf \"$PWD\" ../stdout ../stderr ../told ../inputs ../process",
            "echo x > $REMUDA_OUTPUTS/x; chmod 000 $REMUDA_OUTPUTS/x $REMUDA_OUTPUTS",
            "mkdir -p a/b; chmod 000 a/b a .",
            "chmod 000 .. ../stdout ../stderr",
            "cd /; rm -rf \"$OLDPWD\"; exit 7",
        ] {
            let job = submit(&cluster, &[], script);
            let (state, exit_code, cause) = outcome(&cluster, &job);
            let ends_well = script.starts_with("cd /") && exit_code == 7;
            let is_clear = match state.as_str() {
                "done" => exit_code == 0 && cause.is_empty(),
                "failed" => ends_well || exit_code != 0 || cause == "output_failed",
                _ => false,
            };
            assert!(is_clear, "{user} {script}: {state} {exit_code} {cause}");
            assert_eq!(cluster.job(&job)["lost_attempts"], 0, "{user} {script}");
            let next = "test -d \"$PWD\" && test -w . && test -z \"$(ls $REMUDA_OUTPUTS)\" \
                        && echo out && echo err >&2 && echo kept > $REMUDA_OUTPUTS/kept";
            let job = submit(&cluster, &[], next);
            assert_eq!(outcome(&cluster, &job), is("done", 0, ""), "{user} {script}");
            assert_eq!(cluster.run(&["logs", &job]).stdout, "out\n");
        }
        assert!(worker.runs());
        drop(worker);
        let left = fs::read_dir(data.join("tasks")).expect("the folder of all tasks");
        let left: Vec<_> = left.flatten().map(|it| it.path()).collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

#[test]
fn a_full_disk_fails_the_task_that_filled_it_and_delays_the_others() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, reported) = workerless();
    let disk = SmallDisk::mount(cluster.place().join("disk"), "256m");
    let data = disk.folder().join("worker");
    let mut worker = Worker::start(&cluster, &data, "slots = 2", None);

    // The task that fills the disk fails with that cause on every attempt.
    let greedy = "head -c 500M /dev/zero > large; exit 3";
    let job = submit(&cluster, &["--retries", "1"], greedy);
    assert_eq!(outcome(&cluster, &job), is("failed", 3, "disk_full"));
    assert_eq!(cluster.job(&job)["lost_attempts"], 0);

    // If something else fills the disk while a task runs, the task's outcome is still recorded.
    let script =
        format!("echo > {reported}/begun; until test -e {reported}/go; do sleep 0.1; done");
    let running = submit(&cluster, &[], &script);
    wait_for_file(&format!("{reported}/begun"));
    // The worker may have noticed the first task too.
    let refusals = || worker.said().matches("no tasks are begun until there is room").count();
    let (before, filler) = (refusals(), disk.fill());
    until("a worker that takes no tasks", LONG, || (refusals() > before).then_some(()));
    fs::write(format!("{reported}/go"), "").expect("tell it");
    assert_eq!(outcome(&cluster, &running), is("done", 0, ""));
    let script = format!("echo $REMUDA_TASK >> {reported}/later");
    let waiting = submit(&cluster, &["--array", "0-9"], &script);
    until("an explanation", LONG, || {
        let said = cluster.run(&["explain", &waiting]).stdout;
        (said.contains("0 of 10 tasks") && said.contains("accepts no tasks")).then_some(())
    });
    let job = cluster.job(&waiting);
    assert_eq!(
        (&job["done"], &job["failed"], &job["lost_attempts"]),
        (&0.into(), &0.into(), &0.into())
    );
    assert!(worker.runs());

    // Free the space again.
    fs::remove_file(filler).expect("it is there");
    assert_eq!(ended(&cluster, &waiting)["done"], 10);
    let later = fs::read_to_string(format!("{reported}/later")).expect("they ran");
    assert_eq!(later.lines().count(), 10, "each ran once");
    assert!(worker.said().contains("there is room on the disk of the data folder again"));
    drop(worker);
}

#[test]
fn tasks_that_use_up_bytes_or_inodes_fail_and_their_neighbour_gets_done() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, reported) = workerless();
    // It also holds a copy of the program, if tasks cannot reach the checkout.
    let disk = SmallDisk::mount(cluster.place().join("disk"), "256m,nr_inodes=5000");
    let worker = Worker::start(&cluster, &disk.folder().join("worker"), "slots = 5", None);
    let writes = format!("set -e; until test -e {reported}/go; do echo >f; rm f; sleep 0.02; done");
    let quiet = submit(&cluster, &[], &writes);
    for (tasks, greedy) in [("0-3", "yes >out"), ("0-0", "seq 9000 | xargs touch 2>/dev/null")] {
        let id = submit(&cluster, &["--array", tasks], greedy);
        let job = ended(&cluster, &id);
        // Each time, at least the largest one fails.
        assert!(job["done"] == 0 && job["lost_attempts"].as_u64() <= Some(6), "{job}");
        let listed = cluster.run(&["tasks", &id, "--json"]).stdout;
        assert!(listed.lines().all(|line| line.contains("disk_full")), "{listed}");
    }
    fs::write(format!("{reported}/go"), "").expect("tell it");
    assert_eq!(outcome(&cluster, &quiet), is("done", 0, ""));
    drop(worker);
}

#[test]
fn a_worker_without_fuse_or_cgroups_materialises_and_says_so() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, _reported) = workerless();
    let data = cluster.place().join("worker");
    // These changes are visible only in the worker's own mount namespace.
    let script = "mount --bind /dev/null /dev/fuse
                  umount -l /sys/fs/cgroup/pids /sys/fs/cgroup 2> /dev/null || :
                  exec \"$0\" \"$@\"";
    let settings = "slots = 2\ntask_processes = 300";
    let mut worker = Worker::start(&cluster, &data, settings, Some(script));
    let said = worker.said();
    assert!(said.contains("inputs are materialised: they cannot be mounted here"), "{said}");
    assert!(said.contains("no cgroups that bound the processes of tasks"), "{said}");
    fs::write(cluster.place().join("few"), "few\n").expect("write an input");
    let job = submit(
        &cluster,
        &["--input", "few=few"],
        "cat $REMUDA_INPUTS/few; stat -c %d $REMUDA_INPUTS/; ulimit -u; stat -c %d .",
    );
    assert_eq!(outcome(&cluster, &job), is("done", 0, ""));
    let printed = cluster.run(&["logs", &job]).ok();
    let lines: Vec<&str> = printed.lines().collect();
    assert_eq!((lines[0], lines[2]), ("few", "602"), "{printed}");
    assert_eq!(lines[1], lines[3], "the inputs lie on the worker's own file system");
    assert!(worker.runs());
}

#[test]
fn a_mount_that_dies_under_a_task_costs_an_attempt_not_a_wrong_result() {
    if has(Need::Root) && has(Need::Fuse) {
        end_the_connection("plain", "mount", "the mount was gone and is made again");
    }
}

#[test]
fn a_dead_image_connection_costs_an_attempt_not_a_wrong_result() {
    if has(Need::Root) && has(Need::Fuse) && has(Need::Erofs) {
        end_the_connection(
            "erofs",
            "images",
            "the connection with images was gone and is made again",
        );
    }
}

/// Aborts the FUSE connection of one of a worker's mounts while a task reads through it.
#[track_caller]
fn end_the_connection(way: &str, folder: &str, said: &'static str) {
    let cluster = Cluster::start(&[SMALL, &["--slots", "1", "--inputs", way]].concat());
    cluster.allow_warning("inputs could not be read while a task ran");
    cluster.allow_warning(said);
    let reported = reported(&cluster);
    let large: Vec<u8> = (0..13_000_000u32).map(|at| (at % 251) as u8).collect();
    fs::write(cluster.place().join("large"), &large).expect("write an input");
    // A pipeline hides the failure of its first command, so the task itself succeeds.
    let script = format!(
        "(head -c 1000 > /dev/null; echo $REMUDA_ATTEMPT >> {reported}/begun
          until test -e {reported}/go; do sleep 0.05; done; cat) < $REMUDA_INPUTS/large | wc -c
         exit 0"
    );
    let job = submit(&cluster, &["--input", "large=large"], &script);
    wait_for_file(&format!("{reported}/begun"));
    let mount = cluster.folder().join("worker-1").join(folder);
    let device = fs::metadata(&mount).expect("it is mounted").dev();
    let abort = format!(
        "mount -t fusectl none /sys/fs/fuse/connections
         echo 1 > /sys/fs/fuse/connections/{}/abort",
        rustix::fs::minor(device)
    );
    let aborted = Command::new("unshare").args(["--mount", "sh", "-euc", &abort]).status();
    assert!(aborted.expect("run unshare").success(), "end the connection");
    fs::write(format!("{reported}/go"), "").expect("tell it");
    assert_eq!(outcome(&cluster, &job), is("done", 0, ""));
    assert_eq!(cluster.run(&["logs", &job]).ok(), "12999000\n", "it read all of it");
    assert_eq!(cluster.job(&job)["lost_attempts"], 1);
    let begun = fs::read_to_string(format!("{reported}/begun")).expect("it began");
    assert_eq!(begun.lines().count(), 2);
}
