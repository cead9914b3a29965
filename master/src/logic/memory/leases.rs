//! Decides when a balancer's lease expires, an auxiliary is removed or a group is lost.
//!
//! This is the leader's soft state, timed by its own clock. Renewals are not logged, so a new
//! leader gives every lease its full duration. The end of a lease is a log entry (see `groups.rs`).
//! Once the leader has proposed that entry, it grants no more renewals for the epoch. The leader
//! waits out every renewal that it granted, so a lease never ends before its holder considers it
//! expired.
//!
//! See `lost_groups.rs` for which group takes over a lost group, and for moving workers.

mod lost_groups;

use std::collections::BTreeMap;

use consensus::Term;
use proto::ids::{Epoch, Incarnation, NodeId};
use proto::status::Role;
use proto::time::{Duration, Instant};

use crate::logic::replicated::applying::commands::Command;
use crate::logic::replicated::machines::nodes::{Group, Nodes};
use crate::logic::replicated::work::grants::Grants;

/// The duration of a balancer's lease, counted from the time of its request.
pub const LEASE: Duration = Duration::from_millis(900);

/// An auxiliary is promoted only if it contacted the leader within this time, which spans four
/// renewals.
const RECENT_CONTACT: Duration = Duration::from_secs(1);

/// How long a primary may reach no worker while its auxiliary reaches some. Short, because the
/// primary notices only after the worker timeout.
const UNREACHABLE: Duration = Duration::from_secs(2);

/// How long a group may have no lease holder, or reach no worker, before it is dissolved. Also how
/// long an auxiliary may be unresponsive before it is removed. Longer than a restart.
const GROUP_TIMEOUT: Duration = Duration::from_secs(5);

/// The group number for proposals that concern all groups.
const ALL_GROUPS: u64 = 0;

/// The gap between ticks at which the leader restarts its timers, because unread renewals may be
/// queued.
const STALL: Duration = Duration::from_millis(400);

/// The serial number of one of the leader's own proposals.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Serial(u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalOutcome {
    /// The proposal was applied.
    Applied,
    /// The proposal had no effect and never will.
    Nothing,
    /// The proposal may still be applied.
    Unknown,
}

/// A command that the leader itself proposed and that may be applied at any time.
#[derive(Clone, Debug)]
struct Proposed {
    command: Command,
    /// The proposal in flight. `None` means that the last proposal ended but may still be applied,
    /// so the leader proposes the command again. Once the repetition is applied, the earlier
    /// proposal has either been applied or become void.
    under_way: Option<Serial>,
    /// True if an earlier proposal may still be applied.
    is_in_doubt: bool,
}

impl Proposed {
    fn new(command: Command, serial: Serial) -> Proposed {
        Proposed { command, under_way: Some(serial), is_in_doubt: false }
    }

    /// Handles the end of one proposal. Returns the command's state if it may still be applied.
    fn after(mut self, fate: ProposalOutcome) -> Option<Proposed> {
        self.under_way = None;
        self.is_in_doubt |= fate == ProposalOutcome::Unknown;
        (self.is_in_doubt && fate != ProposalOutcome::Applied).then_some(self)
    }
}

/// The contents of a balancer's renewal request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Renewal {
    pub(crate) node: NodeId,
    pub(crate) incarnation: Incarnation,
    /// The epoch that the balancer holds, or 0 for an auxiliary.
    pub(crate) epoch: Epoch,
    pub(crate) reachable_count: u32,
}

/// The last contact with a balancer.
#[derive(Clone, Copy, Debug)]
struct LastContact {
    incarnation: Incarnation,
    at: Instant,
    reachable_count: u32,
}

/// The lease of one group's epoch.
#[derive(Clone, Debug)]
struct Lease {
    epoch: Epoch,
    until: Instant,
    /// The time since which the lease has been renewed without a gap, or `None` if it has no
    /// holder.
    held_since: Option<Instant>,
    /// The time since which the primary has reached no worker while its auxiliary has reached some.
    alone_since: Option<Instant>,
    /// The time since which neither balancer has reached a worker while another group has reached
    /// some.
    stranded_since: Option<Instant>,
    /// The auxiliary, and when the leader first saw it in this role.
    auxiliary: Option<(NodeId, Incarnation, Instant)>,
    /// The pending proposal that ends the lease by promoting the auxiliary or dissolving the group.
    ending: Option<Proposed>,
    /// The pending proposal that removes the auxiliary.
    vacating: Option<Proposed>,
}

impl Lease {
    fn begun(now: Instant, epoch: Epoch) -> Lease {
        Lease {
            epoch,
            until: now + LEASE,
            held_since: None,
            alone_since: None,
            stranded_since: None,
            auxiliary: None,
            ending: None,
            vacating: None,
        }
    }

    /// Returns true if the lease has been held for at least `span` and is not being ended.
    fn is_held(&self, now: Instant, span: Duration) -> bool {
        self.ending.is_none() && self.held_since.is_some_and(|since| now >= since + span)
    }

    /// Returns false if the leader no longer grants renewals of this lease.
    fn may_be_renewed(&self, now: Instant) -> bool {
        let is_long = |since: Option<Instant>, span| since.is_some_and(|at| now >= at + span);
        let is_alone = is_long(self.alone_since, UNREACHABLE);
        self.ending.is_none() && !is_alone && !is_long(self.stranded_since, GROUP_TIMEOUT)
    }
}

/// A proposal of the leader: group number, serial number and command.
pub(crate) type Proposal = (u64, Serial, Command);

/// The leader's state of all leases.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// The Raft term to which this state belongs, or `None` if this master is not the leader.
    term: Option<Term>,
    looked_at: Instant,
    leases: BTreeMap<u64, Lease>,
    /// The last contact with each balancer. Contains only balancers in the roster.
    heard: BTreeMap<NodeId, LastContact>,
    /// The serial number of the last proposal. This process never reuses one.
    last_serial: Serial,
    /// The pending proposal that moves workers between groups.
    moving: Option<Proposed>,
    /// The earliest time at which workers may be moved.
    move_due: Instant,
    /// The worker incarnations that their group could not reach when it was dissolved. They are not
    /// moved again, so that no group ends up with only dead workers.
    suspects: BTreeMap<NodeId, Incarnation>,
    /// The balancers whose group was dissolved because they reached no worker.
    back_offs: BTreeMap<NodeId, BackOff>,
}

impl Leases {
    /// Updates the leases from the replicated groups and the current leader term. Returns the
    /// commands to propose.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        term: Option<Term>,
        nodes: &Nodes,
        grants: &Grants,
    ) -> Vec<Proposal> {
        if term != self.term {
            let last_serial = self.last_serial;
            *self = Leases { term, looked_at: now, last_serial, ..Leases::default() };
        }
        if term.is_none() {
            return Vec::new();
        }
        let is_late = now.since(self.looked_at) >= STALL;
        self.looked_at = now;
        self.leases.retain(|number, _| nodes.groups.contains_key(number));
        for (&number, group) in &nodes.groups {
            let fresh = || Lease::begun(now, group.epoch);
            let lease = self.leases.entry(number).or_insert_with(fresh);
            if lease.epoch != group.epoch {
                *lease = fresh();
            }
            if is_late {
                lease.until = lease.until.max(now + LEASE);
                (lease.auxiliary, lease.stranded_since) = (None, None);
            }
            if now >= lease.until {
                lease.held_since = None;
            }
        }
        let mut proposals = self.again();
        for (&number, group) in &nodes.groups {
            proposals.extend(self.vacate(now, number, group, nodes));
            proposals.extend(self.end(now, number, group, nodes, grants));
        }
        proposals.extend(self.balance(now, nodes, grants));
        proposals
    }

    /// Repeats each proposal that may still be applied and is not in flight.
    fn again(&mut self) -> Vec<Proposal> {
        let Leases { leases, moving, last_serial, .. } = self;
        let of_groups = leases.iter_mut().flat_map(|(&number, lease)| {
            let proposed = [&mut lease.ending, &mut lease.vacating];
            proposed.into_iter().flatten().map(move |proposed| (number, proposed))
        });
        let of_all = moving.iter_mut().map(|proposed| (ALL_GROUPS, proposed));
        let mut proposals = Vec::new();
        for (number, proposed) in of_groups.chain(of_all) {
            if proposed.under_way.is_none() {
                let serial = last_serial.give_next();
                proposed.under_way = Some(serial);
                proposals.push((number, serial, proposed.command.clone()));
            }
        }
        proposals
    }

    /// Returns the last contact with this incarnation of a balancer.
    fn last_contact(&self, node: NodeId, incarnation: Incarnation) -> Option<LastContact> {
        let heard = self.heard.get(&node).copied();
        heard.filter(|heard| heard.incarnation == incarnation)
    }

    /// Proposes to remove the group's auxiliary if it is unresponsive.
    fn vacate(
        &mut self,
        now: Instant,
        number: u64,
        group: &Group,
        nodes: &Nodes,
    ) -> Option<Proposal> {
        let auxiliary = nodes.auxiliary_of(group);
        let heard = auxiliary.and_then(|(node, incarnation)| self.last_contact(node, incarnation));
        let lease = self.leases.get_mut(&number)?;
        let Some((node, incarnation)) = auxiliary else {
            lease.auxiliary = None;
            return None;
        };
        let seat = lease.auxiliary.filter(|&(who, which, _)| (who, which) == (node, incarnation));
        let (_, _, seen) = *lease.auxiliary.insert(seat.unwrap_or((node, incarnation, now)));
        let last = heard.map_or(seen, |heard| heard.at.max(seen));
        if now < last + GROUP_TIMEOUT || lease.vacating.is_some() || lease.ending.is_some() {
            return None;
        }
        let command =
            Command::AuxiliaryRemoved { group: number, epoch: group.epoch, node, incarnation };
        let serial = self.last_serial.give_next();
        lease.vacating = Some(Proposed::new(command.clone(), serial));
        Some((number, serial, command))
    }

    /// Proposes to end an expired lease, by promoting the auxiliary or dissolving the group.
    fn end(
        &mut self,
        now: Instant,
        number: u64,
        group: &Group,
        nodes: &Nodes,
        grants: &Grants,
    ) -> Option<Proposal> {
        let is_lately = |heard: &LastContact| now < heard.at + RECENT_CONTACT;
        let auxiliary = nodes.auxiliary_of(group).and_then(|(node, incarnation)| {
            let heard = self.last_contact(node, incarnation).filter(is_lately)?;
            Some((node, heard))
        });
        let primary = group.primary?;
        let reached = self.heard.get(&primary).map(|heard| heard.reachable_count);
        let reached_by_auxiliary = auxiliary.map_or(0, |(_, heard)| heard.reachable_count);
        let is_alone = reached == Some(0) && reached_by_auxiliary > 0;
        // The reachable count of an unresponsive primary is stale.
        let is_there = self.heard.get(&primary).is_some_and(is_lately);
        let is_stranded = reached == Some(0)
            && is_there
            && reached_by_auxiliary == 0
            && grants.outstanding(number) > 0
            && self.is_other_reaching(now, number, nodes);
        let lease = self.leases.get_mut(&number)?;
        let since = |is_so: bool, since: Option<Instant>| is_so.then(|| since.unwrap_or(now));
        lease.alone_since = since(is_alone, lease.alone_since);
        lease.stranded_since = since(is_stranded, lease.stranded_since);
        if now < lease.until || lease.ending.is_some() {
            return None;
        }
        let is_given_up = lease.stranded_since.is_some_and(|at| now >= at + GROUP_TIMEOUT);
        let is_left = auxiliary.is_none() && now >= lease.until + GROUP_TIMEOUT;
        let epoch = group.epoch;
        let command = if is_given_up || is_left {
            let next_group = self.next_group(now, number, is_left, nodes)?;
            if is_given_up {
                self.suspect(number, nodes);
                let balancers = [Some(primary), auxiliary.map(|(node, _)| node)];
                self.start_backoff(now, balancers.into_iter().flatten(), nodes);
            }
            Command::GroupLost { group: number, epoch, next_group }
        } else {
            let (successor, heard) = auxiliary?;
            let incarnation = heard.incarnation;
            Command::LeaseExpired { group: number, epoch, successor, incarnation }
        };
        let serial = self.last_serial.give_next();
        let lease = self.leases.get_mut(&number)?;
        lease.ending = Some(Proposed::new(command.clone(), serial));
        Some((number, serial, command))
    }

    /// Returns false if this master is the leader and knows that the group's lease has no holder.
    pub(crate) fn is_led(&self, number: u64) -> bool {
        let is_over = |lease: &Lease| lease.held_since.is_none() && self.looked_at >= lease.until;
        self.term.is_none() || !self.leases.get(&number).is_some_and(is_over)
    }

    /// Records a balancer's renewal, and extends the lease if that balancer holds it.
    pub(crate) fn renewed(&mut self, now: Instant, number: u64, renewal: &Renewal, nodes: &Nodes) {
        let Renewal { node, incarnation, reachable_count, .. } = *renewal;
        self.heard.insert(node, LastContact { incarnation, at: now, reachable_count });
        if reachable_count > 0 {
            self.back_offs.remove(&node);
        }
        let Some(group) = nodes.groups.get(&number) else { return };
        let is_primary = group.primary == Some(node)
            && nodes.incarnation_of(node) == Some(incarnation)
            && (renewal.epoch == group.epoch || renewal.epoch == Epoch(0));
        if !is_primary || !self.may_answer(now, number, group.epoch) {
            return;
        }
        if let Some(lease) = self.leases.get_mut(&number).filter(|it| it.epoch == group.epoch) {
            lease.until = lease.until.max(now + LEASE);
            lease.held_since.get_or_insert(now);
        }
    }

    /// Returns true if a renewal that arrived at `asked_at`, in this term, may be granted now.
    ///
    /// The leader must honour the lease for the full duration that it grants. A renewal that did
    /// not extend the lease on arrival is therefore granted only if the lease began later or
    /// another renewal extended it.
    pub(crate) fn may_grant(
        &self,
        now: Instant,
        number: u64,
        epoch: Epoch,
        asked_at: Instant,
    ) -> bool {
        // The lease of a new epoch begins at the next tick.
        let lasts = |lease: &Lease| lease.epoch != epoch || lease.until >= asked_at + LEASE;
        self.may_answer(now, number, epoch) && self.leases.get(&number).is_none_or(lasts)
    }

    /// Returns false if the leader no longer grants renewals for this epoch of the group.
    fn may_answer(&self, now: Instant, number: u64, epoch: Epoch) -> bool {
        let lease = self.leases.get(&number).filter(|lease| lease.epoch == epoch);
        lease.is_none_or(|lease| lease.may_be_renewed(now))
    }

    /// Handles the end of a proposal. A command that may still be applied remains pending.
    pub(crate) fn settled(&mut self, number: u64, serial: Serial, fate: ProposalOutcome) {
        let lease = self.leases.get_mut(&number);
        let of_group = lease.map(|it| [&mut it.ending, &mut it.vacating]);
        for proposed in of_group.into_iter().flatten().chain([&mut self.moving]) {
            let is_it = |proposed: &mut Proposed| proposed.under_way == Some(serial);
            if let Some(ended) = proposed.take_if(is_it) {
                *proposed = ended.after(fate);
            }
        }
    }

    /// Returns the next time at which a lease may expire or a group may be dissolved.
    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let ends = self.leases.values().flat_map(|it| [it.until, it.until + GROUP_TIMEOUT]);
        ends.filter(|&until| until > self.looked_at).min()
    }
}

impl Serial {
    fn give_next(&mut self) -> Serial {
        self.0 += 1;
        *self
    }
}

/// Returns the group of a balancer, if this incarnation is registered and has one.
pub(crate) fn group_of(nodes: &Nodes, node: NodeId, incarnation: Incarnation) -> Option<u64> {
    let known = nodes.nodes.get(&node)?;
    let registration = &known.registration;
    let is_it = registration.role == Role::Balancer && registration.incarnation == incarnation;
    (is_it && known.group != 0).then_some(known.group)
}

/// The backoff of a balancer whose group was dissolved because it reached no worker. It gets no
/// workers during this time.
#[derive(Clone, Copy, Debug)]
struct BackOff {
    /// The number of earlier backoffs since the balancer last reached a worker.
    times: u32,
    /// The end of the backoff.
    until: Instant,
}

#[cfg(test)]
mod tests;
