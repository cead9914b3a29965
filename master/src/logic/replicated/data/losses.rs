//! The findings of the last check of the stored data, and the time of the next.
//!
//! Part of the replicated state since format 4, so a loss is reported across restarts. Every round
//! of garbage collection checks. Between rounds, the leader starts a check after an event that may
//! have cost data, and repeats it while there are findings.

use std::collections::BTreeSet;

use proto::ids::{LogIndex, RingVersion};
use proto::keepers::LossId;
use serde::{Deserialize, Serialize};

use super::collections::SECOND_US;

/// The bounds of the pause between two checks. Both are estimates.
const SHORTEST_PAUSE_US: u64 = 5 * SECOND_US;
const LONGEST_PAUSE_US: u64 = 600 * SECOND_US;

/// The content of a `loss_report`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    pub lost_count: u64,
    pub away_count: u64,
    pub lacking_count: u64,
    pub is_incomplete: bool,
    pub examples: String,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Losses {
    pub findings: Findings,
    /// The log index of the keepers that the findings are about.
    pub(crate) checked: LogIndex,
    /// The log index of the last event that may have cost data.
    pub(crate) doubted: LogIndex,
    /// The log index of the last restart of a storage node. Its folder may have lost files meanwhile.
    restarted: LogIndex,
    /// The log time of the last such event, or of the last change of the findings.
    pub(crate) news_us: u64,
    /// The earliest log time of the next check between rounds.
    pub(crate) next_check_us: u64,
    pub(crate) given_up: BTreeSet<LossId>,
    /// The last round with a proven live set. A live set of an earlier format proves nothing.
    pub(crate) proven_round: u64,
    /// The register shards that went on without most of their replicas, until an admin gives them up.
    pub(crate) reset_shards: BTreeSet<u32>,
    /// The newest ring version at the last reset.
    pub(crate) reset_version: RingVersion,
}

impl Losses {
    /// Returns true if data may have been lost since the last check.
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.doubted > self.checked
    }

    /// Returns the log time at which a check is due, whether or not a round begins.
    pub(crate) fn check_due_us(&self) -> Option<u64> {
        // Data that is given up can come back, and its next loss must be reported again.
        let has_findings = self.findings != Findings::default() || !self.given_up.is_empty();
        (self.has_news() || has_findings).then_some(self.next_check_us)
    }

    /// Returns true if the last check is older than a fault or a restart.
    pub(crate) fn has_news(&self) -> bool {
        self.is_in_doubt() || self.restarted > self.checked
    }

    /// Asks for a check, after a pause in which the other storage nodes can start too.
    pub(crate) fn note_restart(&mut self, index: LogIndex, log_time_us: u64) {
        if self.check_due_us().is_none() {
            self.next_check_us = u64::MAX;
        }
        self.restarted = index;
        self.hurry(log_time_us);
    }

    /// Records an event that may have cost data.
    pub(crate) fn doubt(&mut self, index: LogIndex, log_time_us: u64) {
        self.doubted = index;
        self.hurry(log_time_us);
    }

    /// Shortens the pause, because the findings may be outdated.
    pub(crate) fn hurry(&mut self, log_time_us: u64) {
        self.news_us = log_time_us;
        self.next_check_us = self.next_check_us.min(log_time_us.saturating_add(SHORTEST_PAUSE_US));
    }

    /// Begins the pause after a check. It grows with the check's cost and with the age of the news.
    pub(crate) fn pause(&mut self, begun_us: u64, log_time_us: u64) {
        // A check that a fault has overtaken has mostly waited for that node, and the fault needs its own.
        let is_overtaken = self.has_news() && self.news_us > begun_us;
        let cost =
            if is_overtaken { 0 } else { log_time_us.saturating_sub(begun_us.max(self.news_us)) };
        let for_cost = cost.saturating_mul(2);
        let for_age = log_time_us.saturating_sub(self.news_us) / 10;
        let pause = for_cost.max(for_age).clamp(SHORTEST_PAUSE_US, LONGEST_PAUSE_US);
        self.next_check_us = log_time_us.saturating_add(pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_during_a_slow_check_gets_its_own_check_soon() {
        let mut losses = Losses::default();
        losses.doubt(LogIndex(5), SECOND_US);
        losses.pause(0, 30 * SECOND_US);
        assert_eq!(losses.check_due_us(), Some(35 * SECOND_US));
        // That one fails after 20 s.
        losses.pause(35 * SECOND_US, 55 * SECOND_US);
        assert_eq!(losses.check_due_us(), Some(95 * SECOND_US));
    }
}
