//! Tests `remuda lock`, `Client::lock` and `remuda kv` on real clusters.

use client::{Client, LockMode, LockStatus};
use proto::time::Duration;

use crate::support::cluster::{Cluster, Frozen, kill};

/// A shell function that waits for a file. `Cluster::shell` limits the time.
const AWAIT: &str = "await() { until [ -s $1 ]; do sleep 0.05; done; }\n";

fn client(cluster: &Cluster) -> Client {
    Client::connect(cluster.tier("master").into_iter().map(|it| it.address).collect())
        .expect("a client")
}

#[test]
fn commands_under_a_lock_run_one_at_a_time_with_rising_tokens() {
    let cluster = Cluster::small();
    let script = r#"echo 0 >count
for i in $(seq 12); do
  remuda lock count -- sh -c 'n=$(cat count); sleep 0.05; echo $((n + 1)) >count; echo $REMUDA_LOCK_TOKEN >>tokens' &
done
wait; sort -nuc tokens; cat count"#;
    cluster.prints(script, "12\n");
    cluster.prints("run -- sh -c \"$(which remuda) lock count -- echo in a task\"", "in a task\n");
    cluster.prints("echo in | remuda lock a -- sh -c 'cat; exit 7' || echo $?", "in\n7\n");
    cluster.says("remuda lock a -- ./missing", 1, "cannot start ./missing");
    cluster.says("remuda lock a ls", 2, "lock NAME -- ls");
    cluster.says("remuda lock '' -- true", 2, "1 to 255 bytes");
    cluster.says("remuda lock a --wait 0 -- remuda lock a --wait 0 -- true", 1, "did not run");
    cluster.prints("remuda lock a --shared -- remuda lock a --shared --wait 0 -- echo 2", "2\n");
    let signalled = "remuda lock a -- sh -c 'trap \"exit 9\" TERM; echo >began; \
                     while :; do sleep 0.1; done' &\nawait began; kill $!; wait $! || echo $?";
    cluster.prints(&format!("{AWAIT}{signalled}; remuda lock a --wait 0 -- true"), "9\n");
}

#[test]
fn a_waiting_writer_holds_back_new_readers() {
    let cluster = Cluster::small();
    let client = client(&cluster);
    let queued = |mode| {
        let lock = client.begin_lock("a", mode).unwrap();
        while lock.wait_for(Duration::from_millis(10)).unwrap() == LockStatus::Requested {}
        assert_eq!(lock.token(), None);
        lock
    };
    let reader = client.lock("a", LockMode::Shared).unwrap();
    let (writer, late) = (queued(LockMode::Exclusive), queued(LockMode::Shared));
    let first = reader.token().unwrap();
    drop(reader);
    writer.wait_for(Duration::from_secs(60)).unwrap();
    let second = writer.token().unwrap();
    assert_eq!(late.wait_for(Duration::from_millis(600)).unwrap(), LockStatus::Waiting);
    drop(writer);
    late.wait_for(Duration::from_secs(60)).unwrap();
    assert!(first < second && second < late.token().unwrap());
}

#[test]
fn a_lock_outlives_the_leader_and_that_of_a_killed_holder_expires() {
    let cluster = Cluster::start(&["--masters", "3", "--storage", "1", "--workers", "1"]);
    let kept = client(&cluster).lock("kept", LockMode::Exclusive).unwrap();
    let token = kept.token().unwrap();
    let holder =
        "remuda lock dead -- sh -c 'echo $$ >pid; exec sleep 100' &\nawait pid; kill -9 $!";
    cluster.prints(&format!("{AWAIT}{holder}"), "");
    kill(cluster.leader("master").pid.unwrap());
    cluster.says("remuda lock dead --wait 0 -- true", 1, "another client has the lock");
    // The new leader counts ten seconds, so by then `kept` has needed renewals from it.
    cluster.prints(
        "remuda lock dead --wait 60s -- sh -c '! grep -s sleep /proc/$(cat pid)/cmdline'",
        "",
    );
    assert_eq!(kept.token(), Some(token));
    cluster.says("remuda lock kept --wait 0 -- true", 1, "another client has the lock");
}

#[test]
fn a_command_and_its_children_are_killed_when_the_lock_is_lost() {
    let cluster = Cluster::small();
    let master = cluster.leader("master").pid.unwrap();
    let holder = "(remuda lock a -- sh -c '(setsid sleep 100 & echo $! >pid); sleep 100' \
                  || echo $? >code) >said 2>&1 &\nawait pid";
    cluster.prints(&format!("{AWAIT}{holder}"), "");
    let frozen = Frozen::freeze(master);
    let ended = "await code; cat code; grep -c 'was lost' said; ! test -e /proc/$(cat pid)";
    cluster.prints(&format!("{AWAIT}{ended}"), "1\n1\n");
    drop(frozen);
    cluster.prints("remuda lock a --wait 60s -- echo free", "free\n");
}

#[test]
fn keys_change_together_or_not_at_all() {
    let cluster = Cluster::small();
    cluster.prints("remuda kv put ab -5; remuda kv get ab", "-5");
    cluster.says("remuda kv get a", 1, "does not exist");
    let binary = "printf 'x\\0\\377\\r\\n' >v; remuda kv put b --file v; remuda kv put c - <v";
    cluster.prints(&format!("{binary}; remuda kv get b | cmp - v; remuda kv get c | cmp - v"), "");
    cluster.says("remuda kv txn --if b=0 --put a=1 --delete c", 1, "nothing was changed");
    let keys = "remuda kv list | awk 'NR > 1 { print $1, $3 }'";
    cluster.prints(keys, "ab -5\nb 0x7800ff0d0a\nc 0x7800ff0d0a\n");
    let change = "v=$(remuda kv txn --if a=0 --put a=x=y --delete b --delete c)\n\
                  remuda kv txn --if a=$v --put d=1 >/dev/null; remuda kv delete ab; remuda kv delete ab";
    cluster.prints(&format!("{change}; {keys}"), "a x=y\nd 1\n");
    let many =
        "for i in 1 2 3; do remuda kv txn $(seq --format=--put=n/$i/%g= 500) >/dev/null; done";
    cluster.prints(&format!("{many}; remuda kv list n/ | wc -l"), "1501\n");
    for (script, words) in [
        ("yes | remuda kv put a -", "at most 16384 bytes"),
        ("remuda kv put a=1 2", "without ="),
        ("remuda kv txn --put a", "put = after the key"),
        ("remuda kv txn --if a=x --put a=1", "a version is a number"),
        ("remuda kv txn --put a=1 --delete a", "changed twice"),
        ("remuda kv txn $(seq --format=--put=%g=1 5000)", "too large"),
    ] {
        cluster.says(script, 2, words);
    }
}
