//! Background jobs for tests that disturb a cluster. The tasks are short, some fail, and every
//! outcome is known in advance.

use cluster_tests::wait::until;
use proto::description::Noop;
use proto::time::Duration;

use crate::jobs::plain::assert_runs;
use crate::support::cluster::{Cluster, CommandOutput, LONG};
use crate::support::islands::NamespacedCluster;

/// Tasks that take 2 to 6 ms, of which some fail.
const NOOP: Noop = Noop {
    seed: 11,
    shortest: Duration::from_micros(2_000),
    longest: Duration::from_micros(6_000),
    failed_per_million: 50_000,
    output_bytes: 0,
};

const FLAGS: &[&str] = &[
    "--noop",
    "11",
    "--noop-shortest",
    "2000",
    "--noop-longest",
    "6000",
    "--noop-failed",
    "50000",
];

/// A cluster against which a test can run commands.
pub(crate) trait Commands {
    /// Runs a command to completion.
    fn said(&self, arguments: &[&str]) -> CommandOutput;
}

impl Commands for Cluster {
    #[track_caller]
    fn said(&self, arguments: &[&str]) -> CommandOutput {
        self.run(arguments)
    }
}

impl Commands for NamespacedCluster {
    #[track_caller]
    fn said(&self, arguments: &[&str]) -> CommandOutput {
        self.run(arguments)
    }
}

/// Submits a job of [`NOOP`] tasks.
#[track_caller]
pub(crate) fn submit(cluster: &impl Commands, task_count: u64) -> String {
    let array = format!("0-{}", task_count - 1);
    let submit = ["submit", "--array", &array];
    cluster.said(&[&submit, FLAGS].concat()).ok().trim().to_owned()
}

/// Returns the numbers of a job's finished tasks and of all its tasks.
#[track_caller]
fn counts(cluster: &impl Commands, job: &str) -> (u64, u64) {
    let it = cluster.said(&["status", job, "--json"]).json();
    let count = |key: &str| it[key].as_u64().unwrap_or_default();
    (count("done") + count("failed"), count("tasks"))
}

/// Returns the number of a job's finished tasks.
#[track_caller]
pub(crate) fn ended(cluster: &impl Commands, job: &str) -> u64 {
    counts(cluster, job).0
}

/// Waits until some tasks have finished, and asserts that the job is not nearly done.
#[track_caller]
pub(crate) fn until_it_works(cluster: &impl Commands, job: &str) {
    until("the first outcomes", LONG, || {
        let (ended, all) = counts(cluster, job);
        assert!(ended * 5 < all * 4, "what is done to it comes too late: {ended} of {all}");
        (ended > 0).then_some(())
    });
}

/// Waits until more than `before` tasks have finished, or all of them.
#[track_caller]
pub(crate) fn until_it_goes_on(cluster: &impl Commands, job: &str, before: u64, longest: Duration) {
    until("more outcomes", longest, || {
        let (ended, all) = counts(cluster, job);
        (ended > before || ended == all).then_some(())
    });
}

/// Waits for a job to finish and checks all outcomes.
#[track_caller]
pub(crate) fn assert_ends(cluster: &impl Commands, job: &str, task_count: u64) {
    let waited = cluster.said(&["wait", job]);
    assert_eq!(waited.exit, 1, "{waited:?}");
    assert_runs(&cluster.said(&["tasks", job, "--json"]).json(), &NOOP, task_count);
}
