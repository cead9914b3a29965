//! Decides how long a storage node may be silent while a large block is on its way.
//!
//! A block is one message, so a node on a slow link looks dead until the last byte. A fixed timeout
//! would move every block again through other nodes, and make the link slower still. All nodes share
//! one estimate for each direction, because the client's own link is the usual bottleneck.

use proto::time::Duration;

/// The size from which a block's time on the wire counts.
pub(super) const LARGE_BYTES: u64 = 1 << 20;

/// The time of one block on the slowest link that a transfer expects, which has 4 Mbit/s.
const SLOWEST_BLOCK: Duration = Duration::from_secs(8);

/// The recent waits for large blocks in one direction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pace {
    /// The longest wait, which fades with each block. `None` before the first block.
    wait: Option<Duration>,
    /// The limit of [`Pace::timeout`].
    longest: Duration,
}

impl Pace {
    pub(super) fn new(longest: Duration) -> Pace {
        Pace { wait: None, longest }
    }

    /// Records the silence of a node before it delivered or stored a large block.
    pub(super) fn record(&mut self, wait: Duration) {
        let faded = self.wait.map_or(0, |it| it.0 - it.0 / 8);
        self.wait = Some(Duration(faded).max(wait));
    }

    /// Returns the least timeout of a node that has `large_count` large blocks in flight.
    /// `busy_count` returns the number of nodes that have any.
    pub(super) fn timeout(
        self,
        large_count: usize,
        busy_count: impl FnOnce() -> usize,
    ) -> Duration {
        let timeout = match self.wait {
            _ if large_count == 0 => Duration::ZERO,
            Some(wait) => wait.times(3),
            // If several nodes are silent, a slow link is more likely than their death.
            None => match busy_count() {
                count @ 2.. => SLOWEST_BLOCK.times(count as u64),
                _ => Duration::ZERO,
            },
        };
        timeout.min(self.longest)
    }
}
