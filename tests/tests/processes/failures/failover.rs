//! Kills or freezes any one process during a job, or removes it with its data folder.
//!
//! The job must end with correct outcomes while the process is away, and no other process may
//! restart. See `failover_storage` for reads and writes, `failover_rules` for a job's limits, and
//! `cutoff` for network partitions.

use std::path::{Path, PathBuf};

use cluster_tests::wait::until;
use proto::time::Duration;
use serde_json::Value;

use crate::support::cluster::{Cluster, Frozen, LONG, Listed, kill};
use crate::support::work::{assert_ends, ended, submit, until_it_goes_on, until_it_works};

/// How long a cluster may take to make progress again. It is generous so that a busy machine does
/// not fail a test; `remuda bench recover` measures the real time.
const RECOVERY: Duration = Duration::from_secs(20);

/// A cluster larger than the phase-1 deployment, so that each tier can lose a process.
const SHAPE: &[&str] =
    &["--workers", "3", "--slots", "2", "--no-restart", "--inputs", "materialise"];

/// Enough tasks for a few seconds of work, so that a fault occurs during the job.
const TASKS: u64 = 6_000;

/// The fault to apply to a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProcessFault {
    /// The process is killed and restarted only after the job.
    Killed,
    /// The process is killed and its data folder removed.
    Vanished,
    /// The process is stopped and resumed after the job.
    Frozen,
}

/// Returns a tier's leader, or any running process if the tier has no leader role.
#[track_caller]
fn first_of(cluster: &Cluster, tier: &str) -> Listed {
    match tier {
        "master" | "balancer" => cluster.leader(tier),
        _ => cluster.tier(tier).into_iter().find(|it| it.pid.is_some()).expect("one that runs"),
    }
}

/// Applies a fault to a tier's most important process during a job, and waits for the job. Returns
/// the process and the guard that keeps it frozen, if any.
#[track_caller]
fn strike(cluster: &Cluster, tier: &str, fate: ProcessFault) -> (Listed, Option<Frozen>) {
    let victim = first_of(cluster, tier);
    let job = submit(cluster, TASKS);
    until_it_works(cluster, &job);
    let pid = victim.pid.expect("it runs");
    let frozen = match fate {
        ProcessFault::Frozen => Some(Frozen::freeze(pid)),
        ProcessFault::Killed | ProcessFault::Vanished => {
            kill(pid);
            None
        }
    };
    if fate == ProcessFault::Vanished {
        let folder = cluster.folder().join(&victim.name);
        let gone = cluster.place().join(format!("gone-{}", victim.name));
        std::fs::rename(folder, gone).expect("move the folder");
    }
    let before = ended(cluster, &job);
    until_it_goes_on(cluster, &job, before, RECOVERY);
    assert_ends(cluster, &job, TASKS);
    if matches!(tier, "master" | "balancer") {
        assert_ne!(cluster.leader(tier).node, victim.node, "another one leads");
    }
    (victim, frozen)
}

/// Asserts that no process except `victims` died or restarted.
#[track_caller]
fn assert_only(cluster: &Cluster, before: &[Listed], victims: &[String]) {
    for it in cluster.status() {
        let same =
            before.iter().find(|before| before.name == it.name).expect("it was there before");
        if !victims.contains(&it.name) {
            assert_eq!((it.pid, it.starts), (same.pid, same.starts), "{}", it.name);
        }
    }
}

/// Applies the fault to one process of each tier in turn.
#[track_caller]
fn strike_each(fate: ProcessFault, tiers: &[&str]) {
    let cluster = Cluster::start(SHAPE);
    let before = cluster.status();
    let mut victims = Vec::new();
    for tier in tiers {
        let (victim, frozen) = strike(&cluster, tier, fate);
        match fate {
            ProcessFault::Killed => cluster.start_again(&victim.name),
            ProcessFault::Frozen => drop(frozen),
            // In the end, each tier lacks one process.
            ProcessFault::Vanished => {}
        }
        if fate != ProcessFault::Frozen {
            victims.push(victim.name);
        }
    }
    assert_only(&cluster, &before, &victims);
    // Restarted processes work again, and the missing ones are not needed.
    let job = submit(&cluster, 300);
    assert_ends(&cluster, &job, 300);
}

const TIERS: &[&str] = &["master", "worker", "balancer", "storage"];

#[test]
fn a_job_survives_a_killed_process_of_any_tier() {
    strike_each(ProcessFault::Killed, TIERS);
}

#[test]
fn a_process_of_any_tier_may_vanish_with_its_data_folder() {
    strike_each(ProcessFault::Vanished, TIERS);
}

#[test]
fn a_process_of_any_tier_may_hang_and_resume_later() {
    strike_each(ProcessFault::Frozen, TIERS);
}

#[test]
fn a_job_waits_for_a_balancer_if_both_are_dead() {
    let cluster = Cluster::start(&["--masters", "1", "--slots", "2", "--no-restart"]);
    let job = submit(&cluster, TASKS);
    until_it_works(&cluster, &job);
    let balancers = cluster.tier("balancer");
    balancers.iter().for_each(|it| kill(it.pid.unwrap()));
    // The workers finish the tasks that they hold, then the job stalls.
    let idle = |it: &Listed| {
        let tasks = cluster.run(&["tasks", &job, "--running", "--json"]).json();
        !tasks.as_array().unwrap().iter().any(|task| task["worker"] == it.node.as_str())
    };
    until("idle workers", LONG, || cluster.tier("worker").iter().all(idle).then_some(()));
    let before = ended(&cluster, &job);
    assert!(before < TASKS, "there is something left to dispatch");
    // Either balancer can resume the job.
    cluster.start_again(&balancers[1].name);
    until_it_goes_on(&cluster, &job, before, RECOVERY);
    assert_ends(&cluster, &job, TASKS);
}

/// Returns the number of lines that tasks have written so far.
fn lines(path: &Path) -> usize {
    std::fs::read_to_string(path).unwrap_or_default().lines().count()
}

/// Submits a shell script. `$TOLD` is a folder in which its tasks can leave files for the test.
#[track_caller]
fn submit_script(cluster: &Cluster, script: &str, flags: &[&str]) -> (String, PathBuf) {
    let reported = cluster.place().join("told");
    std::fs::create_dir_all(&reported).expect("make a folder");
    let variable = format!("TOLD={}", reported.display());
    let program = ["--env", &variable, "--", "sh", "-euc", script];
    (cluster.submit(&[flags, &program].concat()), reported)
}

#[test]
fn a_late_result_from_a_hung_worker_is_accepted() {
    let shape = ["--masters", "1", "--storage", "1", "--slots", "1", "--no-restart"];
    let cluster = Cluster::start(&shape);
    // The first attempt ends while its worker hangs. The second would run for an hour and fail.
    let script = "if mkdir $TOLD/first; then
                    until test -e $TOLD/go; do sleep 0.05; done; touch $TOLD/over; exit 0
                  fi
                  touch $TOLD/second; sleep 3600; exit 9";
    let (job, reported) = submit_script(&cluster, script, &[]);
    let has = |name: &'static str| until(name, LONG, || reported.join(name).exists().then_some(()));
    has("first");
    let busy = |it: &Listed| {
        let tasks = cluster.run(&["tasks", &job, "--running", "--json"]).json();
        tasks
            .as_array()
            .is_some_and(|tasks| tasks.iter().any(|task| task["worker"] == it.node.as_str()))
    };
    let worker = until("the worker that has the task", LONG, || {
        cluster.tier("worker").into_iter().find(|it| busy(it))
    });
    let frozen = Frozen::freeze(worker.pid.unwrap());
    std::fs::write(reported.join("go"), "").unwrap();
    has("over");
    has("second");
    drop(frozen);
    assert_eq!(cluster.run(&["wait", &job]).exit, 0);
    // The second attempt was killed, and its slot is free again.
    for it in cluster.tier("worker") {
        until("an idle worker", LONG, || (!busy(&it)).then_some(()));
    }
    cluster.submit(&["--noop", "--array", "0-9", "--wait"]);
}

#[test]
fn workers_continue_without_masters_and_report_once_they_return() {
    let cluster = Cluster::start(&["--storage", "1", "--slots", "2", "--no-restart"]);
    let script = "echo $REMUDA_TASK >> $TOLD/begun; until test -e $TOLD/go; do sleep 0.05; done
                  echo $REMUDA_TASK >> $TOLD/over";
    let (job, reported) = submit_script(&cluster, script, &["--array", "0-3"]);
    until("four tasks that run", LONG, || (lines(&reported.join("begun")) == 4).then_some(()));
    let masters = cluster.tier("master");
    let others = cluster.status();
    masters.iter().for_each(|it| kill(it.pid.unwrap()));
    std::fs::write(reported.join("go"), "").unwrap();
    until("four tasks that ended", LONG, || (lines(&reported.join("over")) == 4).then_some(()));
    let asked = cluster.run(&["status", &job]);
    assert_eq!(asked.exit, 3, "{asked:?}");
    for it in &masters {
        cluster.run(&["dev", "start", &it.name]).ok();
    }
    assert_eq!(cluster.run(&["wait", &job]).exit, 0);
    // No task ran twice, and only the masters restarted.
    let it = cluster.job(&job);
    assert_eq!(
        (lines(&reported.join("begun")), &it["lost_attempts"]),
        (4, &Value::from(0)),
        "{it}"
    );
    let names: Vec<String> = masters.into_iter().map(|it| it.name).collect();
    assert_only(&cluster, &others, &names);
}

#[test]
fn killing_the_whole_cluster_loses_nothing_that_was_acknowledged() {
    let cluster = Cluster::start(&["--slots", "2", "--no-restart"]);
    let content = vec![42; 300_000];
    std::fs::write(cluster.place().join("kept"), &content).unwrap();
    let source = cluster.run(&["put", "kept"]).ok();
    let job = submit(&cluster, TASKS);
    let mut random = node::random::generator().unwrap();
    for _ in 0..2 {
        until("the first outcomes", LONG, || (ended(&cluster, &job) > 0).then_some(()));
        let moment = Duration::from_millis(random.u64(0..400));
        eprintln!("all are killed after {moment}");
        let mut pids: Vec<u32> = cluster.status().iter().filter_map(|it| it.pid).collect();
        pids.push(cluster.supervisor().unwrap());
        std::thread::sleep(moment.to_std());
        let before = ended(&cluster, &job);
        pids.iter().copied().for_each(kill);
        for pid in pids {
            // A process releases the folder's lock with its last thread, and the first one may be a zombie before.
            let stat = std::path::PathBuf::from(format!("/proc/{pid}/stat"));
            until("the end of a killed process", LONG, || {
                let stat = std::fs::read_to_string(&stat).unwrap_or_default();
                let threads =
                    std::fs::read_dir(format!("/proc/{pid}/task")).map_or(0, Iterator::count);
                (stat.is_empty() || stat.contains(") Z ") && threads <= 1).then_some(())
            });
        }
        // No request is made between reading the count and the kill.
        cluster.dev(&["--no-restart"]).ok();
        let after = ended(&cluster, &job);
        assert!(after >= before, "{after} of {before} outcomes are left");
    }
    assert_ends(&cluster, &job, TASKS);
    cluster.run(&["get", source.trim(), "copy"]).ok();
    assert!(std::fs::read(cluster.place().join("copy")).unwrap() == content);
}
