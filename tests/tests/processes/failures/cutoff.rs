//! Tests network partitions that cut a node off from all nodes or from one tier.
//!
//! Work must continue without the node, the node must rejoin on its own, and every outcome must be
//! correct.

use std::io::Read;
use std::process::Stdio;

use cluster_tests::wait::until;
use proto::description::Noop;
use proto::time::Duration;

use crate::failures::failover_storage::size;
use crate::jobs::plain::assert_runs;
use crate::support::cluster::{LONG, program};
use crate::support::islands::NamespacedCluster;
use crate::support::work::{assert_ends, ended, submit, until_it_goes_on};

/// How long a cluster may take to make progress again.
const RECOVERY: Duration = Duration::from_secs(20);

/// Enough tasks for one or two seconds of work.
const TASKS: u64 = 1_500;

/// Cuts a machine off from `others` during a job, and heals the partition after the job.
#[track_caller]
fn strike(islands: &NamespacedCluster, one: &str, others: &[&str]) {
    let job = submit(islands, TASKS);
    until("the first outcomes", LONG, || (ended(islands, &job) > 0).then_some(()));
    islands.network.cut(one, others);
    let before = ended(islands, &job);
    until_it_goes_on(islands, &job, before, RECOVERY);
    assert_ends(islands, &job, TASKS);
    islands.network.heal(one);
}

#[test]
fn jobs_survive_a_partition_of_any_node_and_the_node_rejoins() {
    let Some(islands) = NamespacedCluster::start("") else { return };
    let everybody = islands.all(&["master", "storage", "balancer", "worker", "client"]);
    // Cut off from the other masters only. Its peers must switch to the new leader.
    let leader = islands.leader("master");
    strike(&islands, leader, &islands.all(&["master"]));
    // Cut off from all nodes at once.
    let leader = islands.leader("master");
    strike(&islands, leader, &everybody);
    strike(&islands, "worker-1", &everybody);
    // Primaries that reach only some tiers. The second starts from the state that the first left.
    let primary = islands.leader("balancer");
    strike(&islands, primary, &islands.all(&["master"]));
    assert_ne!(islands.leader("balancer"), primary, "another one dispatches now");
    until("the one that was cut off", LONG, || {
        (islands.log(primary).matches("does not dispatch").count() > 1).then_some(())
    });
    let primary = islands.leader("balancer");
    strike(&islands, primary, &islands.all(&["worker"]));
    assert_ne!(islands.leader("balancer"), primary, "another one dispatches now");
    strike(&islands, "storage-2", &everybody);
    // All nodes are back and working.
    let job = submit(&islands, 300);
    assert_ends(&islands, &job, 300);
    until("all workers at work", LONG, || {
        let job = submit(&islands, 300);
        assert_ends(&islands, &job, 300);
        let nodes = islands.nodes();
        (nodes.len() == everybody.len() - 1).then_some(())
    });
}

#[test]
fn reads_and_writes_go_on_while_a_storage_node_is_cut_off() {
    let Some(islands) = NamespacedCluster::start("") else { return };
    let mut random = fastrand::Rng::with_seed(1);
    let mut content = vec![0; 40 << 20];
    random.fill(&mut content);
    std::fs::write(islands.place().join("first"), &content).unwrap();
    let everybody = islands.all(&["master", "storage", "balancer", "worker", "client"]);
    let source = islands.run(&["put", "first"]).ok();
    let mut command = islands.command(&["cat", source.trim()]);
    let mut reader = command.stdout(Stdio::piped()).spawn().unwrap();
    let mut stdout = reader.stdout.take().unwrap();
    let mut bytes = vec![0; 1 << 20];
    stdout.read_exact(&mut bytes).unwrap();
    islands.network.cut("storage-1", &everybody);
    stdout.read_to_end(&mut bytes).unwrap();
    assert!(reader.wait().unwrap().success());
    assert!(bytes == content, "what was read");
    // Files written meanwhile are readable without the node.
    content.rotate_left(1);
    std::fs::write(islands.place().join("second"), &content).unwrap();
    let source = islands.run(&["put", "second"]).ok();
    islands.run(&["get", source.trim(), "copy"]).ok();
    assert!(std::fs::read(islands.place().join("copy")).unwrap() == content, "what was written");
    islands.network.heal("storage-1");
}

#[test]
fn a_write_loses_nothing_if_a_storage_node_is_cut_off_during_it() {
    let Some(islands) = NamespacedCluster::start("") else { return };
    let mut random = fastrand::Rng::with_seed(2);
    let mut content = vec![0; 40 << 20];
    random.fill(&mut content);
    std::fs::write(islands.place().join("file"), &content).unwrap();
    // The client sends each byte twice, so the upload takes several seconds.
    islands.network.slow_down(160_000);
    let everybody = islands.all(&["master", "storage", "balancer", "worker", "client"]);
    let folder = islands.place().join("storage-2");
    let before = size(&folder);
    let mut writer = islands.command(&["put", "file"]).stdout(Stdio::piped()).spawn().unwrap();
    until("the first blocks of the file", LONG, || (size(&folder) > before).then_some(()));
    islands.network.cut("storage-2", &everybody);
    assert!(writer.try_wait().unwrap().is_none(), "it was cut off amid the write");
    let mut source = String::new();
    writer.stdout.take().unwrap().read_to_string(&mut source).unwrap();
    assert!(writer.wait().unwrap().success());
    // Each block is on two nodes, so the file is readable without any one of them.
    for without in [Some("storage-2"), None, Some("storage-1"), Some("storage-3")] {
        islands.network.heal("storage-2");
        if let Some(node) = without {
            islands.network.cut(node, &everybody);
        }
        islands.run(&["get", source.trim(), "copy"]).ok();
        let copy = islands.place().join("copy");
        assert!(std::fs::read(&copy).unwrap() == content, "without {without:?}");
        std::fs::remove_file(copy).unwrap();
        without.iter().for_each(|node| islands.network.heal(node));
    }
}

#[test]
#[ignore = "make test-long"]
fn many_readers_of_one_file_on_slow_links_get_it_about_once() {
    const READERS: u64 = 24;
    const BYTES: u64 = 5 << 20;
    let Some(islands) = NamespacedCluster::start("") else { return };
    let mut content = vec![0; BYTES as usize];
    fastrand::Rng::with_seed(3).fill(&mut content);
    std::fs::write(islands.place().join("file"), &content).unwrap();
    islands.run(&["put", "file", "shared"]).ok();
    islands.network.slow_down(150_000);
    let read = |_| {
        // With the nodes' folders in sight, a client would read the blocks from there.
        let script = "mount -t tmpfs none $PWD && exec \"$@\"";
        let mut command = islands.command_of("unshare", &["-m", "sh", "-c", script, "-"]);
        command.arg(program()).args(["cat", "name:shared"]).stdout(Stdio::piped()).spawn().unwrap()
    };
    for reader in (0..READERS).map(read).collect::<Vec<_>>() {
        assert!(reader.wait_with_output().unwrap().stdout == content);
    }
    let received = islands.network.received_bytes("client");
    assert!((READERS * BYTES..READERS * BYTES * 3 / 2).contains(&received), "{received}");
}

#[test]
fn another_worker_does_the_task_of_one_that_alone_is_cut_off_from_storage() {
    let Some(mut islands) = NamespacedCluster::start("") else { return };
    islands.kill("worker-2");
    islands.network.cut("worker-1", &islands.all(&["storage"]));
    // The first output is packed into a segment, and the second is a file of its own.
    let jobs = ["10", "100000"].map(|count| {
        let mark = islands.place().join(count);
        let script = format!("seq {count}; touch {}", mark.display());
        let job = islands.run(&["submit", "--", "sh", "-c", &script]).ok();
        until("the first attempt", LONG, || mark.exists().then_some(()));
        (job, count)
    });
    islands.begin("worker-2");
    for (job, count) in jobs {
        until("the second attempt", LONG.times(3), || {
            (ended(&islands, job.trim()) == 1).then_some(())
        });
        assert_eq!(islands.run(&["logs", job.trim(), "--stdout"]).ok().lines().last(), Some(count));
    }
}

#[test]
fn a_worker_stores_its_output_again_if_a_sweep_has_passed_it_during_a_pause() {
    let Some(mut islands) = NamespacedCluster::start("") else { return };
    islands.kill("worker-2");
    islands.network.slow_down(80_000);
    let folder = islands.place().join("storage-1");
    let before = size(&folder);
    // Only the first attempt can end.
    let script = "mkdir $0/first || sleep 900; head -c 60M /dev/urandom | tee $0/wanted";
    let job =
        islands.run(&["submit", "--", "sh", "-c", script, islands.place().to_str().unwrap()]).ok();
    until("the first blocks", LONG, || (size(&folder) > before + (8 << 20)).then_some(()));
    let paused = crate::support::cluster::Frozen::freeze(islands.pid("worker-1"));
    // A sweep needs a worker.
    islands.begin("worker-2");
    islands.run(&["ring", "sweep", "--wait"]).ok();
    drop(paused);
    until("the outcome", LONG.times(2), || (ended(&islands, job.trim()) == 1).then_some(()));
    islands.run(&["get", "job:last/0/stdout", "fetched"]).ok();
    let read = |name| std::fs::read(islands.place().join(name)).unwrap();
    assert!(read("fetched") == read("wanted"));
}

#[test]
fn slow_and_lossy_links_lose_nothing() {
    let Some(islands) = NamespacedCluster::start("") else { return };
    islands.network.lose(2);
    islands.network.slow_down(4_000);
    let job = submit(&islands, TASKS);
    assert_ends(&islands, &job, TASKS);
    let content: Vec<u8> = (0..600_000_u32).map(|it| (it % 251) as u8).collect();
    std::fs::write(islands.place().join("file"), &content).unwrap();
    let source = islands.run(&["put", "file"]).ok();
    islands.run(&["get", source.trim(), "copy"]).ok();
    assert!(std::fs::read(islands.place().join("copy")).unwrap() == content);
}

#[test]
fn a_restarted_master_catches_up_from_a_snapshot_while_jobs_run() {
    let Some(mut islands) = NamespacedCluster::start("snapshot_bytes = 65536") else { return };
    let leader = islands.leader("master");
    let away = islands.all(&["master"]).into_iter().find(|name| *name != leader).unwrap();
    islands.kill(away);
    // One task in a hundred fails, so that the outcomes do not compress into a few runs.
    let many = ["submit", "--noop", "5", "--noop-failed", "10000", "--array", "0-999999"];
    let job = islands.run(&many).ok();
    assert_eq!(islands.run(&["wait", job.trim()]).exit, 1);
    let noop = Noop { seed: 5, failed_per_million: 10_000, ..Noop::default() };
    let running = submit(&islands, 4 * TASKS);
    islands.begin(away);
    until("a snapshot of another member", LONG, || {
        islands.log(away).contains("another member's snapshot").then_some(())
    });
    assert_ends(&islands, &running, 4 * TASKS);
    // With another master dead, every commit needs the restarted one.
    let other = islands.all(&["master"]).into_iter().find(|name| *name != leader && *name != away);
    islands.kill(other.unwrap());
    let job_after = submit(&islands, 300);
    assert_ends(&islands, &job_after, 300);
    assert_runs(&islands.run(&["tasks", job.trim(), "--json"]).json(), &noop, 1_000_000);
}
