//! Transfers leadership on request, or when the leader's disk is full or slow.

use std::collections::BTreeSet;

use super::effect::Effect;
use super::member::{EffectOf, Member};
use crate::logic::ids::MemberId;
use crate::logic::job::{Job, LogSpace};
use crate::logic::state_machine::StateMachine;

impl<S: StateMachine> Member<S> {
    pub(super) fn on_transfer(&mut self, to: Option<MemberId>) {
        if self.is_leader()
            && let Some(to) = to.or_else(|| self.successor())
        {
            self.node.transfer_leader(to.0);
        }
    }

    /// Transfers leadership if this leader's disk is full or slow.
    pub(super) fn transfer_if_disk_unhealthy(&mut self) {
        if self.space.log != LogSpace::Enough {
            // A full disk may also be stalled. Check for space first, so that every voter still
            // gets an offer in turn.
            if self.now >= self.space.hand_over_due {
                self.hand_over();
            }
        } else if self.is_disk_stalled() {
            self.on_transfer(None);
        }
    }

    /// Returns the voter that could lead soonest. Among the recently active voters, prefers those
    /// that have not had an offer in this round.
    fn successor(&self) -> Option<MemberId> {
        let progress = self.node.raft.prs();
        let others = self.members.iter().filter(|(id, info)| info.voter && **id != self.me);
        others
            .filter_map(|(id, _)| Some((progress.get(id.0)?, *id)))
            .max_by_key(|(progress, id)| {
                (progress.recent_active, !self.space.handed_to.contains(id), progress.matched)
            })
            .map(|(_, id)| id)
    }

    /// Offers leadership to the next member that may have disk space.
    ///
    /// Offers are spaced out, because the leader accepts no requests during a transfer and all
    /// members may be out of space.
    fn hand_over(&mut self) {
        self.space.hand_over_due = self.now + self.config.timeout;
        let Some(successor) = self.successor() else { return };
        self.on_transfer(Some(successor));
        if !self.space.handed_to.insert(successor) {
            // Every candidate has had an offer, so start a new round.
            self.space.handed_to = BTreeSet::from([successor]);
        }
    }

    /// Returns true if this member is not the leader and cannot follow because its disk is full.
    /// Requests must then go to another member.
    pub(super) fn is_blocked_by_full_disk(&self) -> bool {
        self.space.log == LogSpace::Gone && !self.is_leader()
    }

    /// Returns true for every second tick while disk space is low. The member then campaigns after
    /// all others, and leads only if no other member does.
    pub(super) fn skips_tick(&mut self) -> bool {
        self.space.skipped_tick = self.space.log != LogSpace::Enough && !self.space.skipped_tick;
        self.space.skipped_tick
    }

    pub(super) fn on_space(&mut self, space: LogSpace, text: &str, effects: &mut Vec<EffectOf<S>>) {
        if space == LogSpace::Enough {
            tracing::info!(member = %self.me, "the disk has room for the log again");
        } else {
            tracing::warn!(member = %self.me, ?space, reason = text, "the disk is full");
        }
        let was = std::mem::replace(&mut self.space.log, space);
        if space == LogSpace::Enough {
            self.space.handed_to.clear();
        } else if was == LogSpace::Enough
            && let Some(latest) = self.snapshots.latest
        {
            // Free space by discarding the log between the previous snapshot and the latest one.
            effects.push(Effect::Disk(Job::Compact { through: latest.index }));
        }
    }

    /// Returns true if the disk is stalled or so slow that another leader would respond sooner.
    fn is_disk_stalled(&self) -> bool {
        let long = self.config.tick.times(2 * self.config.election_ticks as u64);
        self.outstanding.front().is_some_and(|oldest| self.now.since(oldest.since) >= long)
    }
}
