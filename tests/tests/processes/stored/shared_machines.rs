//! Tests that the replicas of a block avoid a shared machine.

use crate::support::lab::{Equipment, Lab};

/// Prints how many large blocks lie on each of the machines `a` and `b`.
const BLOCKS: &str = "for machine in a b; do
    find storage-$machine? -path '*/volumes/*/*' -type f -printf '%f\\n' | sort -u | wc -l; done";

/// Starts two storage nodes on each of two machines, and stores 40 blocks.
fn with_four_disks(variables: &str) -> Lab {
    let mut lab = Lab::without_storage(Equipment::default());
    for disk in ["a1", "a2", "b1", "b2"] {
        let name = format!("storage-{disk}");
        lab.serve(&name, &format!("REMUDA_NODE_MACHINE={} {variables}", &disk[..1]));
        lab.storage.insert(name, None);
    }
    lab.await_ring();
    lab.site.ok("mkdir d; head -c 10800000 /dev/urandom | split -b 270000 - d/; remuda put d d");
    lab
}

#[test]
fn a_new_ring_keeps_replicas_on_different_machines_also_after_a_reboot() {
    let mut lab = with_four_disks("");
    lab.site.prints(BLOCKS, "40\n40\n");
    let version = |lab: &Lab| {
        lab.site.home.run(&["ring", "status", "--json"]).json()["version"].as_u64().unwrap()
    };
    let before = version(&lab);
    for name in ["storage-a1", "storage-a2"] {
        lab.site.stop(name, rustix::process::Signal::TERM);
        lab.serve(name, "REMUDA_NODE_MACHINE=rebooted");
    }
    lab.site.await_ok("remuda health");
    assert_eq!(version(&lab), before);
}

#[test]
fn health_names_the_command_that_moves_replicas_apart() {
    let lab = with_four_disks("REMUDA_STORAGE_ZONE=rack");
    assert_ne!(lab.site.ok(BLOCKS), "40\n40\n");
    lab.site.says("remuda health >&2", 1, "remuda ring spread");
    lab.site.ok("remuda ring spread --wait");
    lab.site.prints(BLOCKS, "40\n40\n");
    lab.site.await_ok("remuda health");
}
