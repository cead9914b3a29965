//! Tests that the data of every release opens, and that a running cluster rolls from the previous one.

use std::fs;

use cluster_tests::needs::{Need, has, released_wheel};
use cluster_tests::wait::until;

use crate::interfaces::third_party::repository;
use crate::support::cluster::{Cluster, CommandOutput, LONG, kill, program};
use crate::support::work::{ended, until_it_goes_on};

#[test]
fn the_data_folder_of_every_format_opens_without_loss() {
    for format in 1..=5 {
        open("open-data", format);
    }
}

/// Their logs have a digest of the state, so the masters halt if `apply` has changed for their format.
#[test]
fn the_aged_cluster_of_every_format_replays_to_the_same_state() {
    for format in 1..=4 {
        open("open-aged", format);
    }
}

/// Runs a script of `tests/released` on the recorded data of a format.
fn open(script: &str, format: u32) {
    let home = Cluster::home();
    let data = repository(&format!("tests/released/{format}"));
    let mut check = home.command_of(&repository(&format!("tests/released/{script}")), &[]);
    let said = CommandOutput::of(check.arg(program()).arg(data).output().expect("it runs")).ok();
    assert!(said.ends_with("\n0 differences\n"), "format {format}: {said}");
}

#[test]
fn a_cluster_of_the_previous_release_is_upgraded_node_by_node_while_a_job_runs() {
    const TASKS: u64 = 1_500;
    if !has(Need::Released) {
        return;
    }
    let cluster = Cluster::home();
    let [old, installed, hurry] = ["old", "installed", "hurry"].map(|it| cluster.place().join(it));
    let wheel = released_wheel().expect("it is there");
    let unpack = format!(
        "python3 -m zipfile -e {wheel:?} wheel; install wheel/*.data/scripts/remuda old; cp old installed"
    );
    cluster.shell(&unpack).ok();
    let run = |program, arguments: &[&str]| {
        CommandOutput::of(cluster.command_of(program, arguments).output().expect("it runs")).ok()
    };
    run(&installed, &["dev", "--detach", "--slots", "2"]);
    fs::write(cluster.place().join("input"), "task ").expect("write a file");
    let script = format!("[ -e {hurry:?} ] || sleep 0.5; cat $REMUDA_INPUTS/input; echo {{index}}");
    let array = format!("1-{TASKS}");
    let flags =
        ["--array", &array, "--replicas", "3", "--input", "input", "--", "sh", "-c", &script];
    let job = run(&old, &[&["submit"], &flags[..]].concat());
    let job = job.trim();
    // The masters treat the same command line of the new program as a repeated submission.
    assert_eq!(cluster.submit(&[&["--job", job], &flags[..]].concat()), job);

    // The supervisor restarts a dead process from the same path.
    fs::remove_file(&installed).expect("remove a file");
    std::os::unix::fs::symlink(program(), &installed).expect("make a link");
    let mut processes = cluster.status();
    // In this order, every tier runs both versions for a while, and the masters do until the end.
    processes.sort_by_key(|it| (it.name.chars().last(), it.name == "master-3"));
    let masters = cluster.tier("master").into_iter().map(|it| it.address).collect();
    let client = client::Client::connect(masters).expect("a client");
    for process in processes {
        let small = cluster.submit(&["--priority", "1", "--array", "1-2", "--", "echo", "small"]);
        assert_eq!(cluster.run(&["logs", "--follow", &small]).ok(), "small\nsmall\n");
        run(&old, &["forget", &small]);
        let incarnation = || {
            let node = client.nodes().ok()?.into_iter().find(|it| it.address == process.address);
            node.map(|it| it.incarnation)
        };
        let before = until(&format!("{} in the roster", process.name), LONG, incarnation);
        kill(process.pid.expect("it runs"));
        until(&format!("{} with the new program", process.name), LONG, || {
            incarnation().filter(|it| *it > before)
        });
        until_it_goes_on(&cluster, job, ended(&cluster, job), LONG);
    }
    for process in cluster.status() {
        let runs = fs::read_link(format!("/proc/{}/exe", process.pid.expect("it runs")))
            .expect("its program");
        assert_eq!((runs, process.starts), (program(), 2), "{}", process.name);
    }
    assert!(ended(&cluster, job) < TASKS, "the job ran all the time");
    fs::write(hurry, "").expect("write a file");
    cluster.run(&["wait", job]).ok();
    let wanted: String = (1..=TASKS).map(|index| format!("task {index}\n")).collect();
    assert!(cluster.run(&["logs", job]).ok() == wanted && run(&old, &["logs", job]) == wanted);
}
