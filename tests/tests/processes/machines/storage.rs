//! Tests storage with dead nodes and missing disks.

use rustix::process::Signal;

use crate::support::closed_site::Site;

fn two_storage_nodes() -> Site {
    let mut site = Site::closed();
    site.invite("storage-2", "");
    site.await_count("storage", 2);
    site.await_ok("remuda ring status | grep 'nothing moves'");
    site
}

#[test]
fn with_one_of_two_storage_nodes_work_goes_on_and_is_repaired_later() {
    let mut site = two_storage_nodes();
    site.stop("storage-2", Signal::KILL);
    site.ok("head -c 100000 /dev/urandom >file; echo two >two");
    site.ok("remuda submit --name early -- echo hi; remuda put --replicas 2 two 2>asked &
             remuda put file file 2>said; grep 'with 1 of 2 replicas' said; if wait $!; then exit 1; fi
             timeout 20 remuda wait early; grep 'cannot reach' asked");
    site.await_named("storage-2", "does not answer");
    site.await_named("storage", "fewer replicas");
    site.restart("storage-2");
    site.await_count("storage", 2);
    site.stop("storage-1", Signal::KILL);
    site.prints("remuda cat name:file | cmp - file; remuda logs early", "hi\n");
}

#[test]
fn a_setting_forbids_fewer_replicas() {
    let mut site = two_storage_nodes();
    site.configure_master(1, "[master]\nfewer_replicas_after_s = 0");
    site.restart("master-1");
    site.await_count("storage", 2);
    site.ok("sleep 2; echo text >file");
    site.stop("storage-2", Signal::KILL);
    site.says("remuda put file", 1, "cannot reach");
}

#[test]
fn empty_folders_in_the_place_of_all_members_take_no_data() {
    let mut site = two_storage_nodes();
    let names = ["storage-1", "storage-2"];
    site.ok("echo old >old; remuda put old old; echo new >new");
    for name in names {
        site.stop(name, Signal::KILL);
        site.ok(&format!("mv {name} {name}.disk; mkdir {name}"));
    }
    names.iter().for_each(|name| site.restart(name));
    names.iter().for_each(|name| site.await_named(name, "empty folder in the place"));
    site.says("timeout 3 remuda put new new", 124, "");
    for name in names {
        site.stop(name, Signal::KILL);
        site.ok(&format!("rm -r {name}; mv {name}.disk {name}"));
    }
    names.iter().for_each(|name| site.restart(name));
    site.await_ok("remuda put new new; remuda cat name:old | cmp - old");
}

#[test]
fn a_lost_disk_is_replaced_by_an_empty_one() {
    let mut site = two_storage_nodes();
    site.ok("echo old >old; remuda put old old; remuda register set 7 kept");
    let old = site.ok("remuda nodes | awk '/ storage-2 / { printf $2 }'");
    site.stop("storage-2", Signal::KILL);
    site.ok("rm -r storage-2");
    site.restart("storage-2");
    site.await_ok("test $(remuda ring status | grep -c ' member ') = 3");
    // The masters do not take the new node for a successor, so an admin removes the old one.
    site.ok(&format!("remuda ring remove {old} --force"));
    site.await_ok("test $(remuda ring status | grep -c -E ' member +1 ') = 2");
    site.await_ok(&format!("remuda register get 7 | grep kept; remuda nodes forget {old}"));
    site.stop("storage-1", Signal::KILL);
    site.await_ok("remuda cat name:old | cmp - old");
}
