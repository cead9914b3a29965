//! Caches the newest ring version from the masters and decides when to fetch it again.
//!
//! The owner does the fetching, because a worker uses its existing links to the masters for that.

use proto::ids::{BlockId, MachineId, NodeId, RingVersion};
use proto::limits;
use proto::ring::{CANDIDATE_COUNT, Placement};
use proto::status::RingUse;
use proto::time::{Duration, Instant};

use super::rings::{OlderVersion, RingAnswer};

/// The minimum delay after a fetch that brought nothing new. A refusing node may know a version
/// that the queried master has not applied yet.
const FETCH_INTERVAL: Duration = Duration::from_millis(100);

/// The minimum interval between fetches that no refusal has triggered.
const REFRESH_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fetch {
    /// The cached ring is good enough.
    No,
    /// A fetch is due as soon as the interval allows.
    Wanted,
    /// A fetch is in flight.
    Asked,
}

/// The nodes that may have a block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockLocations {
    /// The nodes in search order:
    /// - the owners and then the candidates in the newest version;
    /// - those in older versions that are not drained yet, which may hold the only copy after a
    ///   hand-off;
    /// - the nodes that have the block only if it was stored with extra replicas.
    pub nodes: Vec<NodeId>,
    /// The number of leading `nodes` that own the block in the newest version.
    pub owner_count: usize,
    /// The number of leading `nodes` that must deny having the block before it counts as missing.
    pub needed_count: usize,
    /// True if the block may exist only on nodes that were removed as unresponsive. The remaining
    /// nodes then cannot prove that it is missing.
    pub is_away: bool,
}

/// The ring as a client knows it.
#[derive(Clone, Debug)]
pub struct RingView {
    known: Option<RingAnswer>,
    /// True if a node refused the cached version.
    is_refused: bool,
    fetch: Fetch,
    last_fetch: Instant,
    was_fruitless: bool,
}

impl Default for RingView {
    fn default() -> RingView {
        RingView::new()
    }
}

impl RingView {
    /// Creates an empty view.
    #[must_use]
    pub fn new() -> RingView {
        RingView {
            known: None,
            is_refused: false,
            fetch: Fetch::No,
            last_fetch: Instant::default(),
            was_fruitless: false,
        }
    }

    /// Returns the cached ring, or `None` before the first reply and while a newer version is
    /// awaited.
    #[must_use]
    pub fn usable(&self) -> Option<&RingAnswer> {
        if self.is_refused { None } else { self.known.as_ref() }
    }

    /// Returns the cached ring, even if it is too old for placing blocks.
    #[must_use]
    pub fn known(&self) -> Option<&RingAnswer> {
        self.known.as_ref()
    }

    /// Returns the version of the cached ring, or 0 if there is none.
    #[must_use]
    pub fn version(&self) -> RingVersion {
        self.known.as_ref().map_or(RingVersion(0), |known| known.ring.version())
    }

    /// Returns the address of a node, or `None` if no ring version has it.
    #[must_use]
    pub fn address(&self, node: NodeId) -> Option<&str> {
        let address = self.known.as_ref()?.addresses.get(&node)?;
        (!address.is_empty()).then_some(address.as_str())
    }

    /// Returns true if a node reports that it is on the given machine.
    #[must_use]
    pub fn is_on(&self, node: NodeId, machine: MachineId) -> bool {
        let known = self.known.as_ref().and_then(|known| known.machines.get(&node));
        known.is_some_and(|known| *known == machine)
    }

    /// Returns the owners and candidates of a block in the newest version, and its replica count.
    /// Returns `None` without a usable ring.
    ///
    /// `wanted` is the requested replica count, which is capped at the number of nodes. 0 selects
    /// the cluster's default.
    #[must_use]
    pub fn placement(&self, block: BlockId, wanted: u8) -> Option<(Placement, usize)> {
        let known = self.usable()?;
        let replicas = match wanted {
            0 => known.replica_count.max(1),
            wanted => {
                let members = known.ring.members().iter();
                usize::from(wanted).min(members.filter(|it| it.weight > 0).count()).max(1)
            }
        };
        let partition = known.ring.partition_of(block);
        Some((known.ring.placement(partition, replicas), replicas))
    }

    /// Returns the nodes that may have a block, or `None` without a usable ring.
    #[must_use]
    pub fn places(&self, block: BlockId) -> Option<BlockLocations> {
        let known = self.usable()?;
        let replicas = known.replica_count.max(1);
        let count = replicas + CANDIDATE_COUNT;
        let mut nodes = known.ring.owners(block, count.max(limits::REPLICAS));
        let further = nodes.split_off(count.min(nodes.len()));
        let owner_count = replicas.min(nodes.len());
        let mut is_away = false;
        for OlderVersion { ring, by_it } in &known.older {
            let lay = match by_it {
                RingUse::Registers => continue,
                RingUse::Blocks => ring.owners(block, count),
                RingUse::Absent => {
                    is_away |= ring.may_be_away(&known.ring, block, replicas);
                    // Skip nodes that were removed as unresponsive.
                    let mut lay = ring.owners(block, count);
                    lay.retain(|node| known.ring.has_member(*node));
                    lay
                }
            };
            add_new(&mut nodes, lay);
        }
        let needed_count = nodes.len();
        add_new(&mut nodes, further);
        Some(BlockLocations { nodes, owner_count, needed_count, is_away })
    }

    /// Requests a ring newer than `refused`, unless one is cached. The cached ring is unusable
    /// until the masters reply.
    pub fn want_newer_than(&mut self, refused: RingVersion) {
        if self.version() <= refused {
            self.is_refused = true;
            if self.fetch == Fetch::No {
                self.fetch = Fetch::Wanted;
            }
        }
    }

    /// Requests a refresh because nodes are unresponsive and the ring may have changed. The cached
    /// ring stays usable.
    pub fn want_refresh(&mut self, now: Instant) {
        if self.fetch == Fetch::No && now >= self.last_fetch + REFRESH_INTERVAL {
            self.fetch = Fetch::Wanted;
        }
    }

    /// Requests a fetch because a register shard uses another version than the cached one. That can
    /// change without a new ring version.
    pub fn want_again(&mut self) {
        if self.fetch == Fetch::No {
            self.fetch = Fetch::Wanted;
        }
    }

    /// Returns true, once per fetch, if the owner must fetch the ring now.
    pub fn take_fetch(&mut self, now: Instant) -> bool {
        let is_due = self.next_deadline().is_some_and(|due| now >= due);
        if is_due {
            self.fetch = Fetch::Asked;
            self.last_fetch = now;
        }
        is_due
    }

    /// Returns the time at which [`RingView::take_fetch`] may become true.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        let pause = if self.was_fruitless { FETCH_INTERVAL } else { Duration::ZERO };
        (self.fetch == Fetch::Wanted).then_some(self.last_fetch + pause)
    }

    /// Handles the masters' reply, or `None` for a failed fetch, which is then retried. Returns
    /// true if the version is newer.
    ///
    /// An older version is ignored but ends the wait. If a node refuses again, another fetch
    /// follows.
    pub fn answered(&mut self, answer: Option<RingAnswer>) -> bool {
        self.was_fruitless = true;
        let Some(answer) = answer else {
            self.fetch = Fetch::Wanted;
            return false;
        };
        self.fetch = Fetch::No;
        self.is_refused = false;
        let is_newer = self.known.is_none() || answer.ring.version() > self.version();
        if is_newer {
            self.known = Some(answer);
            self.was_fruitless = false;
        } else if answer.ring.version() == self.version() {
            // Addresses and the versions of registers change without a newer version.
            self.known = Some(answer);
        }
        is_newer
    }
}

fn add_new(nodes: &mut Vec<NodeId>, more: Vec<NodeId>) {
    for node in more {
        if !nodes.contains(&node) {
            nodes.push(node);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proto::ids::StoreId;
    use proto::ring::{Member, Ring};

    use super::*;

    fn ring(version: u64) -> RingAnswer {
        let member = |n: u128| Member { node: NodeId(n), store: StoreId(n), weight: 1, zone: 0 };
        let members = (1..=4).map(member).collect();
        let ring = Ring::new(RingVersion(version), 16, members).unwrap();
        let addresses = BTreeMap::from([(NodeId(1), "tcp://one".to_owned())]);
        let register_versions = vec![RingVersion(version); 16];
        RingAnswer {
            ring,
            older: Vec::new(),
            replica_count: 2,
            addresses,
            machines: BTreeMap::new(),
            register_versions,
            sweep_round: 1,
        }
    }

    #[test]
    fn a_ring_is_fetched_once_and_again_when_it_is_refused() {
        let mut view = RingView::new();
        assert!(view.placement(BlockId(0), 0).is_none());
        view.want_newer_than(RingVersion(0));
        assert!(view.take_fetch(Instant(0)));
        assert!(!view.take_fetch(Instant(0)));
        assert!(view.answered(Some(ring(5))));
        let (placement, replicas) = view.placement(BlockId(0), 0).unwrap();
        assert_eq!((placement.owners.len(), placement.candidates.len(), replicas), (2, 2, 2));
        assert_eq!(view.address(NodeId(1)), Some("tcp://one"));

        // A refusal of a version older than the cached one needs no fetch.
        view.want_newer_than(RingVersion(4));
        assert!(view.usable().is_some());
        view.want_newer_than(RingVersion(5));
        assert!(view.usable().is_none());
        assert!(view.take_fetch(Instant(10)), "at once");
        assert!(!view.answered(None));
        assert!(!view.take_fetch(Instant(20)), "not within the interval of a fruitless one");
        assert!(view.take_fetch(view.next_deadline().unwrap()), "a failed fetch is done again");
        assert!(!view.answered(Some(ring(4))));
        assert_eq!(view.version(), RingVersion(5));
    }

    #[test]
    fn a_refresh_leaves_the_cached_ring_usable() {
        let mut view = RingView::new();
        view.want_newer_than(RingVersion(0));
        assert!(view.take_fetch(Instant(0)));
        view.answered(Some(ring(5)));
        view.want_refresh(Instant(0));
        assert_eq!(view.next_deadline(), None, "not that soon");
        let later = Instant(0) + REFRESH_INTERVAL;
        view.want_refresh(later);
        assert!(view.take_fetch(later));
        assert!(view.usable().is_some());
        assert!(!view.answered(Some(ring(5))), "the same is nothing newer");
        assert!(view.answered(Some(ring(6))));
    }
}
