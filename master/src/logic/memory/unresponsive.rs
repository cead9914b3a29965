//! Decides which workers the leader logs as unresponsive, and limits how often it logs the same
//! worker.
//!
//! This is soft state, so a new leader may log a worker once more. See `departures` for the effect
//! of the entry.

use std::collections::BTreeMap;

use proto::ids::{Incarnation, NodeId};
use proto::messages::node::SilentWorker;
use proto::time::{Duration, Instant};

use crate::logic::replicated::machines::nodes::Nodes;

/// The minimum interval between two entries that mark the same worker as unresponsive. A worker
/// that cannot reach its primary registers with the masters every ten seconds, which clears the
/// mark each time.
const INTERVAL: Duration = Duration::from_secs(60);

/// The workers that were recently logged as unresponsive.
#[derive(Clone, Debug, Default)]
pub(crate) struct UnresponsiveWorkers {
    logged: BTreeMap<NodeId, Instant>,
}

impl UnresponsiveWorkers {
    /// Returns the workers from a primary's report that should be logged as unresponsive now.
    pub(crate) fn news(
        &mut self,
        now: Instant,
        group: u64,
        said: &[SilentWorker],
        nodes: &Nodes,
    ) -> Vec<(NodeId, Incarnation)> {
        self.logged.retain(|_, at| now < *at + INTERVAL);
        let worker =
            |it: &SilentWorker| (NodeId::from(it.worker_uuid), Incarnation(it.incarnation));
        let mut news: Vec<(NodeId, Incarnation)> = said.iter().map(worker).collect();
        news.retain(|it| nodes.counts(group, *it) && !self.logged.contains_key(&it.0));
        self.logged.extend(news.iter().map(|&(worker, _)| (worker, now)));
        news
    }
}

#[cfg(test)]
mod tests {
    use proto::ids::LogIndex;
    use proto::status::Role;
    use proto::wire::WireUuid;

    use super::*;
    use crate::logic::replicated::machines::registration::Registration;

    #[test]
    fn a_worker_is_logged_as_unresponsive_at_most_once_per_interval() {
        let mut nodes = Nodes::default();
        nodes.register(Registration::bare(NodeId(1), Role::Balancer), LogIndex(1));
        for worker in [10, 11] {
            nodes.register(Registration::bare(NodeId(worker), Role::Worker), LogIndex(2));
        }
        let unresponsive =
            |worker, incarnation| SilentWorker { worker_uuid: WireUuid::new(worker), incarnation };
        let mut silences = UnresponsiveWorkers::default();
        let said =
            [unresponsive(10, 1), unresponsive(11, 2), unresponsive(12, 1), unresponsive(1, 1)];
        let worker = (NodeId(10), Incarnation(1));
        let start = Instant(0);
        assert!(silences.news(start, 2, &said, &nodes).is_empty(), "of another group");
        assert_eq!(silences.news(start, 1, &said, &nodes), [worker]);
        let epoch = nodes.groups[&1].epoch;
        nodes.silence(1, epoch, &[worker]);
        assert!(silences.news(start + INTERVAL, 1, &said, &nodes).is_empty(), "it is logged");
        assert_eq!(silences.news(start, 1, &[unresponsive(11, 1)], &nodes).len(), 1);
        for (after, count) in [(Duration::from_secs(10), 0), (INTERVAL, 1)] {
            assert_eq!(
                silences.news(start + after, 1, &[unresponsive(11, 1)], &nodes).len(),
                count
            );
        }
    }
}
