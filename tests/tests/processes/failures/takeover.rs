//! Tests that the two balancers of a group take over from each other while a job runs.

use cluster_tests::wait::until;
use serde_json::Value;

use crate::support::cluster::{Cluster, Frozen, LONG, Listed, kill};
use crate::support::work::{assert_ends, ended, submit, until_it_goes_on, until_it_works};

const SHAPE: &[&str] =
    &["--masters", "1", "--balancers", "2", "--workers", "2", "--slots", "2", "--no-restart"];

/// Parses the epoch from a line of a balancer's log.
fn epoch_in(line: &str) -> Option<u64> {
    let (_, behind) = line.split_once("dispatches in group 1 under epoch ")?;
    behind.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

/// Returns the epochs in which a balancer dispatched tasks, in log order.
fn epochs(cluster: &Cluster, name: &str) -> Vec<u64> {
    let log = cluster.log(name);
    log.lines().filter(|line| !line.contains("does not dispatch")).filter_map(epoch_in).collect()
}

/// Returns the primary and the auxiliary.
fn pair(cluster: &Cluster) -> (Listed, Listed) {
    let primary = cluster.leader("balancer");
    let balancers = cluster.tier("balancer");
    let other = balancers.into_iter().find(|it| it.name != primary.name);
    (primary, other.expect("a second balancer"))
}

/// Waits until a primary logs that it has an auxiliary.
#[track_caller]
fn until_paired(cluster: &Cluster, primary: &str) {
    until("an auxiliary", LONG, || {
        cluster.log(primary).contains("the primary has an auxiliary").then_some(())
    });
}

#[test]
fn a_job_continues_under_a_higher_epoch_when_the_primary_is_killed() {
    let cluster = Cluster::start(SHAPE);
    let (primary, other) = pair(&cluster);
    until_paired(&cluster, &primary.name);
    let job = submit(&cluster, 3_000);
    until_it_works(&cluster, &job);
    let before = epochs(&cluster, &primary.name);
    kill(primary.pid.expect("it runs"));
    assert_ends(&cluster, &job, 3_000);
    let after = epochs(&cluster, &other.name);
    assert!(after.last() > before.last(), "{before:?}, {after:?}");
    assert_eq!(cluster.leader("balancer").name, other.name);
    // The killed balancer returns as the auxiliary, and takes over when the new primary dies.
    cluster.start_again(&primary.name);
    until_paired(&cluster, &other.name);
    let job = submit(&cluster, 3_000);
    until_it_works(&cluster, &job);
    kill(other.pid.expect("it runs"));
    assert_ends(&cluster, &job, 3_000);
    assert!(epochs(&cluster, &primary.name).last() > after.last());
}

#[test]
fn a_primary_that_was_frozen_follows_the_one_that_took_over() {
    let cluster = Cluster::start(SHAPE);
    let (primary, other) = pair(&cluster);
    until_paired(&cluster, &primary.name);
    let job = submit(&cluster, 3_000);
    until_it_works(&cluster, &job);
    let frozen = Frozen::freeze(primary.pid.expect("it runs"));
    let before = ended(&cluster, &job);
    until_it_goes_on(&cluster, &job, before + 100, LONG);
    drop(frozen);
    assert_ends(&cluster, &job, 3_000);
    assert_eq!(cluster.leader("balancer").name, other.name);
    until_paired(&cluster, &other.name);
    let of_thawed = epochs(&cluster, &primary.name);
    let of_other = epochs(&cluster, &other.name);
    assert!(of_other.last() > of_thawed.last(), "{of_thawed:?}, {of_other:?}");
    let nodes: Value = cluster.run(&["nodes", "--json"]).json();
    assert!(nodes.to_string().contains(&primary.node), "it is still one of the nodes");
}
