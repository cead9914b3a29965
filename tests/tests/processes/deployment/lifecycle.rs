//! Tests that local clusters start, are discovered, coexist, and stop without leaving anything
//! behind.

use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, LONG, kill, runs, watch_end};
use crate::support::ports::Ports;

const SMALL: &[&str] =
    &["--masters", "1", "--balancers", "1", "--storage", "1", "--workers", "1", "--slots", "1"];

#[test]
fn a_cluster_lists_its_processes_and_stops_all_of_them() {
    let cluster = Cluster::start(&[]);
    let listed = cluster.status();
    let count = |tier: &str| listed.iter().filter(|it| it.tier == tier).count();
    assert_eq!(["master", "storage", "balancer", "worker"].map(count), [3, 3, 2, 2], "{listed:#?}");
    for tier in ["master", "balancer"] {
        let leaders = listed.iter().filter(|it| it.tier == tier && it.leads).count();
        assert_eq!(leaders, 1, "{tier}: {listed:#?}");
    }
    for it in &listed {
        assert!(it.pid.is_some_and(runs) && it.starts == 1, "{it:?}");
        assert!(it.address.starts_with("ipc:///tmp/remuda-"), "{it:?}");
    }
    // The masters know the same nodes under the same addresses.
    let nodes = cluster.run(&["nodes", "--json"]).json();
    for it in &listed {
        let known = nodes.as_array().unwrap().iter().find(|node| node["node"] == it.node.as_str());
        assert_eq!(known.unwrap()["address"], it.address.as_str());
    }
    let has_supervisor_ended = watch_end(cluster.supervisor().unwrap());
    let watched = Vec::from_iter(listed.iter().map(|it| (it, watch_end(it.pid.unwrap()))));
    cluster.stop();
    assert!(has_supervisor_ended());
    for (it, has_ended) in watched {
        assert!(has_ended(), "{it:?}");
    }
    let registry = cluster.place().join("run/remuda");
    assert_eq!(std::fs::read_dir(registry).unwrap().count(), 0);
    let stopped = cluster.run(&["jobs"]);
    assert_eq!(stopped.exit, 3, "{stopped:?}");
    assert!(stopped.stderr.contains("\n\nhint: start it: remuda dev"), "{stopped:?}");
}

#[test]
fn the_processes_end_with_their_supervisor_and_the_folder_can_be_used_again() {
    let cluster = Cluster::start(SMALL);
    let job = cluster.submit(&["--noop", "--array", "0-9", "--wait"]);
    let pids: Vec<u32> = cluster.status().iter().filter_map(|it| it.pid).collect();
    kill(cluster.supervisor().unwrap());
    until("the end of all processes", LONG, || pids.iter().all(|pid| !runs(*pid)).then_some(()));
    cluster.dev(&[]).ok();
    assert_eq!(cluster.job(&job)["state"], "done");
}

#[test]
fn a_dead_process_is_restarted_unless_restarts_are_disabled() {
    let cluster = Cluster::start(SMALL);
    let before = &cluster.tier("storage")[0];
    kill(before.pid.unwrap());
    let after = until("a second start", LONG, || {
        cluster.tier("storage").into_iter().find(|it| it.starts == 2 && it.pid.is_some())
    });
    assert_eq!((&after.node, &after.address), (&before.node, &before.address));
    cluster.stop();
    cluster.dev(&["--no-restart"]).ok();
    kill(cluster.tier("storage")[0].pid.unwrap());
    let dead = until("a dead process", LONG, || {
        cluster.tier("storage").into_iter().find(|it| it.pid.is_none())
    });
    assert_eq!(dead.starts, 1);
}

#[test]
fn a_cluster_folder_refuses_a_second_start_and_another_shape() {
    let cluster = Cluster::start(SMALL);
    let second = cluster.dev(&[]);
    assert_eq!(second.exit, 2, "{second:?}");
    assert!(second.stderr.contains("runs already, by process"), "{second:?}");
    let other = cluster.dev(&["--masters", "3"]);
    assert_eq!(other.exit, 2, "{other:?}");
    cluster.stop();
    let other = cluster.dev(&["--masters", "3"]);
    assert_eq!(other.exit, 2, "{other:?}");
    assert!(other.stderr.contains("made with 1 x master"), "{other:?}");
}

#[test]
fn a_data_folder_and_a_socket_have_one_daemon() {
    a_second_daemon_is_refused(&Cluster::start(SMALL));
}

#[test]
fn a_data_folder_and_a_port_have_one_daemon() {
    let ports = Ports::claim();
    let first = ports.first.to_string();
    a_second_daemon_is_refused(&Cluster::start(&[SMALL, &["--tcp", &first]].concat()));
}

fn a_second_daemon_is_refused(cluster: &Cluster) {
    let storage = &cluster.tier("storage")[0];
    let running = cluster.folder().join("storage-1/storage.toml");
    let text = std::fs::read_to_string(&running).expect("its configuration");
    let second = cluster.run(&["serve", "storage", "--config", running.to_str().expect("UTF-8")]);
    assert_eq!(second.exit, 1, "{second:?}");
    let holder = format!("is in use by process {}", storage.pid.expect("it runs"));
    assert!(second.stderr.contains(&holder), "{second:?}");
    let other = cluster.place().join("other.toml");
    std::fs::write(&other, text.replace(".remuda/storage-1", ".remuda/another")).expect("written");
    let second = cluster.run(&["serve", "storage", "--config", other.to_str().expect("UTF-8")]);
    assert_eq!(second.exit, 1, "{second:?}");
    let port = format!("bind {}: Address already in use", storage.address);
    assert!(second.stderr.contains(&port), "{second:?}");
    // The original daemons are unaffected.
    cluster.submit(&["--noop", "--wait"]);
    assert_eq!(cluster.tier("storage")[0].starts, 1);
}

#[test]
fn two_clusters_coexist_and_a_command_must_choose_one() {
    let cluster = Cluster::home();
    let start =
        |folder: &str| cluster.run(&[&["dev", "--detach", "--dir", folder], SMALL].concat()).ok();
    let addresses = [start("one"), start("two")];
    assert_ne!(addresses[0], addresses[1]);
    let ended = Ended { cluster: &cluster, folders: ["one", "two"] };
    let guess = cluster.run(&["jobs"]);
    assert_eq!(guess.exit, 2, "{guess:?}");
    for folder in ["one", "two"] {
        assert!(guess.stderr.contains(&format!("/{folder}")), "{guess:?}");
    }
    let submit = |place: &str, name: &str| {
        let said =
            cluster.run(&["submit", "--noop", "--wait", "--name", name, "--cluster", place]).ok();
        said.trim().to_owned()
    };
    let jobs = [submit("one", "a"), submit(addresses[1].trim(), "b")];
    for (folder, job) in ["one", "two"].iter().zip(&jobs) {
        let listed = cluster.run(&["jobs", "--json", "--cluster", folder]).json();
        let listed = listed.as_array().unwrap();
        assert_eq!(listed.len(), 1);
        assert_eq!(listed[0]["job"], job.as_str());
    }
    // Once one cluster has stopped, commands use the other by default.
    cluster.run(&["dev", "stop", "--dir", "one"]).ok();
    let listed = cluster.run(&["jobs", "--json"]).json();
    assert_eq!(listed[0]["job"], jobs[1].as_str());
    drop(ended);
}

/// A guard that stops both clusters, even if the test fails.
struct Ended<'a> {
    cluster: &'a Cluster,
    folders: [&'a str; 2],
}

impl Drop for Ended<'_> {
    fn drop(&mut self) {
        for folder in self.folders {
            let _ = self.cluster.command(&["dev", "stop", "--dir", folder]).output();
        }
    }
}

#[test]
fn a_copy_of_a_local_cluster_runs_only_while_the_original_is_stopped() {
    let cluster = Cluster::small();
    let ports = crate::support::ports::Ports::claim();
    let script = format!(
        "trap 'remuda dev stop --dir copy' EXIT
         remuda kv put word kept; remuda dev stop; cp -a .remuda copy
         for flags in '' '--tcp {}'; do
             remuda dev --detach --dir copy $flags >&2; remuda kv put --cluster copy word changed
             remuda dev --detach 2>&1 | grep -c 'a copy of this cluster runs in .*/copy'
             remuda dev stop --dir copy
         done
         remuda dev --detach >&2; remuda kv get word",
        ports.first
    );
    cluster.prints(&script, "1\n1\nkept");
}

#[test]
fn a_local_cluster_starts_with_all_votes_or_without_a_damaged_master() {
    let cluster = Cluster::start(&["--storage", "1", "--workers", "1"]);
    cluster.prints("remuda cluster masters | grep -c 'voter\\|leader'; remuda health >&2", "3\n");
    let damage = "remuda kv put word kept; remuda dev stop
        for file in $(find .remuda/master-2/consensus -type f -size +1); do
            printf XXXXXXXX | dd of=$file bs=1 seek=200 conv=notrunc status=none
        done; remuda dev --detach";
    cluster.says(damage, 0, "the cluster runs without master-2");
    cluster.prints("remuda kv get word", "kept");
}

#[test]
fn git_ignores_the_folder_of_a_local_cluster() {
    let cluster = Cluster::start(SMALL);
    let rules = "grep -v '^#' .remuda/.gitignore";
    cluster.prints(rules, "*\n");
    for removed in [".gitignore", "*"] {
        cluster.shell(&format!("remuda dev stop; rm -rf .remuda/{removed}")).ok();
        cluster.run(&[&["dev", "--detach"], SMALL].concat()).ok();
        cluster.prints(rules, "*\n");
    }
}

#[test]
fn a_cluster_outside_the_search_root_must_be_named() {
    let cluster = Cluster::start(SMALL);
    // The cluster is both in a parent folder and the only one that runs.
    let inside = "mkdir -p inner; cd inner; export REMUDA_SEARCH_ROOT=$PWD; remuda jobs";
    assert!(cluster.shell(inside).stderr.contains("no cluster is named"));
    cluster.shell(&format!("{inside} --cluster ..")).ok();
}
