//! Runs scripts in a project's folder, with a state folder of their own.

use crate::support::cluster::Cluster;

/// The script ends when the servers of its killed runs have ended by themselves, and have removed their data.
const BEGINNING: &str = r#"TOP=$PWD; export XDG_STATE_HOME=$PWD/state LC_ALL=C
await() { until "$@" >/dev/null 2>&1; do sleep 0.05; done; }
has_no_servers() { ! ls -d $TOP/state/remuda/run/machines/*/*/cluster; }
trap 'jobs -p | xargs -r kill 2>/dev/null || :; await has_no_servers' EXIT
run() { remuda run $WHERE "$@"; }
mkdir -p project; cd project
"#;

/// Asserts that a script prints exactly `wanted`. Its function `run` passes `flags`.
#[track_caller]
pub(super) fn prints(cluster: &Cluster, flags: &str, script: &str, wanted: &str) {
    cluster.prints(&format!("WHERE=\"{flags}\"; {BEGINNING}{script}"), wanted);
}
