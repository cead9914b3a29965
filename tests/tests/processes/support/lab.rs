//! A small open cluster whose storage nodes can be away, full, damaged and lost.

use std::collections::BTreeMap;

use cluster_tests::wait::until;
use rustix::process::Signal;

use crate::support::closed_site::Site;
use crate::support::cluster::LONG;
use crate::support::false_clock;
use crate::support::small_disk::SmallDisk;

/// The size of a small disk. It takes memory only for its content, and `health` wants 1 GiB free.
pub(crate) const DISK_BYTES: u64 = 2 << 30;

/// The hints of `health` that an admin follows without a doubt, once all nodes run that ever will.
const HINTS: &str = "remuda (check --give-up|check|cluster resume-deletion|(nodes forget|ring remove) [0-9a-f-]{36})";

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Equipment {
    pub(crate) has_small_disks: bool,
    pub(crate) has_false_clock: bool,
}

pub(crate) struct Lab {
    /// The storage nodes that are meant to run, with their disks if those are small.
    pub(crate) storage: BTreeMap<String, Option<SmallDisk>>,
    pub(crate) site: Site,
    pub(crate) equipment: Equipment,
    storage_count: usize,
}

impl Lab {
    pub(crate) fn start(storage_count: usize, equipment: Equipment) -> Lab {
        let mut lab = Lab::without_storage(equipment);
        lab.start_storage(storage_count);
        lab.site.await_ok("remuda health");
        lab
    }

    pub(crate) fn without_storage(equipment: Equipment) -> Lab {
        let mut lab =
            Lab { storage: BTreeMap::new(), site: Site::empty(), equipment, storage_count: 0 };
        lab.site.configure_master(1, "[master]\nrepair_grace_s = 5\nfewer_replicas_after_s = 1");
        lab.site.ok(&format!(
            "remuda cluster init --config master-1.toml; echo +0 >clock; mkdir -p config/remuda
             echo 'addresses = [\"{}\"]' >config/remuda/default.toml",
            lab.site.master_address(1)
        ));
        lab.start_nodes();
        lab
    }

    fn start_nodes(&mut self) {
        let clock = if self.equipment.has_false_clock { false_clock::all() } else { String::new() };
        self.site.serve("master-1", &format!("{clock} remuda serve master --config master-1.toml"));
        self.serve("balancer-1", "");
        self.serve("worker-1", "REMUDA_WORKER_SLOTS=4");
    }

    fn start_storage(&mut self, storage_count: usize) {
        (0..storage_count).for_each(|_| self.add_storage());
        self.await_ring();
    }

    pub(crate) fn serve(&mut self, name: &str, variables: &str) {
        let (tier, master) = (name.split('-').next().expect("a tier"), self.site.master_address(1));
        let node =
            format!("REMUDA_NODE_DATA={name} REMUDA_NODE_NAME={name} REMUDA_NODE_MASTERS={master}");
        self.site.serve(
            name,
            &format!(
                "{node} REMUDA_NODE_LISTEN=ipc://$PWD/{name}.socket {variables} remuda serve {tier}"
            ),
        );
    }

    pub(crate) fn add_storage(&mut self) {
        self.storage_count += 1;
        let name = format!("storage-{}", self.storage_count);
        let mount =
            || SmallDisk::mount(self.site.home.place().join(&name), &DISK_BYTES.to_string());
        self.storage.insert(name.clone(), self.equipment.has_small_disks.then(mount));
        self.serve(&name, "");
    }

    /// Waits until all storage nodes that run are members, and have their blocks.
    #[track_caller]
    pub(crate) fn await_ring(&self) {
        self.site.await_ok(&format!(
            "remuda ring status >ring; cat ring; test $(grep -c ' member ' ring) = {}; grep 'nothing moves' ring",
            self.storage.len()
        ));
    }

    /// Kills a node, and deletes its folder.
    pub(crate) fn lose(&mut self, name: &str) {
        self.site.stop(name, if name == "worker-1" { Signal::TERM } else { Signal::KILL });
        self.storage.remove(name);
        self.site.ok(&format!("chmod -R u+w {name}; rm -r {name}"));
    }

    /// Loses every machine, and brings the cluster back from a backup with files.
    pub(crate) fn rebuild_from(&mut self, backup: &str) {
        self.rebuild_with(backup, "");
    }

    /// Does the same, with more flags for the restore.
    pub(crate) fn rebuild_with(&mut self, backup: &str, flags: &str) {
        let storage: Vec<String> = self.storage.keys().cloned().collect();
        let names = ["worker-1", "balancer-1", "master-1"].into_iter();
        names.chain(storage.iter().map(String::as_str)).for_each(|name| self.lose(name));
        self.site.ok(&format!(
            "remuda cluster restore {backup} {flags} --new-machines --config master-1.toml"
        ));
        self.start_nodes();
        self.start_storage(storage.len());
        self.site.says("remuda check", 1, "refill");
        self.site.ok(&format!("remuda cluster refill {backup}"));
    }

    /// Flips a bit in each place where these nodes store the text.
    #[track_caller]
    pub(crate) fn rot(&self, nodes: &str, text: &str) {
        let flipped = char::from(text.as_bytes()[0] ^ 1);
        self.site.ok(&format!(
            "grep -rabo -F '{text}' {nodes}/volumes >places
             while IFS=: read file at _; do printf '{flipped}' | dd of=$file bs=1 seek=$at conv=notrunc; done <places"
        ));
    }

    /// Shrinks all small disks to their content and `room` bytes.
    pub(crate) fn shrink_disks(&self, room: u64) {
        for disk in self.storage.values().flatten() {
            until("a smaller disk", LONG, || {
                let it = rustix::fs::statvfs(disk.folder()).ok()?;
                disk.resize((it.f_blocks - it.f_bfree) * it.f_frsize + room).then_some(())
            });
        }
    }

    /// Runs the commands that `health` names, until it is ok and names none.
    #[track_caller]
    pub(crate) fn follow_hints(&self) {
        let running: Vec<&str> = self.storage.keys().map(String::as_str).collect();
        self.site.await_ok(&format!(
            "is_ok=true; remuda health >health 2>&1 || is_ok=false; cat health
             if grep -E '({})\\b.* does not answer' health; then exit 1; fi
             if grep -oE '{HINTS}' health >hints; then sh hints; exit 1; fi; $is_ok",
            running.join("|")
        ));
    }

    /// Returns the bytes of all replicas.
    pub(crate) fn used_bytes(&self) -> u64 {
        let space = self.site.home.run(&["df", "--json"]).json();
        space["nodes"]
            .as_array()
            .expect("nodes")
            .iter()
            .filter_map(|it| it["used_bytes"].as_u64())
            .sum()
    }
}
