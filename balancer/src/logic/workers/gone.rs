//! Reports workers that have long been unresponsive, so that the masters stop counting their slots.
//!
//! The tasks of such workers were dispatched again long before.

use proto::ids::NodeId;
use proto::messages::node::SilentWorker;
use proto::time::{Duration, Instant};

use super::{GoneReports, Worker, WorkerState, Workers};

/// How long a worker must be unresponsive to count as gone. This is longer than a reboot takes.
const GONE: Duration = Duration::from_secs(60);

/// The interval between reports to the masters.
const INTERVAL: Duration = Duration::from_secs(10);

/// The maximum number of workers in one report. The rest follow in later reports.
const AT_ONCE: usize = 2_000;

impl Workers {
    /// Returns the group's workers that are not gone, including unresponsive ones.
    pub(in crate::logic) fn recently_seen(&self, now: Instant) -> impl Iterator<Item = NodeId> {
        self.of_group().filter(move |(_, worker)| !self.is_gone(now, worker)).map(|(node, _)| node)
    }

    /// Returns true if a worker has answered for [`GONE`] without accepting tasks, as in a drain.
    pub(in crate::logic) fn keeps_refusing(&self, worker: NodeId) -> bool {
        self.get(worker).is_some_and(|it| it.last_contact >= it.accepted_at + GONE)
    }

    pub(super) fn is_gone(&self, now: Instant, worker: &Worker) -> bool {
        worker.standing == WorkerState::Unresponsive
            && now >= worker.last_contact + worker.stretch.twice(GONE)
    }

    /// Returns the next batch of the group's gone workers, or an empty list if no report is due.
    pub(in crate::logic) fn take_gone(&mut self, now: Instant) -> Vec<SilentWorker> {
        if now < self.telling.due {
            return Vec::new();
        }
        let is_gone = |(_, worker): &(NodeId, &Worker)| self.is_gone(now, worker);
        let gone = self.of_group().filter(is_gone).skip(self.telling.reported).take(AT_ONCE);
        let gone: Vec<SilentWorker> = gone
            .map(|(node, worker)| SilentWorker {
                worker_uuid: node.to_wire(),
                incarnation: worker.incarnation.0,
            })
            .collect();
        let reported = if gone.len() == AT_ONCE { self.telling.reported + AT_ONCE } else { 0 };
        self.telling = GoneReports { due: now + INTERVAL, reported };
        gone
    }
}

#[cfg(test)]
mod tests {
    use proto::messages::task::WorkerHeartbeat;

    use super::super::tests::inbound;
    use super::*;

    const START: Instant = Instant(1_000_000);

    fn hear(workers: &mut Workers, now: Instant, worker: u128, group: u64) {
        let heartbeat = WorkerHeartbeat { group, worker_incarnation: 4, ..Default::default() };
        workers.take_heartbeat(now, NodeId(worker), inbound(), Default::default(), &heartbeat);
    }

    /// Times out all unresponsive workers and returns those in the next report.
    fn gone(workers: &mut Workers, now: Instant) -> Vec<u128> {
        while !workers.expire_unresponsive(now).is_empty() {}
        let gone = workers.take_gone(now);
        assert!(gone.iter().all(|it| { it.incarnation } == 4));
        gone.iter().map(|it| NodeId::from(it.worker_uuid).0).collect()
    }

    #[test]
    fn a_long_unresponsive_worker_of_the_group_is_reported_repeatedly() {
        let mut workers = Workers::default();
        workers.set_group(1, true);
        for (worker, group) in [(7, 1), (8, 1), (9, 2)] {
            hear(&mut workers, START, worker, group);
        }
        let before = START + (GONE - Duration::from_millis(1));
        assert!(gone(&mut workers, before).is_empty(), "it may come back");
        hear(&mut workers, before, 8, 1);
        assert!(gone(&mut workers, START + GONE).is_empty(), "the masters were asked just now");
        assert_eq!(gone(&mut workers, before + INTERVAL), [7]);
        assert_eq!(gone(&mut workers, before + INTERVAL + INTERVAL), [7]);
        let later = before + INTERVAL + INTERVAL + INTERVAL;
        hear(&mut workers, later, 7, 1);
        assert!(gone(&mut workers, later).is_empty(), "it is heard of again");
    }

    #[test]
    fn many_gone_workers_are_reported_in_batches() {
        let mut workers = Workers::default();
        workers.set_group(1, true);
        let all: Vec<u128> = (1..=2 * AT_ONCE as u128 + 5).collect();
        all.iter().for_each(|&worker| hear(&mut workers, START, worker, 1));
        let mut now = START + workers.stretch().twice(GONE);
        let mut rounds = Vec::new();
        for count in [AT_ONCE, AT_ONCE, 5, AT_ONCE] {
            let reported = gone(&mut workers, now);
            assert_eq!(reported.len(), count);
            rounds.push(reported);
            now += INTERVAL;
        }
        assert_eq!(rounds[..3].concat(), all);
        assert_eq!(rounds[3], rounds[0], "another round");
    }
}
