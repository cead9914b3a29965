//! Admission control: limits the number and bytes of requests in progress, per peer and in total.
//!
//! A request over a limit is not queued but refused with a retry delay. A flood of requests
//! therefore costs the sender time, and costs this node no memory.

use std::collections::BTreeMap;

use node::logic::network::Peer;
use proto::limits;
use proto::time::Duration;

/// The limits for one kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The maximum number of requests of one peer.
    pub peer_count: usize,
    /// The maximum bytes of one peer's requests.
    pub peer_bytes: usize,
    /// The maximum number of requests of all peers.
    pub count: usize,
    /// The maximum bytes of all requests.
    pub bytes: usize,
}

/// The limits on a storage node's work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StorageLimits {
    /// The limits for storing blocks.
    pub puts: Bounds,
    /// The limits for reading blocks and for queries about their presence.
    pub reads: Bounds,
    /// The limits for assembling whole files. Each file counts as 32 MiB.
    pub files: Bounds,
    /// The pace of background work.
    pub upkeep: MaintenanceRates,
}

impl Default for StorageLimits {
    fn default() -> StorageLimits {
        const BLOCK: usize = limits::BLOCK_BYTES;
        StorageLimits {
            // One peer alone can saturate the disk; four such peers can be queued at once.
            puts: Bounds {
                peer_count: 1024,
                peer_bytes: 8 * BLOCK,
                count: 4096,
                bytes: 32 * BLOCK,
            },
            // The size of a read is known only afterwards, so only the count is limited.
            reads: Bounds { peer_count: 64, peer_bytes: 0, count: 256, bytes: 0 },
            files: Bounds {
                peer_count: 2,
                peer_bytes: 2 * limits::WHOLE_FILE_BYTES,
                count: 8,
                bytes: 8 * limits::WHOLE_FILE_BYTES,
            },
            upkeep: MaintenanceRates::default(),
        }
    }
}

impl StorageLimits {
    /// Returns the limits for a node that writes with this many threads. Each may have the window of one
    /// connection to work on.
    #[must_use]
    pub fn for_threads(threads: usize, upkeep: MaintenanceRates) -> StorageLimits {
        let least = StorageLimits::default();
        let bytes = least.puts.bytes.max(threads * least.puts.peer_bytes);
        StorageLimits { puts: Bounds { bytes, ..least.puts }, upkeep, ..least }
    }
}

/// The pace of a node's background work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MaintenanceRates {
    /// The rate limit for sending blocks to other nodes, in bytes per second; 0 means unlimited.
    pub move_bytes_per_s: u64,
    /// The time from the end of one replica check to the next, unless an event starts one earlier.
    pub pass_period: Duration,
    /// The period in which the digest of every block is verified once.
    pub scrub_period: Duration,
    /// The maximum number of blocks that a replica check has in progress; at least 2048.
    pub pass_blocks: usize,
}

impl Default for MaintenanceRates {
    fn default() -> MaintenanceRates {
        MaintenanceRates {
            move_bytes_per_s: 200 << 20,
            pass_period: Duration::from_secs(600),
            scrub_period: Duration::from_secs(7 * 24 * 3600),
            // This takes less than 10 MB.
            pass_blocks: 1 << 16,
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Load {
    count: usize,
    bytes: usize,
}

/// The requests of one kind that are in progress.
#[derive(Debug)]
pub(super) struct Admission {
    bounds: Bounds,
    all: Load,
    peers: BTreeMap<Peer, Load>,
}

impl Admission {
    pub(super) fn new(bounds: Bounds) -> Admission {
        Admission { bounds, all: Load::default(), peers: BTreeMap::new() }
    }

    /// Admits a request of `bytes`, or returns false. The per-peer limits do not apply to a peer
    /// with no request in flight, however large its request is.
    pub(super) fn admit(&mut self, peer: Peer, bytes: usize) -> bool {
        let own = self.peers.get(&peer).copied().unwrap_or_default();
        let is_own_full = own.count > 0
            && (own.count >= self.bounds.peer_count
                || own.bytes.saturating_add(bytes) > self.bounds.peer_bytes);
        let is_full = self.all.count > 0
            && (self.all.count >= self.bounds.count
                || self.all.bytes.saturating_add(bytes) > self.bounds.bytes);
        if is_own_full || is_full {
            return false;
        }
        let own = self.peers.entry(peer).or_default();
        for load in [own, &mut self.all] {
            load.count += 1;
            load.bytes += bytes;
        }
        true
    }

    /// Releases the capacity of a finished request.
    pub(super) fn release(&mut self, peer: Peer, bytes: usize) {
        let own = self.peers.get_mut(&peer).expect("what is released was admitted");
        own.count -= 1;
        own.bytes -= bytes;
        if own.count == 0 {
            self.peers.remove(&peer);
        }
        self.all.count -= 1;
        self.all.bytes -= bytes;
    }

    /// Returns the number of requests in progress.
    pub(super) fn count(&self) -> usize {
        self.all.count
    }

    pub(super) fn check_invariants(&self) {
        let mut sum = Load::default();
        for load in self.peers.values() {
            assert!(load.count > 0, "a peer without requests is kept");
            sum.count += load.count;
            sum.bytes += load.bytes;
        }
        assert_eq!(sum, self.all, "the peers' loads add up");
        assert!(self.all.count <= self.bounds.count.max(1), "more requests than the bound");
    }
}

#[cfg(test)]
mod tests {
    use node::logic::network::Link;

    use super::*;

    fn peer(number: u32) -> Peer {
        Peer::Link(Link(number))
    }

    #[test]
    fn each_limit_refuses_requests_until_one_is_released() {
        let bounds = Bounds { peer_count: 2, peer_bytes: 100, count: 3, bytes: 150 };
        let mut admission = Admission::new(bounds);
        assert!(admission.admit(peer(1), 60));
        assert!(!admission.admit(peer(1), 60), "the peer's bytes");
        assert!(admission.admit(peer(1), 10));
        assert!(!admission.admit(peer(1), 1), "the peer's requests");
        assert!(!admission.admit(peer(2), 100), "the bytes of all");
        assert!(admission.admit(peer(2), 10));
        assert!(!admission.admit(peer(3), 1), "the requests of all");
        admission.check_invariants();
        admission.release(peer(1), 60);
        assert!(admission.admit(peer(3), 90));
        admission.check_invariants();
        for (number, bytes) in [(1, 10), (2, 10), (3, 90)] {
            admission.release(peer(number), bytes);
        }
        assert_eq!(admission.count(), 0);
        assert!(admission.admit(peer(4), 1_000), "a single request is never too large");
        admission.check_invariants();
    }
}
