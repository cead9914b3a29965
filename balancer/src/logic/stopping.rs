//! Tracks which cancelled tasks still run, for the masters.
//!
//! Such a task may write into the folder of `--in-place` for its whole grace period. The masters hold
//! later jobs back until every group has reported its end.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::pace::IN_PLACE_WAIT;
use node::logic::ranges::range_of;
use proto::ids::{Incarnation, JobId, LogIndex, NodeId};
use proto::messages::node::{LeaseRenew, StoppingTasks};
use proto::messages::task::AttemptRange;
use proto::time::{Duration, Instant};

use super::dispatched_ranges::is_busy;
use super::tasks::Tasks;
use super::workers::Workers;

/// How long a silent worker may still have tasks. Until then, later jobs get a notice.
const REMEMBERED: Duration = Duration::from_secs(3_600);

/// The most workers that a report names. Further ones count together.
const NAMED_WORKERS: usize = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Stopping {
    by_worker: BTreeMap<NodeId, AtWorker>,
    /// The log index up to which all cancellations are recorded here.
    known_index: LogIndex,
    /// The time since which the masters count a worker that has sent no inventory, and that index then.
    lacks_worker_since: Option<(Instant, LogIndex)>,
}

#[derive(Clone, Debug, Default)]
struct AtWorker {
    incarnation: Incarnation,
    heard_at: Instant,
    jobs: BTreeSet<JobId>,
    /// The jobs of other groups. They are unknown here, whether or not they have ended.
    foreign_jobs: BTreeSet<JobId>,
    /// The worker's last dispatch before the order to stop. An inventory from before it may lack tasks.
    dispatch: u64,
}

impl Stopping {
    /// Records that a worker must stop tasks of a job.
    pub(super) fn expect(&mut self, worker: NodeId, job: JobId, workers: &Workers) {
        let Some(found) = workers.get(worker) else { return };
        let known = self.by_worker.entry(worker).or_default();
        known.jobs.insert(job);
        known.incarnation = found.incarnation;
        known.heard_at = found.last_contact;
        known.dispatch = found.last_dispatch;
    }

    /// Forgets the numbers of dispatches on an earlier connection.
    pub(super) fn reset_dispatch_number(&mut self, worker: NodeId) {
        self.by_worker.entry(worker).and_modify(|known| known.dispatch = 0);
    }

    /// Takes a worker's inventory of own and foreign ranges. It covers the dispatches up to `echo`.
    pub(super) fn listed(
        &mut self,
        worker: NodeId,
        echo: u64,
        (own, foreign): (&[AttemptRange], &[AttemptRange]),
        tasks: &Tasks,
        workers: &Workers,
    ) {
        let mut known = self.by_worker.remove(&worker).unwrap_or_default();
        if echo >= known.dispatch {
            known.jobs.clear();
        }
        known.foreign_jobs.clear();
        for (ranges, are_foreign) in [(own, false), (foreign, true)] {
            for range in ranges.iter().filter(|range| is_busy(range)) {
                let id = range.job_uuid.into();
                match tasks.job(id) {
                    Some(job) if job.cancelled.first_within(&range_of(range)).is_none() => {}
                    None if are_foreign => _ = known.foreign_jobs.insert(id),
                    _ => _ = known.jobs.insert(id),
                }
            }
        }
        let has_any = !known.jobs.is_empty() || !known.foreign_jobs.is_empty();
        if has_any && let Some(found) = workers.get(worker) {
            known.incarnation = found.incarnation;
            known.heard_at = found.last_contact;
            self.by_worker.insert(worker, known);
        }
    }

    /// Records that all cancellations up to `index` are read, and whether all workers have sent an inventory.
    pub(super) fn advance(&mut self, now: Instant, index: LogIndex, knows_all_workers: bool) {
        self.known_index = index;
        let since = self.lacks_worker_since.unwrap_or((now, index));
        self.lacks_worker_since = (!knows_all_workers).then_some(since);
    }

    /// Returns a renewal with only the fields that say how far [`Stopping::report`] holds.
    pub(super) fn coverage(&self, now: Instant) -> LeaseRenew {
        let lack = self.lacks_worker_since.filter(|(since, _)| now < *since + REMEMBERED);
        LeaseRenew {
            // Masters of 0.5.0 take 0 for "all".
            known_index: self.known_index.0.max(1),
            unsure_index: lack.map_or(0, |(_, index)| index.0),
            awaits_worker: lack.is_some_and(|(since, _)| now < since + IN_PLACE_WAIT).into(),
            ..LeaseRenew::default()
        }
    }

    /// Returns the tasks that may still run. It names only the workers that are late, since one of those may
    /// have told the masters that it has stopped.
    pub(super) fn report(&mut self, now: Instant, workers: &Workers) -> Vec<StoppingTasks> {
        self.by_worker.retain(|_, known| now < known.heard_at + REMEMBERED);
        let mut named_count = 0;
        let mut items = BTreeSet::new();
        for (&worker, known) in &self.by_worker {
            let is_named = named_count < NAMED_WORKERS && !workers.is_heard(now, worker);
            named_count += usize::from(is_named);
            let named = if is_named { (worker, known.incarnation) } else { Default::default() };
            let is_silent = now >= known.heard_at + IN_PLACE_WAIT;
            items.extend(known.jobs.iter().map(|job| (*job, named, is_silent, false)));
            items.extend(known.foreign_jobs.iter().map(|job| (*job, named, is_silent, true)));
        }
        let items = items.into_iter().map(|(job, (worker, incarnation), is_silent, is_foreign)| {
            StoppingTasks {
                job_uuid: job.to_wire(),
                worker_uuid: worker.to_wire(),
                incarnation: incarnation.0,
                is_silent: is_silent.into(),
                is_foreign: is_foreign.into(),
            }
        });
        items.collect()
    }
}
