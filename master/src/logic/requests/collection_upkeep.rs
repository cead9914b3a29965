//! Lets the leader begin the rounds of garbage collection, and the checks between them.

use node::logic::network::Sender;
use proto::limits::STAMP_ROUNDS;
use proto::messages::sweep::{RoomClaim, RoomClaimed, UploadHeld, UploadHold};
use proto::name::UNNAMED_ROUND_KEY;
use proto::record::{Record, RecordError, encode};
use proto::time::{Duration, Instant};

use crate::logic::effects::{Effect, send};
use crate::logic::master::Master;
use crate::logic::memory::reply_target::ReplyTarget;
use crate::logic::memory::shortage::Space;
use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::data::collections::FIRST_BACKOFF_US;

impl Master {
    /// Proposes the entry that is due, if there is one.
    pub(crate) fn collect_garbage(&mut self, now: Instant, effects: &mut Vec<Effect>) {
        self.keeper_lists.retain(|_, (_, until)| now < *until);
        if !self.may_propose_upkeep() {
            return;
        }
        let log_time_us = self.log_time_us();
        let round = self.next_round().filter(|(_, due_us)| *due_us <= log_time_us);
        let command = if self.storage.take_new_damage() {
            Command::Damaged
        } else if let Some(until_us) = self.make_room(now) {
            Command::EmptyTrash { until_us }
        } else if self.cluster().trash_due_us().is_some_and(|due_us| due_us <= log_time_us) {
            Command::EmptyTrash {
                until_us: log_time_us.saturating_sub(self.cluster().undo_time_us()),
            }
        } else if let Some((round, _)) = round.filter(|(round, _)| self.may_begin(now, *round)) {
            Command::Collection { round }
        } else if self.next_check_us().is_some_and(|due_us| due_us <= log_time_us) {
            Command::Check
        } else {
            return;
        };
        self.is_collecting = true;
        self.invoke(now, command, None, ReplyTarget::Collection, effects);
    }

    /// Returns the time of the next round or check. An overdue round is waiting for storage nodes.
    /// Their reports are events, so it needs no deadline.
    pub(crate) fn collection_deadline(&self) -> Option<Instant> {
        self.may_propose_upkeep().then_some(())?;
        let times = self.next_round().map(|it| it.1).into_iter().chain(self.next_check_us());
        let times = times.chain(self.cluster().trash_due_us());
        let waits = times.map(|due_us| due_us.saturating_sub(self.log_time_us()));
        let wait = waits.filter(|wait| *wait > 0).min();
        let due = wait.map(|wait| self.now + Duration::from_micros(wait));
        due.into_iter().chain(self.upload_holds.next_deadline(self.now)).min()
    }

    pub(crate) fn on_upload_hold(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let hold = record.read::<UploadHold>()?;
        let interval = self.upload_holds.hold(self.now, sender.node, hold.stored_round);
        let held = UploadHeld {
            sweep_round: self.cluster().collections.round(),
            interval_us: interval.as_micros(),
            index: self.cluster().applied.0,
            ..UploadHeld::default()
        };
        send(sender.peer, record.request_id(), encode(&held, &[]), effects);
        Ok(())
    }

    pub(crate) fn on_room_claim(
        &mut self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> Result<(), RecordError> {
        let claim = record.read::<RoomClaim>()?;
        let claimed = RoomClaimed {
            earlier_bytes: self.room_claims.set(self.now, sender.node, &claim),
            index: self.cluster().applied.0,
            ..RoomClaimed::default()
        };
        send(sender.peer, record.request_id(), encode(&claimed, &[]), effects);
        Ok(())
    }

    fn may_propose_upkeep(&self) -> bool {
        let cluster = self.cluster();
        self.leads() && !self.is_collecting && cluster.rings.newest().0 > 0
    }

    /// Goes on against a shortage of space. Returns the log time up to which removals must become final.
    /// The reports of storage nodes are events, so it needs no deadline.
    fn make_room(&mut self, now: Instant) -> Option<u64> {
        // While no round can begin, giving up an undo would free nothing.
        self.next_round()?;
        let cluster = self.member.state();
        let round = cluster.collections.round();
        let space = Space {
            lacks_room: self.storage.lacks_room(&cluster.rings),
            round,
            // This visits all nodes, and runs after every event.
            is_collected: self.storage.shortage.is_at_work()
                && self.storage.is_collected(&cluster.rings, round),
            has_garbage: cluster.collections.has_garbage(),
            undo_count: cluster.trash.entries.len(),
            period: Duration::from_micros(cluster.collection_period_us()),
        };
        let count = self.storage.shortage.step(now, space);
        cluster.trash.entries.values().nth(count.checked_sub(1)?).map(|removed| removed.log_time_us)
    }

    fn next_check_us(&self) -> Option<u64> {
        let Cluster { losses, collections, .. } = self.cluster();
        if collections.task.is_none() { losses.check_due_us() } else { None }
    }

    /// Returns the next round to propose, and the log time at which it is due.
    fn next_round(&self) -> Option<(u64, u64)> {
        let cluster = self.cluster();
        if cluster.is_deletion_paused() || cluster.backups.is_running(self.log_time_us()) {
            return None;
        }
        let collections = &cluster.collections;
        let period_us = cluster.collection_period_us();
        let (round, due_us) = collections.next(period_us)?;
        let pause_us = if round == collections.round() {
            u64::MAX
        } else if cluster.has_unproven_live_set() {
            0
        } else if let Some(count) = self.storage.unreadable_streak(collections.round()) {
            // Rounds in quick succession would only fail in the same way.
            (FIRST_BACKOFF_US << count.min(16)).min(period_us)
        } else if self.storage.shortage.hurries(collections.round()) {
            if has_fresh_upload(cluster) { period_us } else { 0 }
        } else if cluster.access.people.values().any(|it| it.byte_limit > 0) {
            // Only garbage collection counts the bytes of owners.
            period_us
        } else {
            u64::MAX
        };
        Some((round, due_us.min(collections.begun_us.saturating_add(pause_us))))
    }

    /// Returns true if no storage node and no writer still works on the previous round.
    fn may_begin(&mut self, now: Instant, round: u64) -> bool {
        let cluster = self.cluster();
        let last = cluster.collections.round();
        if round == last {
            return true;
        }
        let is_collected = last == 1
            || cluster.has_unproven_live_set()
            || self.storage.is_collected(&cluster.rings, last);
        is_collected && self.upload_holds.allow(now, round)
    }
}

/// Returns true while only its stamp keeps the last upload without a name.
fn has_fresh_upload(cluster: &Cluster) -> bool {
    let stamp = cluster.setting(UNNAMED_ROUND_KEY, 0);
    stamp > 0 && stamp.saturating_add(STAMP_ROUNDS) > cluster.collections.round()
}
