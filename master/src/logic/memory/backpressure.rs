//! Limits how long the leader makes workers wait for a merge to free room for their segments.
//!
//! A merge may be slow, wait for a slot itself, or never succeed, and results must not depend on
//! it. This is soft state, so a new leader starts over. See `merges.rs` for how the replicated
//! state decides whether there is room.

use proto::time::{Duration, Instant};

use crate::logic::replicated::cluster::Cluster;

/// How long workers are refused while the segment list does not shrink. Merging a thousand typical
/// segments takes less time. After this, the list grows until a merge succeeds.
const LONGEST_WAIT: Duration = Duration::from_secs(30);

/// The timer that limits how long workers wait for a merge.
#[derive(Debug, Default)]
pub(crate) struct MergeBackpressure {
    /// The number of listed segments at the last request, and the time since which the list has not
    /// shrunk. `None` while there is room.
    refused: Option<(u64, Instant)>,
}

impl MergeBackpressure {
    /// Returns true if a worker that reports segments must retry later.
    pub(crate) fn must_wait(&mut self, now: Instant, cluster: &Cluster) -> bool {
        if cluster.has_space_for_segments() {
            self.refused = None;
            return false;
        }
        let listed = cluster.merges.listed();
        let since = match self.refused {
            Some((before, since)) if listed >= before => since,
            _ => now,
        };
        self.refused = Some((listed, since));
        now.since(since) < LONGEST_WAIT
    }
}
