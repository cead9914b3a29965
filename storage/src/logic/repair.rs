//! Repairs damaged or unreadable blocks by fetching them from another node.
//!
//! Such a block already counts as absent, so another owner would offer it in its next replica
//! check. This module only makes the repair faster.

use std::collections::BTreeMap;

use proto::ids::BlockId;
use proto::time::{Duration, Instant};

/// The maximum number of blocks waiting for repair. The replica checks of other nodes restore any
/// further ones.
pub(super) const DAMAGED: usize = 4096;

/// The maximum number of concurrent repairs.
const CONCURRENT_REPAIRS: usize = 4;

/// The delay before the first retry. It doubles with each further one.
pub(super) const FIRST_PAUSE: Duration = Duration::from_millis(1_000);

/// A damaged block.
#[derive(Clone, Copy, Debug)]
pub(super) struct Damage {
    pub(super) stamp: u64,
    pub(super) replica_count: u8,
    pub(super) due: Instant,
    pub(super) pause: Duration,
    pub(super) is_fetched: bool,
}

/// The blocks that need repair.
#[derive(Debug, Default)]
pub(super) struct BlockRepairs {
    pub(super) damaged: BTreeMap<BlockId, Damage>,
    /// The number of blocks found damaged since startup.
    pub(super) found_count: u64,
    /// The number of blocks repaired since startup.
    pub(super) repaired_count: u64,
}

impl BlockRepairs {
    /// Ends the repair of a block that is stored again.
    pub(super) fn restored(&mut self, block: BlockId) {
        self.repaired_count += u64::from(self.damaged.remove(&block).is_some());
    }

    /// Returns true until each repair has succeeded, or failed three times. One failure says little:
    /// the other node may have restarted, or be slow.
    pub(super) fn is_trying(&self) -> bool {
        self.damaged.values().any(|damage| damage.pause <= FIRST_PAUSE.times(4))
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let fetched = self.damaged.values().filter(|damage| damage.is_fetched).count();
        let waiting = self.damaged.values().filter(|damage| !damage.is_fetched);
        if fetched < CONCURRENT_REPAIRS { waiting.map(|damage| damage.due).min() } else { None }
    }

    pub(super) fn due(&self, now: Instant) -> Option<BlockId> {
        let fetched = self.damaged.values().filter(|damage| damage.is_fetched).count();
        let mut due = self.damaged.iter().filter(|(_, it)| !it.is_fetched && it.due <= now);
        if fetched < CONCURRENT_REPAIRS { due.next().map(|(&block, _)| block) } else { None }
    }

    pub(super) fn check_invariants(&self) {
        assert!(self.damaged.len() <= DAMAGED, "more damaged blocks than the bound");
        let fetched = self.damaged.values().filter(|damage| damage.is_fetched).count();
        assert!(
            fetched <= CONCURRENT_REPAIRS,
            "more blocks repaired at the same time than the bound"
        );
    }
}
