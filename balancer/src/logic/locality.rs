//! Tracks which machine holds most of the input bytes of each waiting task, or which worker has made them.
//!
//! See `makers.rs` for the workers. For the machines, the balancer asks a worker about one window of
//! tasks at a time, and about the next window when few tasks are left. This bounds the state and picks
//! up ring changes. See `plan.rs` for how tasks are assigned to workers.

use std::collections::BTreeMap;
use std::ops::Range;

use node::logic::range_set::RangeSet;
use proto::ids::{MachineId, NodeId};
use proto::time::{Duration, Instant};

use super::waiting::Waiting;

/// The number of tasks in one query.
pub const WINDOW_TASKS: u64 = 1_024;

/// The next window is queried when fewer tasks than this remain.
const FEW: u64 = 256;

/// How long a job's first tasks wait for the reply, and so the longest that a slot idles for it. A
/// reply takes a few round trips to storage.
const TIMEOUT: Duration = Duration::from_millis(100);

/// How long a query may stay unanswered before the balancer tries another worker.
const UNANSWERED: Duration = Duration::from_secs(5);

/// The location of most of a task's input bytes, relative to the task's worker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Locality {
    /// Unknown or irrelevant.
    Any,
    /// On the worker's machine.
    Here,
    /// On other machines, none of which had a free slot.
    Elsewhere,
}

/// A place that is best for some tasks. All sites of a job are of one kind.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Site {
    Machine(MachineId),
    Worker(NodeId),
}

impl Site {
    pub(super) fn of(is_by_worker: bool, worker: NodeId, machine: MachineId) -> Site {
        if is_by_worker { Site::Worker(worker) } else { Site::Machine(machine) }
    }
}

/// An outstanding query.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PendingLookup {
    first: u64,
    /// When to try another worker.
    until: Instant,
}

/// The known input locations of one job's tasks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct InputLocality {
    /// The tasks by their best site. Tasks that no longer wait are removed lazily.
    sites: BTreeMap<Site, RangeSet>,
    /// The index after the last task that a reply has covered.
    asked_to: u64,
    asked: Option<PendingLookup>,
    /// The job is not dispatched before this time, unless the first reply arrives.
    held_until: Option<Instant>,
    /// True if all machines are equally good for the job, or if the locations cannot be determined.
    is_over: bool,
}

impl InputLocality {
    /// Returns the tasks to ask a worker about now, if any. `task_count` is the size of the job.
    pub(super) fn question(
        &mut self,
        now: Instant,
        waiting: &Waiting,
        task_count: u64,
    ) -> Option<Range<u64>> {
        let is_asked = self.asked.as_ref().is_some_and(|asked| now < asked.until);
        let left = || self.sites.values().fold(0u64, |sum, it| sum.saturating_add(it.count()));
        if self.is_over || is_asked || left() >= FEW {
            return None;
        }
        let from = self.asked.take().map_or(self.asked_to, |asked| asked.first);
        let first = waiting.first_open_within(&(from..task_count))?.start;
        let tasks = first..first.saturating_add(WINDOW_TASKS).min(task_count);
        self.held_until.get_or_insert(now + TIMEOUT);
        self.asked = Some(PendingLookup { first, until: now + UNANSWERED });
        Some(tasks)
    }

    /// Returns the time until which the job waits for the first reply.
    pub(super) fn held_until(&self, now: Instant) -> Option<Instant> {
        self.held_until.filter(|until| now < *until && self.asked_to == 0 && !self.is_over)
    }

    /// Records a worker's reply for `tasks`. Returns false if it does not match the outstanding
    /// query.
    pub(super) fn answered(
        &mut self,
        tasks: &Range<u64>,
        ranges: impl Iterator<Item = (MachineId, Range<u64>)>,
    ) -> bool {
        if self.asked.take_if(|asked| asked.first == tasks.start).is_none() {
            return false;
        }
        self.asked_to = tasks.end;
        let mut is_any = false;
        for (machine, range) in ranges {
            let range = range.start.max(tasks.start)..range.end.min(tasks.end);
            is_any |= !range.is_empty();
            self.sites.entry(Site::Machine(machine)).or_default().insert(range);
        }
        self.is_over = !is_any;
        true
    }

    /// Records the workers that have made the inputs of some tasks.
    pub(super) fn add_makers(&mut self, ranges: impl Iterator<Item = (NodeId, Range<u64>)>) {
        ranges.for_each(|(worker, range)| {
            self.sites.entry(Site::Worker(worker)).or_default().insert(range)
        });
    }

    pub(super) fn is_by_worker(&self) -> bool {
        matches!(self.sites().next(), Some(Site::Worker(_)))
    }

    /// Returns true if the best site is known for some tasks.
    pub(super) fn is_known(&self) -> bool {
        !self.sites.is_empty()
    }

    /// Returns the sites that are best for some tasks.
    pub(super) fn sites(&self) -> impl Iterator<Item = Site> {
        self.sites.keys().copied()
    }

    /// Returns an upper bound on the number of waiting tasks that are best placed on `site`.
    /// Returns `None` if no locations are known.
    pub(super) fn count(&self, site: Site) -> Option<u64> {
        self.is_known().then(|| self.sites.get(&site).map_or(0, RangeSet::count))
    }

    /// Takes waiting tasks that are best placed on `site`.
    pub(super) fn take_here(
        &mut self,
        site: Site,
        waiting: &mut Waiting,
        limit: u64,
    ) -> Option<Range<u64>> {
        let tasks = self.sites.get_mut(&site)?;
        let taken = take_waiting(tasks, waiting, limit);
        if tasks.is_empty() {
            self.sites.remove(&site);
        }
        taken
    }

    /// Takes waiting tasks that are best placed on another site. Picks the site with the most
    /// tasks, so that it keeps some for as long as possible.
    pub(super) fn take_elsewhere(
        &mut self,
        waiting: &mut Waiting,
        limit: u64,
    ) -> Option<Range<u64>> {
        loop {
            let most = self.sites.iter().max_by_key(|(_, tasks)| tasks.count());
            let taken = self.take_here(*most?.0, waiting, limit);
            if taken.is_some() {
                return taken;
            }
        }
    }
}

/// Removes the first waiting tasks of `tasks`, at most `limit`, from both sets. Also drops the
/// earlier entries of `tasks`, which no longer wait.
fn take_waiting(tasks: &mut RangeSet, waiting: &mut Waiting, limit: u64) -> Option<Range<u64>> {
    while let Some(range) = tasks.first() {
        let Some(open) = waiting.first_open_within(&range) else {
            tasks.remove(range);
            continue;
        };
        let taken = open.start..open.end.min(open.start.saturating_add(limit));
        tasks.remove(range.start..taken.end);
        waiting.remove(&taken);
        return Some(taken);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const HERE: MachineId = MachineId(1);
    const THERE: MachineId = MachineId(2);

    fn waiting(tasks: Range<u64>) -> Waiting {
        let mut waiting = Waiting::default();
        waiting.open(tasks);
        waiting
    }

    #[test]
    fn a_machine_gets_its_local_tasks_then_those_of_the_longest_backlog() {
        let mut near = InputLocality::default();
        let mut waiting = waiting(0..20);
        assert_eq!(near.question(Instant(5), &waiting, 20), Some(0..20));
        assert_eq!(near.question(Instant(6), &waiting, 20), None, "it is asked");
        assert_eq!(near.held_until(Instant(6)), Some(Instant(5) + TIMEOUT));
        assert_eq!(near.count(Site::Machine(HERE)), None);
        let ranges = [(HERE, 0..4), (THERE, 2..6), (THERE, 10..99)];
        assert!(near.answered(&(0..20), ranges.into_iter()));
        assert!(!near.answered(&(0..20), std::iter::empty()), "once is enough");
        assert_eq!(near.held_until(Instant(6)), None);
        assert_eq!(
            (near.count(Site::Machine(HERE)), near.count(Site::Machine(THERE))),
            (Some(4), Some(14))
        );
        assert_eq!(near.take_here(Site::Machine(THERE), &mut waiting, 1), Some(2..3));
        assert_eq!(near.take_here(Site::Machine(HERE), &mut waiting, 9), Some(0..2));
        assert_eq!(near.take_here(Site::Machine(HERE), &mut waiting, 9), Some(3..4));
        assert_eq!(near.take_here(Site::Machine(HERE), &mut waiting, 9), None);
        assert_eq!(near.take_elsewhere(&mut waiting, 9), Some(4..6));
        assert_eq!(near.take_elsewhere(&mut waiting, 9), Some(10..19));
        assert_eq!(near.take_elsewhere(&mut waiting, 9), Some(19..20));
        assert_eq!(near.take_elsewhere(&mut waiting, 9), None);
        let left = waiting.first_open_within(&(0..20));
        assert_eq!(left, Some(6..10), "nobody is the best for these");
    }

    #[test]
    fn the_next_window_is_queried_when_the_current_one_runs_low() {
        let mut near = InputLocality::default();
        let mut waiting = waiting(0..5_000);
        assert_eq!(near.question(Instant(1), &waiting, 5_000), Some(0..1_024));
        let late = Instant(1) + UNANSWERED;
        assert_eq!(near.question(late, &waiting, 5_000), Some(0..1_024), "of another worker");
        assert!(near.answered(&(0..1_024), [(HERE, 0..1_024)].into_iter()));
        assert_eq!(near.question(late, &waiting, 5_000), None);
        assert_eq!(near.take_here(Site::Machine(HERE), &mut waiting, 800), Some(0..800));
        assert_eq!(near.question(late, &waiting, 5_000), Some(1_024..2_048));
        assert_eq!(near.held_until(late), None, "dispatching goes on meanwhile");
        // If the machine does not matter, no further query is sent.
        assert!(near.answered(&(1_024..2_048), std::iter::empty()));
        assert_eq!(near.take_here(Site::Machine(HERE), &mut waiting, 800), Some(800..1_024));
        assert_eq!(near.question(late, &waiting, 5_000), None);
    }
}
