//! Goes through the ways in which a node harms work. `remuda health` must name the node in each, and
//! be ok again after the repair.

use cluster_tests::{Need, has};
use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::Frozen;
use crate::support::small_disk::SmallDisk;

impl Site {
    /// Restarts a node with a setting that makes it sick, and then without.
    fn while_set(&mut self, name: &str, variable: &str, check: impl FnOnce(&Site)) {
        self.ok(&format!("cp {name}.sh well.sh; sed -i 's|^exec env|& {variable}|' {name}.sh"));
        self.restart(name);
        check(self);
        self.ok(&format!("mv well.sh {name}.sh"));
        self.restart(name);
        self.await_ok("remuda health");
    }
}

#[test]
fn health_is_never_ok_while_a_node_harms_work() {
    if !has(Need::Root) {
        return;
    }
    let mut site = Site::closed();
    let names = ["worker-2", "storage-2", "balancer-2"];
    let disks = names.map(|name| SmallDisk::mount(site.home.place().join(name), "64g"));
    names.iter().for_each(|name| site.invite(name, "REMUDA_WORKER_INPUTS=materialise"));
    site.invite("storage-3", "");
    site.await_count("storage", 3);
    ["worker", "balancer"].iter().for_each(|tier| site.await_count(tier, 2));

    site.while_set("worker-2", "LD_LIBRARY_PATH=/sick", |site| {
        site.await_count("worker", 2);
        let task = "sh -c 'test \"$LD_LIBRARY_PATH\" != /sick && sleep 0.2'";
        site.ok(&format!("submit --array 1-24 --retries 1 -- {task}"));
        site.await_named("worker-2", "keeps failing tasks");
    });
    let wrong = format!("REMUDA_NODE_REACHABLE={}", site.master_address(9));
    site.while_set("storage-2", &wrong, |site| site.await_named("storage-2", "cannot reach"));

    let frozen = names.map(|name| Frozen::freeze(site.pid(name)));
    site.await_named("storage-2", "does not answer");
    site.prints("grep -c -- '-2 .*does not answer' health", "3\n");
    drop(frozen);
    site.await_ok("remuda health");

    // A file system with open files cannot be remounted, so this covers the file that nodes try.
    let each = |command| format!("for it in {}; do {command}; done", names.join(" "));
    site.ok(&each("mount --bind -o ro $it/lock $it/lock"));
    names.iter().for_each(|name| site.await_named(name, "cannot write to"));
    site.ok("submit --array 1-20 -- sh -c 'echo $REMUDA_TASK; sleep 0.1'");
    site.prints("remuda accounting last | grep -c ' worker-1  *index='", "20\n");
    site.ok(&each("umount --lazy $it/lock"));
    site.await_ok("remuda health");

    let fillers = [&disks[0], &disks[1]].map(|disk| {
        assert!(disk.resize(256 << 20));
        disk.fill()
    });
    site.await_named("worker-2", "is full");
    site.await_ok(
        "if remuda health >health; then exit 1; fi; grep 'nearly full: storage-2' health",
    );
    fillers.iter().for_each(|it| std::fs::remove_file(it).unwrap());
    assert!(disks.iter().all(|disk| disk.resize(64 << 30)));
    site.await_ok("remuda health");

    site.ok("remuda nodes drain worker-1 worker-2");
    site.await_named("worker", "all are drained");
    site.ok("remuda nodes resume worker-1 worker-2");

    site.stop("storage-1", Signal::KILL);
    site.ok("mv storage-1 storage-1.disk");
    site.stop("storage-2", Signal::KILL);
    site.restart("storage-1");
    site.await_named("storage-1", "empty folder in the place");
    site.await_named("storage-2", "does not answer");
    names.iter().for_each(|name| site.stop(name, Signal::KILL));
}
