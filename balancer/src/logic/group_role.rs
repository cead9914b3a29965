//! Tracks the balancer's seat: its group, its role as primary or auxiliary, the epoch and the
//! lease.
//!
//! A lease is measured on this process's clock from the time when it was requested. See `mod.rs`
//! for the actions that need the lease.

use std::collections::{BTreeSet, VecDeque};

use node::logic::pace::Stretch;
use proto::ids::{Epoch, LogIndex, NodeId, RequestId};
use proto::messages::node::{LeaseReply, NodeRegistered};
use proto::time::{Duration, Instant};

use super::workers::WORKER_TIMEOUT;

/// The interval between lease renewals.
pub const RENEW_INTERVAL: Duration = Duration::from_millis(250);

/// The safety margin subtracted from a lease, for the time that a reply may be delayed in this
/// process.
const LEASE_MARGIN: Duration = Duration::from_millis(100);

/// How long a renewal may stay unanswered before the balancer tries another master.
const RENEW_TIMEOUT: Duration = Duration::from_millis(1_000);

/// The first epoch of a cluster. No task was dispatched before it.
const FIRST_EPOCH: Epoch = Epoch(1);

/// A grace period in which workers can list tasks that an earlier primary may have dispatched.
/// Those tasks are held back until it expires or all workers have sent their inventories.
#[derive(Clone, Debug)]
pub(super) struct Grace {
    /// The start of the grace period. `None` until all grants up to `index` are known.
    known_at: Option<Instant>,
    /// Jobs granted up to this log index are held back.
    index: LogIndex,
    /// A worker that has seen this epoch refuses late dispatches of tasks in doubt, because another
    /// primary sent them under lower epochs. `None` if this process may have dispatched them
    /// itself.
    barrier: Option<Epoch>,
    /// The workers that sent an inventory after seeing the `barrier` epoch.
    listed: BTreeSet<NodeId>,
    /// The time of the last of those that the log expects. The timeout runs again from then.
    listed_at: Instant,
    /// True if the epoch was sent to all workers.
    is_announced: bool,
}

/// The number of the group's workers with slots, as the masters have reported it.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorkerCount {
    pub(super) count: u64,
    /// The count may lack a worker that has joined since.
    pub(super) asked_at: Instant,
    /// A lower count waits until then, because a worker that has left seems reachable until its timeout.
    falls_at: Instant,
}

/// The change caused by the reply to a lease renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Renewed {
    /// The reply matches no outstanding renewal.
    NotAsked,
    /// The role is unchanged.
    Held,
    /// This balancer became the primary in a new epoch. Holds the tasks that an earlier primary may
    /// have dispatched, if any.
    Began(Option<LogIndex>),
    /// This balancer is no longer the primary.
    Ended,
}

/// The balancer's membership and role in its group.
#[derive(Clone, Debug)]
pub(super) struct GroupRole {
    pub(super) group: u64,
    pub(super) epoch: Epoch,
    /// The index of the log entry that assigned the seat.
    pub(super) number: LogIndex,
    is_primary: bool,
    /// When the lease expires.
    until: Instant,
    /// The epoch of the last lease held, and the feed index when that lease began. An earlier
    /// primary cannot have dispatched later grants.
    held: Option<(Epoch, LogIndex)>,
    /// The last epoch in which this process held a lease, even if it has lost the lease since.
    last_held: Epoch,
    grace: Option<Grace>,
    /// The highest worker count that the masters reported for the group in this epoch, or 0 if they
    /// reported none.
    worker_count: u64,
    pub(super) last_count: Option<WorkerCount>,
    /// The end of the feed when the masters last counted the workers.
    pub(super) counted_index: LogIndex,
    renew_due: Instant,
    /// The unanswered renewals and their send times.
    asked: VecDeque<(RequestId, Instant)>,
}

impl GroupRole {
    /// Creates the seat that the masters assigned.
    ///
    /// The lease from `before` continues if the seat and epoch are the same. If `before` is newer,
    /// it is kept, because the reply may come from a lagging master. The lease of a seat from an
    /// earlier log entry is void.
    pub(super) fn given(
        now: Instant,
        registered: &NodeRegistered,
        before: Option<&GroupRole>,
    ) -> GroupRole {
        let group = registered.group;
        let epoch = Epoch(registered.epoch);
        let number = LogIndex(registered.index);
        let is_primary = registered.is_primary == 1;
        let role = GroupRole {
            group,
            epoch,
            number,
            is_primary,
            until: Instant(0),
            held: None,
            last_held: before.map_or(Epoch(0), |before| before.last_held),
            grace: None,
            worker_count: 0,
            last_count: None,
            counted_index: LogIndex(0),
            renew_due: now,
            asked: VecDeque::new(),
        };
        match before {
            // A different seat starts without tasks in doubt.
            Some(before) if before.number < number => role,
            Some(before) if before.number == number && is_primary && before.epoch == epoch => {
                let GroupRole { until, held, worker_count, last_count, .. } = *before;
                GroupRole {
                    until,
                    held,
                    grace: before.grace.clone(),
                    worker_count,
                    last_count,
                    ..role
                }
            }
            Some(before) if number < before.number || epoch < before.epoch => {
                GroupRole { renew_due: now, asked: VecDeque::new(), ..before.clone() }
            }
            _ => role,
        }
    }

    /// Returns true while this balancer holds the group's lease.
    pub(super) fn holds_lease(&self, now: Instant) -> bool {
        self.is_primary && now < self.until
    }

    /// Returns true if the masters made this balancer the primary, even if its lease has expired.
    pub(super) fn is_primary(&self) -> bool {
        self.is_primary
    }

    /// Returns the feed index that the balancer must reach before it dispatches or kills tasks
    /// under this lease.
    pub(super) fn known_from(&self) -> LogIndex {
        self.held.map_or(LogIndex(u64::MAX), |(_, index)| index)
    }

    /// Gives up the lease until the next renewal.
    pub(super) fn step_down(&mut self, now: Instant) {
        self.until = Instant(0);
        self.renew_due = now;
        // The reply to an earlier renewal cannot confirm the lease.
        self.asked.clear();
    }

    /// Abandons the outstanding renewals after the connection was lost.
    pub(super) fn disconnected(&mut self) {
        self.asked.clear();
    }

    /// Returns true if a renewal has timed out.
    pub(super) fn is_unanswered(&self, now: Instant) -> bool {
        self.asked.front().is_some_and(|&(_, at)| now >= at + RENEW_TIMEOUT)
    }

    /// Returns true if a renewal is due, and records it as sent with the ID `request`.
    pub(super) fn renew(&mut self, now: Instant, request: RequestId) -> bool {
        if now < self.renew_due {
            return false;
        }
        self.renew_due = now + RENEW_INTERVAL;
        self.asked.push_back((request, now));
        true
    }

    /// Removes the renewal `request` and all earlier ones. Returns its send time, or `None` if it
    /// is not outstanding.
    fn take_asked(&mut self, request: RequestId) -> Option<Instant> {
        let at = self.asked.iter().position(|&(asked, _)| asked == request)?;
        let answered = self.asked.drain(..=at).next_back();
        answered.map(|(_, asked_at)| asked_at)
    }

    /// Schedules the retry of a temporarily refused renewal. Returns false if `request` is not a
    /// renewal.
    pub(super) fn refused(&mut self, request: RequestId, again_at: Instant) -> bool {
        let is_it = self.take_asked(request).is_some();
        if is_it {
            self.renew_due = again_at;
        }
        is_it
    }

    /// Returns the epoch to send in a renewal, which is 0 for an auxiliary.
    pub(super) fn asked_epoch(&self) -> u64 {
        if self.is_primary { self.epoch.0 } else { 0 }
    }

    /// Handles the reply to a renewal.
    pub(super) fn renewed(&mut self, request: RequestId, reply: &LeaseReply) -> Renewed {
        let Some(asked_at) = self.take_asked(request) else {
            return Renewed::NotAsked;
        };
        let epoch = Epoch(reply.epoch);
        if epoch < self.epoch {
            return Renewed::Held;
        }
        self.epoch = epoch;
        self.counted_index = LogIndex(reply.feed_index);
        let count = reply.group_worker_count;
        if self.last_count.is_none_or(|last| last.count <= count || last.falls_at <= asked_at) {
            let falls_at = asked_at + self.grace_length().times(2);
            self.last_count = Some(WorkerCount { count, asked_at, falls_at });
        }
        let was_primary = std::mem::replace(&mut self.is_primary, reply.is_primary == 1);
        if !self.is_primary {
            // If promoted again, even in the same epoch, start over: the tasks in doubt have been
            // dropped.
            (self.until, self.held, self.grace) = (Instant(0), None, None);
            return if was_primary { Renewed::Ended } else { Renewed::Held };
        }
        let lease = Duration::from_millis(u64::from(reply.lease_ms)) - LEASE_MARGIN;
        self.until = asked_at + lease;
        if self.held.is_some_and(|(held, _)| held == epoch) {
            self.worker_count = self.worker_count.max(reply.group_worker_count);
            return Renewed::Held;
        }
        let index = LogIndex(reply.feed_index);
        self.held = Some((epoch, index));
        self.worker_count = reply.group_worker_count;
        self.grace = None;
        let is_new = epoch > std::mem::replace(&mut self.last_held, epoch);
        if epoch == FIRST_EPOCH {
            return Renewed::Began(None);
        }
        self.begin_grace(index);
        if is_new && let Some(grace) = self.grace.as_mut() {
            grace.barrier = Some(epoch);
        }
        Renewed::Began(Some(index))
    }

    /// Starts a grace period for the grants up to `index`. Workers may hold such tasks without
    /// having listed them yet, including tasks that this process dispatched.
    pub(super) fn begin_grace(&mut self, index: LogIndex) {
        let listed = BTreeSet::new();
        self.grace = Some(Grace {
            known_at: None,
            index,
            barrier: None,
            listed,
            listed_at: Instant(0),
            is_announced: false,
        });
    }

    /// Records that a worker of the group sent its inventory after seeing `epoch`.
    pub(super) fn listed(&mut self, now: Instant, worker: NodeId, epoch: Epoch) {
        let Some(grace) = &mut self.grace else { return };
        let is_barred = grace.barrier.is_some_and(|barrier| epoch >= barrier);
        // An earlier inventory does not count, because its ranges of unknown jobs were discarded.
        let counts = is_barred && grace.known_at.is_some_and(|at| now > at);
        // While workers still find this balancer, the missing ones may be as alive as these.
        if counts && grace.listed.insert(worker) && grace.listed.len() as u64 <= self.worker_count {
            grace.listed_at = now;
        }
    }

    /// Ends the grace period if it is over, and returns true in that case.
    ///
    /// It is over after the worker timeout, or when all workers have sent their inventories. That
    /// means at least as many workers as the log has, including each recently seen worker in
    /// `known`.
    ///
    /// The period only runs while `is_known` is true, that is, while all affected grants are known.
    /// Before that, the balancer discards listed ranges of unknown jobs.
    pub(super) fn end_grace(
        &mut self,
        now: Instant,
        is_known: bool,
        mut known: impl Iterator<Item = NodeId>,
    ) -> bool {
        let worker_count = self.worker_count;
        let length = self.grace_length();
        let Some(grace) = &mut self.grace else { return false };
        if !is_known {
            grace.known_at = None;
            grace.listed.clear();
            return false;
        }
        let until = grace.listed_at.max(*grace.known_at.get_or_insert(now)) + length;
        // A worker that just joined must not count in place of one that is cut off.
        let have_all_listed = worker_count > 0
            && grace.listed.len() as u64 >= worker_count
            && known.all(|worker| grace.listed.contains(&worker));
        self.grace.take_if(|_| have_all_listed || now >= until).is_some()
    }

    /// Returns the epoch once per takeover, as soon as the workers' lists count.
    pub(super) fn take_announcement(&mut self) -> Option<Epoch> {
        let grace = self.grace.as_mut().filter(|grace| grace.known_at.is_some())?;
        let barrier = grace.barrier?;
        if std::mem::replace(&mut grace.is_announced, true) { None } else { Some(barrier) }
    }

    /// Returns the log index up to which granted jobs are held back.
    pub(super) fn held_back(&self) -> LogIndex {
        self.grace.as_ref().map_or(LogIndex(0), |grace| grace.index)
    }

    /// Returns when the next renewal is due or an outstanding one times out.
    pub(super) fn renew_deadline(&self) -> Instant {
        let timeout = self.asked.front().map(|&(_, at)| at + RENEW_TIMEOUT);
        timeout.map_or(self.renew_due, |timeout| timeout.min(self.renew_due))
    }

    /// Returns when the grace period expires. This deadline also applies without a connection to a
    /// master.
    pub(super) fn grace_deadline(&self) -> Option<Instant> {
        let grace = self.grace.as_ref()?;
        Some(grace.listed_at.max(grace.known_at?) + self.grace_length())
    }

    /// A restarted balancer hears of a worker only with its next heartbeat.
    fn grace_length(&self) -> Duration {
        Stretch::of_group(self.worker_count).once(WORKER_TIMEOUT)
    }
}
