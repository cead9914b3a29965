//! Tests access control on a local cluster, and masters that move to other addresses.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use cluster_tests::needs::{Need, has};
use cluster_tests::wait::until;

use crate::support::cluster::{Cluster, CommandOutput, LONG, is_closed_run, kill, program};
use crate::support::ports::Ports;

const NOBODY: u32 = 65_534;

#[test]
fn another_user_cannot_submit_to_a_local_cluster_or_read_its_folder() {
    if !has(Need::Root) {
        return;
    }
    let cluster = Cluster::home_in(Path::new("/var/tmp"));
    fs::set_permissions(cluster.place(), fs::Permissions::from_mode(0o755)).unwrap();
    cluster.dev(&["--masters", "1", "--storage", "1", "--balancers", "1", "--workers", "1"]).ok();
    let copy = cluster.place().join("remuda");
    assert!(Command::new("cp").arg(program()).arg(&copy).status().unwrap().success());
    let as_nobody = |arguments: &[&str]| {
        let mut command = Command::new(&copy);
        command.args(arguments).current_dir(cluster.place()).env_clear().uid(NOBODY).gid(NOBODY);
        CommandOutput::of(command.output().unwrap())
    };
    let master = cluster.tier("master").remove(0).address;
    assert_eq!(as_nobody(&["submit", "--cluster", &master, "--", "true"]).exit, 3);
    assert_eq!(cluster.run(&["jobs", "--json", "--cluster", &master]).ok().trim(), "[]");
    for arguments in [&["jobs"][..], &["jobs", "--cluster", ".remuda"], &["dev"], &["dev", "stop"]]
    {
        let said = as_nobody(arguments);
        assert!(said.exit == 2 && said.stderr.contains("another user"), "{arguments:?}: {said:?}");
    }
    let sockets = Path::new(master.strip_prefix("ipc://").unwrap()).parent().unwrap();
    for folder in [sockets, &cluster.folder()] {
        assert_eq!(fs::metadata(folder).unwrap().mode() & 0o777, 0o700);
    }
    cluster.stop();
    assert!(!sockets.exists());

    // Another user takes the name of the socket folder while the cluster is stopped.
    let name = sockets.file_name().unwrap();
    let taken = tempfile::Builder::new().prefix(name).rand_bytes(0).tempdir_in("/tmp").unwrap();
    std::os::unix::fs::chown(taken.path(), Some(NOBODY), None).unwrap();
    assert!(!cluster.dev(&[]).ok().contains(&master));
    cluster.submit(&["--wait", "--", "true"]);
}

#[test]
fn a_cluster_moves_from_sockets_to_ports_and_back_and_keeps_its_jobs() {
    let ports = Ports::claim();
    let cluster = Cluster::start(&["--workers", "1"]);
    let job = cluster.submit(&["--wait", "--", "echo", "before"]);
    cluster.stop();
    let in_use = cluster.dev(&["--tcp", &(ports.first - 1).to_string()]);
    assert!(in_use.exit == 2 && in_use.stderr.contains("cannot listen on port"), "{in_use:?}");
    let first = ports.first.to_string();
    for (flags, address) in
        [(&["--tcp", &first][..], format!("tcp://127.0.0.1:{first},")), (&[], "ipc://".into())]
    {
        let said = cluster.dev(flags);
        let is_exposed = !flags.is_empty() && !is_closed_run();
        assert_eq!(said.stderr.contains("every user of this machine"), is_exposed);
        assert!(said.ok().starts_with(&address));
        assert_eq!(cluster.run(&["logs", &job]).ok(), "before\n");
        cluster.submit(&["--wait", "--", "echo", "after"]);
        cluster.stop();
    }
}

/// Only the moved master's own configuration contains its new address.
#[test]
fn masters_that_move_one_by_one_are_found_by_all_nodes_and_clients() {
    let ports = Ports::claim();
    let cluster = Cluster::start(&["--workers", "1"]);
    let storage = cluster.tier("storage").remove(0).address;
    for (master, port) in cluster.tier("master").into_iter().zip(ports.first..) {
        let moved = format!("tcp://127.0.0.1:{port}");
        let config = cluster.folder().join(&master.name).join("master.toml");
        fs::write(
            &config,
            fs::read_to_string(&config)
                .unwrap()
                .replace(&format!("{}\"", master.address), &format!("{moved}\"")),
        )
        .unwrap();
        kill(master.pid.unwrap());
        until("the new address in the roster", LONG, || {
            cluster
                .run(&["nodes", "--json", "--cluster", &cluster.through(&moved)])
                .stdout
                .contains(&moved)
                .then_some(())
        });
        let job = cluster.submit(&[
            "--cluster",
            &cluster.through(&storage),
            "--wait",
            "--",
            "echo",
            &moved,
        ]);
        assert_eq!(
            cluster.run(&["logs", "--cluster", &cluster.through(&moved), &job]).ok().trim(),
            moved
        );
    }
}
