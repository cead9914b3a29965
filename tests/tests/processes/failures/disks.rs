//! Tests masters with full disks.
//!
//! Leadership moves to a master with free space. A single master refuses requests that need more
//! space, with a clear error. Work resumes once space is freed.

use std::fs;

use client::logic::jobs::{JobSelector, Submission};
use client::{Client, ClientError};
use cluster_tests::wait::until;
use cluster_tests::{Need, has};
use proto::description::{JobDescription, Program, Runtime};
use proto::ids::JobId;
use proto::status::JobState;
use proto::time::Duration;

use crate::support::cluster::{Cluster, Frozen, LONG};
use crate::support::small_disk::SmallDisk;

/// Enough for two log files. Once the rest is filled, there is no space for another.
const DISK: &str = "80m";

/// More submissions than fit in half a log file.
const SUBMISSIONS: usize = 600;

/// Starts a cluster whose masters have small disks. The disks are unmounted after it stops.
fn cluster(masters: usize) -> (Cluster, Vec<SmallDisk>) {
    let cluster = Cluster::home_in(&std::env::temp_dir());
    let number = masters.to_string();
    cluster.dev(&["--masters", &number, "--balancers", "1", "--storage", "1"]).ok();
    let names: Vec<String> = cluster.tier("master").into_iter().map(|it| it.name).collect();
    cluster.stop();
    let disks =
        names.iter().map(|name| SmallDisk::under(&cluster.folder().join(name), DISK)).collect();
    cluster.dev(&[]).ok();
    for words in ["the disk is full", "a snapshot could not be written"] {
        cluster.allow_warning(words);
    }
    (cluster, disks)
}

/// Returns a submission with a large log entry.
fn large(job: JobId) -> Submission {
    let mut script = b"#!/bin/sh\nexit 0\n# ".to_vec();
    script.resize(28 << 10, b'x');
    let runtime = Runtime::Command { program: Program::Inline, arguments: Vec::new() };
    Submission::new(job, &JobDescription::new(runtime), 1, script).expect("not too long")
}

fn client(cluster: &Cluster, timeout: Duration) -> Client {
    let addresses = cluster.tier("master").into_iter().map(|it| it.address).collect();
    let mut client = Client::connect(addresses).expect("a client");
    client.set_timeout(timeout);
    client
}

/// Submits jobs until `ends` returns true or an error occurs. Returns the acknowledged jobs.
fn submit_until(
    client: &Client,
    seed: u64,
    mut ends: impl FnMut(usize) -> bool,
) -> (Vec<JobId>, Result<(), ClientError>) {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut acknowledged = Vec::new();
    while !ends(acknowledged.len()) {
        let job = JobId(random.u128(..));
        match client.submit(large(job)) {
            Ok(_) => acknowledged.push(job),
            Err(error) => return (acknowledged, Err(error)),
        }
    }
    (acknowledged, Ok(()))
}

#[track_caller]
fn assert_done(client: &Client, jobs: &[JobId]) {
    for &job in jobs {
        let state = || client.status(JobSelector::Id(job)).ok().map(|it| it.state);
        assert_eq!(until("its end", LONG, || state().filter(|it| it.is_final())), JobState::Done);
    }
}

#[test]
fn a_single_master_reports_a_full_disk_loses_nothing_and_recovers() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, disks) = cluster(1);
    let first = cluster.submit(&["--noop", "3"]);
    cluster.run(&["wait", &first]).ok();
    let filler = disks[0].fill();
    let client = client(&cluster, Duration::from_secs(5));
    let (jobs, refused) = submit_until(&client, 1, |count| count > SUBMISSIONS);
    let refused = refused.expect_err("there is no room for so many").to_string();
    println!("{} were acknowledged, then: {refused}", jobs.len());
    assert!(refused.starts_with("the masters' disk is full: "), "{refused}");
    let said = cluster.run(&["submit", "--noop", "3"]);
    assert_eq!(said.exit, 1, "{said:?}");
    assert!(said.stderr.starts_with("error: the masters' disk is full: free space"), "{said:?}");
    // Requests that free space still succeed, and so do reads.
    cluster.run(&["forget", &first]).ok();
    assert_ne!(cluster.run(&["status", &first]).exit, 0);
    assert!(jobs.iter().all(|job| client.status(JobSelector::Id(*job)).unwrap().task_count == 1));
    fs::remove_file(filler).expect("it is there");
    until("room", LONG, || {
        cluster
            .log(&cluster.leader("master").name)
            .contains("has room for the log again")
            .then_some(())
    });
    assert_done(&client, &jobs);
    let job = cluster.submit(&["--noop", "3"]);
    cluster.run(&["wait", &job]).ok();
}

#[test]
fn a_leader_with_a_full_disk_hands_over_and_jobs_continue() {
    if !has(Need::Root) {
        return;
    }
    let (cluster, disks) = cluster(3);
    let full = cluster.leader("master");
    let disk =
        disks.iter().find(|disk| disk.folder().ends_with(&full.name)).expect("a disk of its own");
    let filler = disk.fill();
    let client = client(&cluster, LONG);
    let moved = || cluster.leader("master").name != full.name;
    let (mut jobs, went) = submit_until(&client, 2, |count| {
        assert!(count <= SUBMISSIONS, "leadership does not move");
        count % 20 == 19 && moved()
    });
    went.expect("all are accepted");
    // The old leader's disk fills completely and it stops following. The others continue.
    let (more, went) = submit_until(&client, 3, |count| count >= SUBMISSIONS);
    went.expect("all are accepted");
    jobs.extend(more);
    assert!(moved());
    fs::remove_file(filler).expect("it is there");
    until("room", LONG, || {
        cluster.log(&full.name).contains("has room for the log again").then_some(())
    });
    assert_done(&client, &jobs);
    // The old leader votes again: with another master frozen, a majority needs it.
    let leader = cluster.leader("master");
    let _frozen = Frozen::freeze(leader.pid.expect("it runs"));
    let job = cluster.submit(&["--noop", "3"]);
    cluster.run(&["wait", &job]).ok();
}
