//! Maintains the links to the primary and the auxiliary of the worker's group, and sends heartbeats
//! on both.
//!
//! A worker that was moved to another group keeps its links to the former balancers while it holds
//! their tasks and they respond. It reports on those tasks but accepts no new ones from them.

use node::logic::network::{Link, NetworkEffect, Peer};
use node::logic::pace::{HEARTBEAT, Stretch};
use proto::ids::{Epoch, Incarnation, MachineId, NodeId};
use proto::messages::task::{
    ResourceAmount, WorkerHeartbeat, WorkerHeartbeatReply, WorkerResources,
};
use proto::messages::telemetry::TelemetryStatus;
use proto::record::encode;
use proto::time::{Duration, Instant};
use proto::wire::bytes_of;

use super::capacity::Loans;
use super::inventory::TaskInventory;
use super::round_trip::RoundTrip;

/// How long a balancer may be unresponsive before its link is reopened.
const SILENCE: Duration = Duration::from_millis(3_000);

/// The number of the first balancer link. Link 0 goes to a master.
const FIRST_LINK: u32 = 1;

/// The maximum number of balancer links: the primary and the auxiliary, and briefly those of the
/// former group.
const MOST: usize = 4;

/// The number of balancers in a complete group.
const GROUP_SIZE: usize = 2;

/// The first link number after those for masters and balancers.
pub(super) const LINKS_END: u32 = FIRST_LINK + MOST as u32;

/// The value of `refusing` in heartbeats to the balancers of a former group.
const MOVED: u8 = 3;

/// The worker's current or former membership of a group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Membership {
    /// The group; 0 before the first registration.
    pub(super) group: u64,
    /// The index of the log entry that assigned the worker to the group; 0 before the first
    /// registration.
    pub(super) assignment: u64,
    /// The highest epoch seen under this assignment.
    pub(super) epoch: Epoch,
}

/// The contents of a heartbeat, except for the inventory.
#[derive(Clone, Debug)]
pub(super) struct Heartbeat {
    pub(super) node: NodeId,
    pub(super) incarnation: Incarnation,
    pub(super) membership: Membership,
    pub(super) slot_count: u32,
    pub(super) free_slot_count: u32,
    pub(super) cpu_milli: u64,
    pub(super) memory_bytes: u64,
    pub(super) loans: Loans,
    pub(super) is_for_upkeep: bool,
    pub(super) can_separate_people: bool,
    pub(super) resources: Vec<ResourceAmount>,
    pub(super) machine: MachineId,
    pub(super) refusing: u8,
    pub(super) left_us: u64,
}

/// The state of a link to a balancer of a former group.
#[derive(Clone, Copy, Debug)]
struct Former {
    membership: Membership,
    /// The link stays open until this time even if none of the group's tasks is held, so that the
    /// balancer learns of the move.
    tell_until: Instant,
}

/// A balancer of the current group or of a former one.
#[derive(Clone, Debug)]
struct Balancer {
    link: Link,
    address: String,
    /// Set if the balancer belongs to a former group.
    former: Option<Former>,
    is_connected: bool,
    /// The time when the next heartbeat is due in a small group.
    heartbeat_due: Instant,
    /// The later time until which it may wait in a large group, unless something has changed.
    rests_until: Instant,
    /// The stretch that the balancer asks for.
    stretch: Stretch,
    /// The time when the link is reopened unless a reply arrives first.
    unresponsive_at: Instant,
    /// The number of the last dispatch that the balancer says it sent on this connection.
    last_dispatch: u64,
    /// The round-trip time, which the balancer adds to the prefetch window.
    round_trip: RoundTrip,
}

/// The balancers that the worker has links to.
#[derive(Clone, Debug, Default)]
pub(super) struct Balancers {
    balancers: Vec<Balancer>,
    /// True if a balancer became unresponsive since the last `take_unresponsive`.
    is_one_unresponsive: bool,
    /// The stretch that the size of the cluster suggests. It lengthens only timeouts.
    pub(super) expected: Stretch,
    /// The worker's status. In a large group, clients get it from the balancers.
    pub(super) status: String,
}

impl Balancers {
    /// Returns the balancers of the current group.
    fn current(&self) -> impl Iterator<Item = &Balancer> {
        self.balancers.iter().filter(|balancer| balancer.former.is_none())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.current().next().is_none()
    }

    /// Returns true if the masters named fewer balancers than a complete group has.
    pub(super) fn is_short(&self) -> bool {
        self.current().count() < GROUP_SIZE
    }

    /// Returns true if no balancer of the group is connected. The group may be gone.
    pub(super) fn are_all_gone(&self) -> bool {
        !self.current().any(|balancer| balancer.is_connected)
    }

    /// Returns true once after a balancer became unresponsive. The masters may know a replacement.
    pub(super) fn take_unresponsive(&mut self) -> bool {
        std::mem::take(&mut self.is_one_unresponsive)
    }

    /// Marks the current balancers as belonging to the former membership `before`. Drops
    /// disconnected balancers immediately.
    pub(super) fn leave(
        &mut self,
        now: Instant,
        before: Membership,
        network: &mut Vec<NetworkEffect>,
    ) {
        self.balancers.retain_mut(|balancer| {
            if balancer.former.is_none() {
                let former = Former { membership: before, tell_until: now + HEARTBEAT };
                balancer.former = Some(former);
                balancer.flush_at_once(now);
            }
            if !balancer.is_connected {
                network.push(NetworkEffect::Close { link: balancer.link });
            }
            balancer.is_connected
        });
    }

    /// Applies the group's list of addresses: opens links to new balancers and closes those to
    /// removed ones.
    pub(super) fn set_addresses(
        &mut self,
        now: Instant,
        addresses: &str,
        network: &mut Vec<NetworkEffect>,
    ) {
        let named = addresses.split(',').filter(|address| !address.is_empty());
        let named: Vec<&str> = named.take(MOST).collect();
        self.balancers.retain_mut(|balancer| {
            let is_named = named.contains(&balancer.address.as_str());
            if is_named && balancer.former.take().is_some() {
                balancer.flush_at_once(now);
            }
            let is_kept = is_named || balancer.former.is_some();
            if !is_kept {
                network.push(NetworkEffect::Close { link: balancer.link });
            }
            is_kept
        });
        for address in named {
            if self.balancers.iter().any(|balancer| balancer.address == address) {
                continue;
            }
            let Some(link) = self.free_link(network) else { break };
            network.push(NetworkEffect::Open { link, address: address.to_owned() });
            self.balancers.push(Balancer {
                link,
                address: address.to_owned(),
                former: None,
                is_connected: false,
                heartbeat_due: now,
                rests_until: now,
                stretch: Stretch::default(),
                unresponsive_at: now + self.expected.twice(SILENCE),
                last_dispatch: 0,
                round_trip: RoundTrip::default(),
            });
        }
    }

    /// Returns an unused link. If all are in use, closes and reuses one from the oldest former
    /// group.
    fn free_link(&mut self, network: &mut Vec<NetworkEffect>) -> Option<Link> {
        if self.balancers.len() >= MOST {
            let left = self.balancers.iter().enumerate();
            let left = left.filter_map(|(at, it)| Some((it.former?.membership.assignment, at)));
            let (_, at) = left.min()?;
            network.push(NetworkEffect::Close { link: self.balancers.remove(at).link });
        }
        let is_used = |link: &u32| self.balancers.iter().any(|known| known.link.0 == *link);
        (FIRST_LINK..LINKS_END).find(|link| !is_used(link)).map(Link)
    }

    /// Returns true if `link` goes to a balancer of the current or a former group.
    pub(super) fn has(&self, link: Link) -> bool {
        self.balancers.iter().any(|balancer| balancer.link == link)
    }

    /// Records that a balancer accepted the link. A restarted balancer numbers its dispatches from
    /// 1 again.
    pub(super) fn connected(&mut self, now: Instant, link: Link) {
        let expected = self.expected;
        if let Some(balancer) = self.of(link) {
            balancer.is_connected = true;
            balancer.last_dispatch = 0;
            balancer.round_trip.connected();
            balancer.flush_at_once(now);
            balancer.expect_reply(now, expected);
        }
    }

    /// Closes a link that the balancer refused. It is reopened later.
    pub(super) fn refused(&mut self, now: Instant, link: Link, network: &mut Vec<NetworkEffect>) {
        if let Some(balancer) = self.of(link) {
            balancer.is_connected = false;
            balancer.unresponsive_at = now + SILENCE;
            network.push(NetworkEffect::Close { link });
        }
        // Links to former balancers are not reopened.
        self.balancers.retain(|balancer| balancer.link != link || balancer.former.is_none());
    }

    /// Records a reply to a heartbeat.
    pub(super) fn answered(&mut self, now: Instant, link: Link, reply: &WorkerHeartbeatReply) {
        let expected = self.expected;
        if let Some(balancer) = self.of(link) {
            balancer.stretch = Stretch::from_wire(reply.stretch_ms);
            balancer.expect_reply(now, expected);
            balancer.last_dispatch = reply.last_dispatch;
            balancer.round_trip.answered(now);
        }
    }

    /// Returns the former membership that `link` belongs to, or `None` for the current group.
    pub(super) fn former(&mut self, link: Link) -> Option<&mut Membership> {
        let former = self.of(link)?.former.as_mut()?;
        Some(&mut former.membership)
    }

    /// Makes all heartbeats due now, after a change that the balancers must know of.
    pub(super) fn flush_at_once(&mut self, now: Instant) {
        self.balancers.iter_mut().for_each(|balancer| balancer.flush_at_once(now));
    }

    /// Sends the next heartbeats as early as in a small group.
    pub(super) fn hurry(&mut self) {
        self.balancers.iter_mut().for_each(|balancer| balancer.rests_until = Instant(0));
    }

    fn of(&mut self, link: Link) -> Option<&mut Balancer> {
        self.balancers.iter_mut().find(|balancer| balancer.link == link)
    }

    /// Sends a record to all connected balancers.
    pub(super) fn send_all(&self, record: &[u8], network: &mut Vec<NetworkEffect>) {
        let connected = self.balancers.iter().filter(|balancer| balancer.is_connected);
        network.extend(connected.map(|balancer| {
            let to = Peer::Link(balancer.link);
            NetworkEffect::Send { to, record: record.to_vec() }
        }));
    }

    pub(super) fn tick(
        &mut self,
        now: Instant,
        heartbeat: &Heartbeat,
        held: &TaskInventory,
        network: &mut Vec<NetworkEffect>,
    ) {
        self.balancers.retain_mut(|balancer| {
            let is_over = balancer.is_over(now, held);
            if is_over {
                network.push(NetworkEffect::Close { link: balancer.link });
            }
            !is_over
        });
        for balancer in &mut self.balancers {
            if now >= balancer.unresponsive_at {
                self.is_one_unresponsive = true;
                balancer.is_connected = false;
                balancer.expect_reply(now, self.expected);
                let address = balancer.address.clone();
                network.push(NetworkEffect::Open { link: balancer.link, address });
            }
            if balancer.is_connected && now >= balancer.next_heartbeat() {
                balancer.schedule_heartbeat(now, heartbeat.node);
                balancer.round_trip.asked(now);
                let record = heartbeat.record(balancer, held);
                let to = Peer::Link(balancer.link);
                network.push(NetworkEffect::Send { to, record });
                if !heartbeat.resources.is_empty() {
                    let record =
                        encode(&WorkerResources::default(), &[bytes_of(&heartbeat.resources)]);
                    network.push(NetworkEffect::Send { to, record });
                }
                if balancer.stretch != Stretch::default() && !self.status.is_empty() {
                    let record = encode(&TelemetryStatus::default(), &[self.status.as_bytes()]);
                    network.push(NetworkEffect::Send { to, record });
                }
            }
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let due = |balancer: &Balancer| match balancer.is_connected {
            true => balancer.next_heartbeat().min(balancer.unresponsive_at),
            false => balancer.unresponsive_at,
        };
        self.balancers.iter().map(due).min()
    }
}

impl Balancer {
    fn next_heartbeat(&self) -> Instant {
        self.heartbeat_due.max(self.rests_until)
    }

    fn flush_at_once(&mut self, now: Instant) {
        (self.heartbeat_due, self.rests_until) = (now, now);
    }

    fn expect_reply(&mut self, now: Instant, expected: Stretch) {
        self.unresponsive_at = now + self.stretch.max(expected).twice(SILENCE);
    }

    /// In a large group each worker has its own phase. Otherwise a takeover, which all workers answer
    /// at once, would leave them in step.
    fn schedule_heartbeat(&mut self, now: Instant, worker: NodeId) {
        let interval = self.stretch.once(HEARTBEAT).0;
        let phase = (now.0 + worker.0 as u64 % interval) % interval;
        self.heartbeat_due = now + HEARTBEAT;
        self.rests_until =
            if self.former.is_some() { now } else { now + Duration(interval - phase) };
    }

    /// Returns true if the link to a former balancer can be closed: the balancer is unresponsive,
    /// or it knows of the move and the worker holds none of its tasks.
    fn is_over(&mut self, now: Instant, held: &TaskInventory) -> bool {
        let Some(former) = &mut self.former else { return false };
        if now >= self.unresponsive_at {
            return true;
        }
        if now < self.heartbeat_due {
            return false;
        }
        if held.holds_up_to(former.membership.assignment) {
            former.tell_until = now + HEARTBEAT;
        }
        now >= former.tell_until
    }
}

impl Heartbeat {
    /// Encodes the heartbeat for one balancer. A former balancer gets the former membership.
    fn record(&self, balancer: &Balancer, held: &TaskInventory) -> Vec<u8> {
        let (membership, refusing) = match balancer.former {
            Some(former) => (former.membership, MOVED),
            None => (self.membership, self.refusing),
        };
        let (ranges, foreign_count) = held.inventory_for(membership.assignment);
        let round_trip = balancer.round_trip.mean().unwrap_or_default();
        let message = WorkerHeartbeat {
            worker_incarnation: self.incarnation.0,
            assignment: membership.assignment,
            epoch: membership.epoch.0,
            dispatch_echo: balancer.last_dispatch,
            slot_count: self.slot_count,
            free_slot_count: self.free_slot_count,
            cpu_milli: self.cpu_milli,
            memory_bytes: self.memory_bytes,
            machine_uuid: self.machine.to_wire(),
            refusing,
            group: membership.group,
            foreign_count,
            left_us: self.left_us,
            stretch_ms: balancer.stretch.to_wire(),
            is_for_upkeep: self.is_for_upkeep.into(),
            can_separate_people: self.can_separate_people.into(),
            proves_live_sets: 1,
            lent_count: self.loans.count,
            lent_cpu_milli: self.loans.cpu_milli,
            lent_memory_bytes: self.loans.memory_bytes,
            round_trip_us: round_trip.as_micros(),
            ..WorkerHeartbeat::default()
        };
        encode(&message, &[bytes_of(&ranges)])
    }
}
