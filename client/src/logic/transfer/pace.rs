//! Decides how long a storage node may be silent before its blocks are requested elsewhere too.
//!
//! A block arrives as one message, so a node on a slow link looks dead until the last byte. A fixed
//! timeout would request every block from every replica, and make the link slower still. All nodes
//! share one estimate, because the client's own link is the usual bottleneck.

use proto::time::Duration;

/// The size from which a block's time on the wire counts.
pub(super) const LARGE_BYTES: u64 = 1 << 20;

/// The timeout on a fast link. The goal is that reads resume within half a second after a node
/// dies. Late replies are still accepted.
const SHORTEST: Duration = Duration::from_millis(300);

/// The timeout on the slowest link. A block takes a third of it at 7 Mbit/s.
pub(super) const LONGEST: Duration = Duration::from_secs(15);

/// The recent waits for large blocks.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Pace {
    /// The longest wait, which fades with each block. `None` before the first block.
    wait: Option<Duration>,
}

impl Pace {
    /// Records the silence of a node before it delivered a large block.
    pub(super) fn record(&mut self, wait: Duration) {
        let faded = self.wait.map_or(0, |it| it.0 - it.0 / 8);
        self.wait = Some(Duration(faded).max(wait));
    }

    /// Returns the timeout of a node that does or does not owe a large block. `owing_count` returns
    /// the number of nodes that owe one.
    pub(super) fn timeout(self, owes_large: bool, owing_count: impl FnOnce() -> usize) -> Duration {
        match self.wait {
            _ if !owes_large => SHORTEST,
            Some(wait) => wait.times(3).clamp(SHORTEST, LONGEST),
            // A slow link is more likely than several dead nodes.
            None if owing_count() > 1 => LONGEST,
            None => SHORTEST,
        }
    }
}
