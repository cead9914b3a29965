//! The things that happen to machines, each with the user's work that makes it dangerous.

use rustix::process::Signal;

use super::model::Life;
use crate::support::lab::DISK_BYTES;

impl Life {
    fn storage_nodes(&mut self) -> [String; 2] {
        let mut nodes: Vec<String> = self.lab.storage.keys().cloned().collect();
        self.rng.shuffle(&mut nodes);
        nodes.try_into().expect("two storage nodes")
    }

    /// A folder changes while one node is away. Then the other is away, with the only new tree.
    pub(super) fn be_away_in_turn(&mut self) {
        let ([first, second], name) = (self.storage_nodes(), self.any_name());
        self.write(&name, 900);
        self.lab.site.stop(&first, Signal::KILL);
        self.store(&name);
        self.lab.site.stop(&second, Signal::KILL);
        self.lab.site.restart(&first);
        self.lab.site.await_ok(&format!("remuda ring status | grep ' removed .* {second}$'"));
        // The sweep either ends, or says why it waits.
        self.ok(": >said; remuda ring sweep --wait >>said 2>&1 &
                 until grep -E 'deleted|error' said; do sleep 0.1; done; kill $! || true");
        self.ok(&format!("remuda check | grep '^away *name:{name} '"));
        self.lab.site.restart(&second);
        self.lab.await_ring();
    }

    fn take_all_room(&self) {
        self.lab.shrink_disks(0);
        // Small files take the room that the last volume has set aside.
        let more = "rm -rf more; mkdir more; head -c 2M /dev/urandom | split -b 20000 - more/";
        self.lab.site.says(&format!("{more}; remuda put more"), 1, "no room");
        self.lab.shrink_disks(0);
        self.ok("while head -c 150 /dev/urandom >crumb; remuda put crumb; do :; done");
    }

    pub(super) fn fill_disks(&mut self) {
        if !self.lab.equipment.has_small_disks {
            return;
        }
        // What could be brought back would give way while the disks are filled.
        self.ok("remuda ring sweep --wait");
        self.ok("head -c 12M /dev/urandom >ballast; remuda put ballast ballast");
        self.take_all_room();
        let [node, _] = self.storage_nodes();
        self.lab.site.restart(&node);
        // On the smaller disk, the node needs less of its reserve.
        self.take_all_room();
        let job = self.new_job(2, 2_000_000);
        let runs = format!("{}.runs", job.tag);
        self.ok(&format!("install -m 666 /dev/null {runs}"));
        let id = self.submit(job, "", &format!("echo >>$HERE/{runs}"));
        self.lab.site.await_ok(&format!("remuda explain {id} | grep 'for storage'"));
        self.ok("remuda rm ballast; remuda ring sweep --wait; remuda put more");
        assert!(self.lab.storage.values().flatten().all(|disk| disk.resize(DISK_BYTES)));
        // The finished tasks have waited for room, through three rounds.
        self.lab.site.prints(&format!("remuda wait {id}; wc -l <{runs}"), "2\n");
    }

    /// A backup sees a part of a job. The job's segments are merged and swept before the restore.
    pub(super) fn restore_master(&mut self) {
        let job = self.new_job(6, 30);
        let gate = "until test $REMUDA_TASK -lt 2 -o -e $HERE/go; do sleep 0.1; done";
        self.ok("rm -f go");
        let id = self.submit(job, "--at-most 1", gate);
        self.lab.site.await_ok(&format!("remuda status {id} | grep '^done *2'"));
        self.ok(&format!(
            "remuda cluster backup state; touch go; remuda wait {id}; remuda ring sweep --wait"
        ));
        self.lab.lose("master-1");
        self.ok("remuda cluster restore state --config master-1.toml");
        self.lab.site.restart("master-1");
        self.ok(&format!("remuda wait {id}"));
    }

    pub(super) fn restore_all(&mut self) {
        self.ok("remuda cluster backup --files saved");
        self.lab.rebuild_from("saved");
    }

    pub(super) fn let_a_week_pass(&mut self) {
        if !self.lab.equipment.has_false_clock {
            return;
        }
        self.days += 8;
        self.ok(&format!("echo +{}d >clock.new; mv clock.new clock", self.days));
        for (id, _) in self.jobs.extract_if(.., |(_, job)| !job.is_named) {
            self.lab
                .site
                .await_ok(&format!("remuda status {id} 2>&1 | grep forgotten | grep error"));
        }
    }

    /// Adds a file to a name. Returns the name, and the word that begins the file.
    fn victim(&mut self) -> (String, String) {
        let (name, length) = (self.any_name(), self.any_length());
        let word = self.write(&name, length);
        self.store(&name);
        (name, word)
    }

    pub(super) fn flip_a_bit(&mut self) {
        let ((_, word), [node, _]) = (self.victim(), self.storage_nodes());
        self.lab.rot(&node, &word);
        self.ok(
            "remuda ring scrub --wait | tee /dev/stderr | grep ' 1 were damaged, 1 were repaired'",
        );
    }

    /// Destroys a file, or the tree that lists it, and brings it back in one of two ways.
    pub(super) fn destroy_a_block(&mut self) {
        let (name, word) = self.victim();
        self.ok("remuda cluster backup --files saved");
        let text = if self.rng.bool() { word } else { word.replace("word", "file") };
        self.lab.rot("storage-*[0-9]", &text);
        self.lab.site.prints(
            "remuda check --verify | awk '$1 == \"lost\" { print $2 }'",
            &format!("name:{name}\n"),
        );
        self.ok(&format!("remuda ring sweep; remuda health | grep 'name:{name} is lost'"));
        if self.rng.bool() {
            self.ok("remuda cluster refill saved | grep '^1 blocks'");
        } else {
            self.store(&name);
        }
    }

    pub(super) fn drain(&mut self) {
        let [node, _] = self.storage_nodes();
        self.lab.add_storage();
        self.lab.await_ring();
        self.ok(&format!("remuda ring sweep; remuda ring drain {node}"));
        self.change();
        self.lab.site.await_ok(&format!("remuda ring status | grep ' drained .* {node}$'"));
        self.lab.lose(&node);
    }

    pub(super) fn lose_a_disk(&mut self) {
        let [node, _] = self.storage_nodes();
        self.ok("remuda ring sweep");
        self.lab.lose(&node);
        self.lab.add_storage();
        self.change();
    }

    pub(super) fn restart(&mut self) {
        let others = ["master-1", "balancer-1", "worker-1"].map(String::from);
        self.ok("remuda ring sweep");
        for node in self.storage_nodes().iter().chain(&others).filter(|_node| self.rng.bool()) {
            self.lab.site.stop(node, Signal::KILL);
            self.lab.site.restart(node);
        }
    }
}
