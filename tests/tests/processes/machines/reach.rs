//! Tests nodes that announce an address at which nobody reaches them, as behind NAT.

use rustix::process::Signal;

use crate::closed_site::Site;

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
