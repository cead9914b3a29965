//! Further connections to a storage node, while it moves blocks quickly.
//!
//! One thread encrypts all that a connection carries, so several connections are faster on a fast network. On
//! a slow one they would only delay each other's blocks. So they are used only while the node proves to be
//! fast, which also bounds how many of them a storage node has.

use node::logic::network::{Link, NetworkEffect};
use proto::time::{Duration, Instant};

/// A node is fast if it moves this much within [`FAST_PERIOD`], which is 64 MiB/s. A thread encrypts
/// several times as much.
const FAST_BYTES: u64 = 32 << 20;

const FAST_PERIOD: Duration = Duration::from_millis(500);

/// The time for which a node then counts as fast. It is shorter than the timeout of a put, so that a lost
/// block is sent again over the main link.
const FAST_FOR: Duration = Duration::from_secs(2);

/// The time for which unused side links stay open.
const IDLE: Duration = Duration::from_secs(5);

/// The time without side links after one has failed.
const BACKOFF: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct SideLink {
    link: Link,
    is_connected: bool,
    /// The content bytes in flight.
    bytes: u64,
}

/// The side links to one node.
#[derive(Debug, Default)]
pub(super) struct SideLinks {
    links: Vec<SideLink>,
    period_start: Instant,
    period_bytes: u64,
    fast_until: Instant,
    failed_until: Instant,
}

impl SideLinks {
    /// Counts content that has arrived or is stored. Returns true if side links should be opened.
    pub(super) fn count(&mut self, now: Instant, bytes: u64) -> bool {
        if now >= self.period_start + FAST_PERIOD {
            self.period_start = now;
            self.period_bytes = 0;
        }
        self.period_bytes += bytes;
        if self.period_bytes < FAST_BYTES || now < self.failed_until {
            return false;
        }
        self.fast_until = now + FAST_FOR;
        self.links.is_empty()
    }

    /// Opens as many as make `link_count` with the main link.
    pub(super) fn open(
        &mut self,
        main: Link,
        link_count: u8,
        address: &str,
        effects: &mut Vec<NetworkEffect>,
    ) {
        for link in (1..link_count).map(|number| main.side(number)) {
            self.links.push(SideLink { link, is_connected: false, bytes: 0 });
            effects.push(NetworkEffect::Open { link, address: address.to_owned() });
        }
    }

    pub(super) fn close(&mut self, effects: &mut Vec<NetworkEffect>) {
        effects.extend(self.links.drain(..).map(|it| NetworkEffect::Close { link: it.link }));
    }

    /// Closes them, and opens none for a while.
    pub(super) fn give_up(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        self.failed_until = now + BACKOFF;
        self.close(effects);
    }

    fn find(&mut self, link: Link) -> Option<&mut SideLink> {
        self.links.iter_mut().find(|it| it.link == link)
    }

    pub(super) fn contains(&self, link: Link) -> bool {
        self.links.iter().any(|it| it.link == link)
    }

    pub(super) fn connected(&mut self, link: Link) {
        if let Some(side) = self.find(link) {
            side.is_connected = true;
        }
    }

    /// Returns the side link with the fewest bytes in flight among those that may take a block now, and those bytes.
    pub(super) fn least_busy(&self, now: Instant) -> Option<(Link, u64)> {
        let usable = self.links.iter().filter(|it| it.is_connected && now < self.fast_until);
        usable.min_by_key(|it| it.bytes).map(|it| (it.link, it.bytes))
    }

    pub(super) fn book(&mut self, link: Link, bytes: u64) {
        if let Some(side) = self.find(link) {
            side.bytes += bytes;
        }
    }

    pub(super) fn release(&mut self, link: Link, bytes: u64) {
        if let Some(side) = self.find(link) {
            side.bytes -= bytes;
        }
    }

    /// Returns the bytes in flight on all side links.
    pub(super) fn bytes(&self) -> u64 {
        self.links.iter().map(|it| it.bytes).sum()
    }

    /// Returns the time at which they are closed, unless they are in use.
    pub(super) fn idle_deadline(&self) -> Option<Instant> {
        (!self.links.is_empty() && self.bytes() == 0).then(|| self.fast_until + IDLE)
    }
}
