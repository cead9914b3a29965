//! Turns the state of a backup into the first state of new masters.
//!
//! The nodes that survived have seen later log indexes, epochs, ring versions and rounds, and ignore
//! lower ones. So all these counters leap past any value that the lost masters could have reached.

use proto::access::PublicKey;
use proto::ids::{Epoch, JobId, LogIndex, NodeId};
use proto::name::PAUSED_KEY;
use proto::status::{EventKind, KeyRole, Role};

use super::commands::JobChange;
use super::commands::Write;
use super::history::Event;
use crate::logic::replicated::cluster::{Cluster, FORMAT};
use crate::logic::replicated::machines::groups::Group;
use crate::logic::replicated::people::access::Key;

/// An upper bound on the log entries of one second. Each other counter grows by at most one.
const ENTRIES_PER_SECOND: u64 = 100_000;

/// The seconds that are added to the age of a backup, for clocks that disagree.
const MARGIN_S: u64 = 3_600;

impl Cluster {
    /// Prepares the state of a backup at `index` that is `age_s` old at the time `unix_us`. `master` is the key of the new
    /// master of a closed cluster. Returns the log index at which the new log begins.
    pub fn revive(
        &mut self,
        index: LogIndex,
        log_time_us: u64,
        (age_s, unix_us): (u64, u64),
        master: Option<(PublicKey, NodeId)>,
    ) -> LogIndex {
        self.backups.restored = index;
        // No backup has its data.
        self.trash = Default::default();
        let leap = age_s + MARGIN_S;
        let index = LogIndex(index.0 + leap * ENTRIES_PER_SECOND);
        self.backups.revived = index;
        (self.applied, self.feed_index, self.feed_floor) = (index, index, index);
        let roster = &mut self.nodes;
        roster.last_epoch = Epoch(roster.last_epoch.0 + leap);
        for (number, mut group) in roster.groups.clone() {
            roster.last_epoch = roster.last_epoch.next();
            (group.epoch, group.epoch_index) = (roster.last_epoch, index);
            roster.groups.insert(number, group);
        }
        for (id, mut node) in std::mem::take(&mut roster.nodes) {
            node.index = index;
            if node.registration.role != Role::Master {
                roster.nodes.insert(id, node);
            } else {
                self.profiles.forget(id);
            }
        }
        self.rings.leap(leap);
        if self.history.has_begun() {
            let history = &mut self.history;
            (history.last_id, history.term) = (history.last_id + leap * ENTRIES_PER_SECOND, 0);
            history.set_clock(log_time_us + 1, unix_us);
            let text = format!("from a backup that was {age_s} s old");
            history.add(Event::new(EventKind::Restored, "", text), log_time_us + 1);
        }
        self.collections.begun += leap;
        self.collections.live_set = [].into();
        // The new master is the only one, so it need not wait for others to read its format.
        self.format = FORMAT;
        self.recheck_all_dependents(index, log_time_us);
        self.losses.doubt(index, log_time_us);
        self.backups.holds.clear();
        self.note_backup();
        let pause = Write { key: PAUSED_KEY.to_vec(), value: Some(b"1".to_vec()) };
        self.keyspace.transact(&[], vec![pause], index);
        if let Some((key, node)) = master {
            // An invitation may have been used since the backup.
            let is_void = |_, it: &Key| it.role == KeyRole::Master || it.invitation.is_some();
            self.access.revoke(is_void, (index, log_time_us));
            self.access
                .keys
                .insert(key, Key { node, ..Key::new(KeyRole::Master, "", "", log_time_us) });
            self.access.index = index;
        }
        index
    }

    /// Forgets the storage nodes, workers and balancers of a revived state, because their machines
    /// are lost too. One balancer group stays, with all grants, for the first new balancer.
    /// Unfinished jobs are held, because they would fail without their files.
    pub fn forget_machines(&mut self, log_time_us: u64) {
        let mut open: Vec<JobId> = self.jobs_by_index.values().copied().collect();
        open.retain(|id| !self.jobs[id].state.is_final() && !self.jobs[id].is_held);
        for id in open {
            self.change(id, JobChange::Hold, self.applied, log_time_us);
            self.backups.held_jobs.insert(id);
        }
        let mut groups = self.nodes.groups.clone().into_iter();
        if let Some((first, _)) = groups.next() {
            groups.for_each(|(number, it)| {
                self.dissolve_group(number, it.epoch, first, self.applied)
            });
            self.nodes.groups.insert(first, Group::default());
        }
        for id in std::mem::take(&mut self.nodes.nodes).keys() {
            self.profiles.forget(*id);
            self.rings.forget(*id);
        }
    }

    /// Keeps a refill from releasing the jobs of a copy. The original still runs them, and both would
    /// write to the same shared folders and buckets.
    pub fn keep_jobs_held(&mut self) {
        self.backups.held_jobs.clear();
    }

    /// Releases the jobs that a restore has held.
    pub(crate) fn release_restored_jobs(&mut self, log_time_us: u64) {
        for id in std::mem::take(&mut self.backups.held_jobs) {
            self.change(id, JobChange::Release, self.applied, log_time_us);
        }
    }

    /// Returns true if a restore went back behind `other`, and no admin has accepted that yet.
    #[must_use]
    pub fn is_restored_behind(&self, other: &Cluster, index: LogIndex) -> bool {
        let restored = self.backups.restored;
        self.is_deletion_paused() && restored != other.backups.restored && restored < index
    }

    /// Returns true while garbage collection is paused after a restore.
    #[must_use]
    pub fn is_deletion_paused(&self) -> bool {
        self.keyspace.get(PAUSED_KEY).is_some()
    }
}
