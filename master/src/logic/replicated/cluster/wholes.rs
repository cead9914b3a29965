//! Treats a job and its retries as one whole: for the jobs that wait for it, and for retention.
//!
//! The masters only need to know if each task is done in some part, and which of two open parts was
//! first. Which part's outcome a reader gets is decided in `client/src/logic/whole.rs`.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use proto::description::Runtime;
use proto::ids::{JobId, LogIndex};
use proto::status::JobState;

use super::Cluster;
use crate::logic::replicated::work::expiry::Standing;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::retention::{RETENTION_US, YOUNGEST_US};
use crate::logic::replicated::work::tasks::TaskSet;

impl Cluster {
    /// Returns the first job of the whole that `id` belongs to. A retry that has outlived its first
    /// job is a whole of its own.
    pub(crate) fn first_of(&self, id: JobId) -> JobId {
        let Some(own) = self.jobs.get(&id) else { return id };
        let first = own.original(id);
        // The UUID of a forgotten job may have come back.
        let is_first = self
            .jobs
            .get(&first)
            .is_some_and(|job| job.original(first) == first && job.index <= own.index);
        if is_first && !self.is_internal(first) { first } else { id }
    }

    pub(crate) fn retries_of(&self, id: JobId) -> impl Iterator<Item = JobId> {
        self.retries.range((id, JobId(0))..=(id, JobId(u128::MAX))).map(|((_, retry), _)| *retry)
    }

    /// Returns job `id`, and then its retries if it is a first job.
    pub(crate) fn parts(&self, id: JobId) -> impl Iterator<Item = (JobId, &Job)> {
        let retries = self.retries_of(id).filter(move |retry| self.first_of(*retry) == id);
        [id].into_iter().chain(retries).filter_map(|id| Some((id, &**self.jobs.get(&id)?)))
    }

    /// Returns a name that the named job `id` has only through a reuse.
    pub(crate) fn second_name(&self, id: JobId) -> Option<&str> {
        self.jobs.get(&id).filter(|job| !job.name.is_empty())?;
        let first = self.first_of(id);
        let mut names = self.reuses.of(first).map(|(name, _)| name);
        names.find(|name| !name.is_empty() && self.parts(first).all(|(_, part)| part.name != *name))
    }

    /// Returns true if each task of job `id` is done in some part of its whole.
    pub(super) fn is_done_in_parts(&self, id: JobId) -> bool {
        let Some(job) = self.jobs.get(&id) else { return false };
        let first = self.first_of(id);
        if self.parts(first).map(|(_, part)| part.done.len()).sum::<u64>() < job.task_count {
            return false;
        }
        let mut done = TaskSet::default();
        for (_, part) in self.parts(first) {
            let Some(numbers) = part.numbers() else { continue };
            let ranges = part.done.ranges(0..part.task_count).flat_map(|range| numbers.at(range));
            ranges.for_each(|range| done.insert(range));
        }
        job.numbers().is_some_and(|numbers| {
            numbers.at(0..job.task_count).all(|range| done.contains_all(range))
        })
    }

    /// Records which of the tasks that job `id` has just done another open part had done before, and
    /// when a retry last did any other. Readers order the parts that have ended by the time of that.
    pub(crate) fn note_done(&mut self, id: JobId, done: &[Range<u64>], log_time_us: u64) {
        let overtaken = self.done_by_others(id, done, log_time_us);
        let is_first = done.iter().any(|range| !overtaken.contains_all(range.clone()));
        if is_first && self.first_of(id) != id {
            Arc::make_mut(&mut self.jobs[&id]).added.result_us = log_time_us;
        }
        for range in overtaken.ranges(0..self.jobs[&id].task_count) {
            Arc::make_mut(&mut self.jobs[&id]).added.overtaken.insert(range);
        }
    }

    /// Returns those of the tasks of job `id` that another open part has done.
    fn done_by_others(&self, id: JobId, done: &[Range<u64>], log_time_us: u64) -> TaskSet {
        let is_open = |part: &Job| !part.state.is_final() || part.finished_us >= log_time_us;
        let others = self.parts(self.first_of(id));
        let others =
            others.filter(|(other, part)| *other != id && is_open(part) && !part.done.is_empty());
        let others: Vec<_> =
            others.filter_map(|(_, part)| Some((part.numbers()?, &part.done))).collect();
        let mut overtaken = TaskSet::default();
        if others.is_empty() {
            return overtaken;
        }
        let Some(own) = self.jobs.get(&id).and_then(|job| job.numbers()) else {
            return overtaken;
        };
        for (numbers, done_before) in &others {
            for range in done.iter().flat_map(|range| own.at(range.clone())) {
                // Each part counts its tasks from 0, so the way leads through the numbers in the whole.
                for positions in done_before.ranges(numbers.positions(range)) {
                    for shared in numbers.at(positions) {
                        overtaken.insert(own.positions(shared));
                    }
                }
            }
        }
        overtaken
    }

    /// Starts the jobs that wait for a whole whose tasks are all done, although one of its `retries`
    /// is still open. That one repeats tasks of another.
    pub(super) fn review_open_retries(
        &mut self,
        retries: BTreeSet<JobId>,
        index: LogIndex,
        log_time_us: u64,
    ) {
        for id in retries {
            let is_waiting = |id: &JobId| self.jobs.get(id).is_some_and(|job| job.is_waiting);
            let waiting: Vec<JobId> = self.dependents_of(id).filter(is_waiting).collect();
            self.recheck(waiting, index, log_time_us);
        }
    }

    /// Updates the time at which the whole of job `id` is forgotten, and those of the jobs that a
    /// retry of it would need. Call this when a part comes, ends, is reused or goes.
    pub(crate) fn review_expiry(&mut self, id: JobId) {
        let first = self.first_of(id);
        let mut inputs = Vec::new();
        if let Some(job) = self.jobs.get(&first)
            && job.state.is_final()
            && job.state != JobState::Done
        {
            inputs.extend(job.options().needed_jobs());
        }
        // Retries may have done the rest, so that no further one will need the inputs.
        if !inputs.is_empty() && self.is_whole_done(first) {
            inputs.clear();
        }
        let mut changed = self.expiry.inputs.set(first, inputs);
        let released = self.jobs.get(&first).map(|job| job.options().releases).unwrap_or_default();
        changed.extend(self.expiry.released.set(first, released));
        let changed = changed.into_iter().map(|input| self.first_of(input)).chain([first]);
        for whole in changed.collect::<Vec<_>>() {
            let is_input = self
                .parts(whole)
                .any(|(part, _)| self.expiry.inputs.sources_of(part).next().is_some());
            self.expiry.set(whole, if is_input { None } else { self.expiry_standing(whole) });
        }
    }

    /// Returns the log time until which the whole of job `id` is kept at least, or `None` if it stays.
    pub(crate) fn kept_until_us(&self, id: JobId) -> Option<u64> {
        let first = self.first_of(id);
        self.expiry.due_us_of(first).or_else(|| {
            let standing = self.expiry_standing(first).filter(|standing| !standing.is_named)?;
            Some(standing.since_us.saturating_add(RETENTION_US))
        })
    }

    /// Returns `None` while a part has not ended.
    fn expiry_standing(&self, first: JobId) -> Option<Standing> {
        if self.is_internal(first) {
            return None;
        }
        let job = self.jobs.get(&first)?;
        let mut since_us = 0;
        let mut is_named = false;
        for (id, part) in self.parts(first) {
            if !part.state.is_final() {
                return None;
            }
            let reuses = self.reuses.of(id).map(|(name, reuse)| (name, reuse.log_time_us));
            for (name, time_us) in reuses.chain([(part.name.as_str(), part.finished_us)]) {
                since_us = since_us.max(time_us);
                is_named |= !name.is_empty();
            }
        }
        // The name of a transfer must not keep its data for ever.
        let is_named = is_named && !job.options().is_transfer;
        let is_of_owner =
            |other| self.jobs.get(&other).is_some_and(|other| other.owner == job.owner);
        // A failed job keeps its logs, and its done tasks for the next range.
        let is_released =
            self.expiry.released.sources_of(first).any(is_of_owner) && self.is_whole_done(first);
        Some(Standing { owner: job.owner.clone(), is_named, is_released, since_us })
    }

    /// Returns true if the whole of job `id` was retried or reused after the leader had found it due.
    pub(crate) fn is_in_use_again(&self, id: JobId, log_time_us: u64) -> bool {
        let is_recent = |time_us: u64| log_time_us < time_us.saturating_add(YOUNGEST_US);
        self.parts(self.first_of(id)).any(|(id, part)| {
            !part.state.is_final()
                || self.reuses.of(id).any(|(_, reuse)| is_recent(reuse.log_time_us))
        })
    }
}

impl Job {
    /// Returns true if the job's tasks are named only in a stored description.
    pub(crate) fn lacks_tasks(&self) -> bool {
        self.retry_of.is_some() && self.added.retried.len() != self.task_count && self.is_stored()
    }

    fn is_stored(&self) -> bool {
        let runtime = self.description().map(|full| full.description.runtime);
        matches!(runtime, Some(Runtime::Stored { .. }))
    }

    /// Returns the numbers that the job's tasks have in all parts of its whole.
    pub(super) fn numbers(&self) -> Option<Numbers> {
        match self.retry_of.and_then(|_| self.description()?.description.retry) {
            Some(_) if self.lacks_tasks() => None,
            Some(_) if self.is_stored() => Some(Numbers::Chosen(self.added.retried.clone())),
            Some(retry) => Some(Numbers::Chosen(retry.tasks.into_iter().collect())),
            None => Some(Numbers::All(self.task_count)),
        }
    }
}

/// The numbers of a job's tasks, in the order of their positions.
pub(super) enum Numbers {
    /// So many, from 0.
    All(u64),
    Chosen(TaskSet),
}

impl Numbers {
    /// Iterates over the ranges of the numbers at these positions.
    pub(super) fn at(&self, positions: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let (same, chosen) = match self {
            Numbers::All(_) => {
                (Some(self.positions(positions)).filter(|range| !range.is_empty()), None)
            }
            Numbers::Chosen(set) => (None, Some(set.at(positions))),
        };
        same.into_iter().chain(chosen.into_iter().flatten())
    }

    /// Returns the positions of the numbers in a range.
    pub(super) fn positions(&self, numbers: Range<u64>) -> Range<u64> {
        match self {
            Numbers::All(count) => numbers.start.min(*count)..numbers.end.min(*count),
            Numbers::Chosen(set) => set.positions(numbers),
        }
    }
}
