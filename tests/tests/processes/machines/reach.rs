//! Tests addresses that nobody reaches, as behind NAT, and host names that mislead or do not resolve.

use cluster_tests::{Need, has};

use rustix::process::Signal;

use crate::support::closed_site::Site;

/// Returns the setting with which a node announces a port on which nothing listens.
fn wrong_address(site: &Site) -> (String, String) {
    let address = site.master_address(9);
    (format!("REMUDA_NODE_REACHABLE={address}"), address)
}

#[test]
fn a_storage_node_is_on_the_ring_only_while_it_can_be_reached() {
    let mut site = Site::closed();
    let (wrong, address) = wrong_address(&site);
    site.invite("storage-2", &wrong);
    site.await_log("storage-2", &format!("cannot reach it at {address}"));
    site.await_log("storage-2", "`reachable`");
    site.await_named("storage-2", &format!("cannot reach {address} from here"));
    site.prints("timeout 10 remuda submit --wait -- echo hi >&2; remuda logs last", "hi\n");

    site.ok(&format!("cp storage-2.sh wrong.sh; sed -i 's|{wrong}||' storage-2.sh"));
    site.restart("storage-2");
    site.await_count("storage", 2);
    site.await_ok("test $(remuda ring status | grep -c ' member ') = 2");

    site.ok("cp wrong.sh storage-2.sh");
    site.restart("storage-2");
    site.await_named("storage-2", "cannot reach");
    site.prints("run -- echo again", "again\n");
    site.await_ok("remuda ring remove storage-2");
}

#[test]
fn a_worker_that_cannot_be_reached_counts_as_alive() {
    let mut site = Site::closed();
    let (wrong, address) = wrong_address(&site);
    site.ok(&format!("sed -i 's|^exec env|& {wrong}|' worker-1.sh"));
    site.restart("worker-1");
    site.ok(&format!("remuda submit {} -- sh -c 'echo >$MARKS; sleep 60'", site.marks()));
    site.await_ok("test -s marks; remuda status last | grep -E '^running +1'");
    let words = format!("cannot reach {address} from here");
    site.says("remuda health", 0, &words);
    site.says("remuda logs last", 0, &words);
    site.says("remuda nodes forget worker-1", 1, "still responds");
    site.stop("worker-1", Signal::TERM);
    site.await_named("worker-1", "does not answer");
}

#[test]
fn the_file_of_a_first_master_is_not_called_open() {
    let site = Site::empty();
    site.ok("printf '[node]\ndata = \"d\"\nlisten = \"tcp://192.0.2.1:7101\"\n[master]\n' >m.toml");
    site.prints("remuda config check m.toml 2>&1", "m.toml: valid configuration of a master\n");
}

#[test]
fn a_host_name_that_stands_for_loopback_gets_a_warning() {
    if !has(Need::Root) {
        return;
    }
    let mut site = Site::empty();
    let listen = site.master_address(1).replace("127.0.0.1", "head");
    site.ok(&format!("printf '[node]\ndata = \"d\"\nlisten = \"{listen}\"\n[master]\n' >m.toml"));
    site.ok("echo 127.0.1.1 head >hosts; echo 'mount --bind hosts /etc/hosts && exec \"$@\"' >on");
    let warning = "no other machine reaches the node";
    site.says("unshare -m sh on remuda config check m.toml", 0, warning);
    site.ok("unshare -m sh on remuda cluster init --config m.toml");
    site.serve("master-1", "unshare -m sh on remuda serve master --config m.toml");
    site.await_log("master-1", warning);
}

#[test]
fn masters_keep_their_majority_while_names_cannot_be_resolved() {
    if !has(Need::Root) {
        return;
    }
    let mut site = Site::closed();
    site.ok("sed -i 's/^exec env/exec unshare -m env/' master-1.sh; mkfifo hosts");
    site.restart("master-1");
    for (number, name) in [(2, "master-2"), (3, "master-3")] {
        let address = site.master_address(number).replace("127.0.0.1", "localhost");
        site.invite(name, &format!("REMUDA_NODE_REACHABLE={address}"));
    }
    site.await_count("master", 3);
    // From now on, each look-up of the first master waits for ever to open this file.
    let (process, place) = (site.pid("master-1"), site.home.place().display());
    site.ok(&format!("nsenter -m -t {process} mount --bind {place}/hosts /etc/hosts"));
    site.stop("master-2", Signal::KILL);
    site.ok("sleep 2; remuda kv put while one");
    site.restart("master-2");
    site.stop("master-3", Signal::KILL);
    site.await_ok("remuda kv put while other");
}
