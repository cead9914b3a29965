//! Holds jobs back while cancelled tasks may still write into a folder of `--in-place`. Since format 5.
//!
//! A task counts as cancelled at once, but it has its grace period. `stop_watch.rs` decides when it has
//! stopped.

use proto::description::Start;
use proto::ids::{JobId, LogIndex};

use super::Cluster;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::stops::Stop;

impl Cluster {
    /// Records that some tasks of a job have been cancelled, by a user or by the job's end.
    pub(super) fn begin_stop(&mut self, id: JobId, index: LogIndex) {
        if !self.follows(Rule::AwaitsCancelledTasks) {
            return;
        }
        let Some(job) = self.jobs.get(&id) else {
            return;
        };
        let may_run = !job.shares.is_empty() && job.finished_count() < job.task_count;
        if may_run && is_in_place(job) {
            let original = job.original(id);
            let owner = job.owner.clone();
            self.stops.jobs.insert(
                id,
                Stop { index, is_silent: false, submitted_index: job.index, original, owner },
            );
        }
    }

    /// Asks for new reports, because workers have changed their group.
    pub(super) fn renew_stops(&mut self, index: LogIndex) {
        for id in Vec::from_iter(self.stops.jobs.keys().copied()) {
            self.stops.jobs[&id].index = index;
        }
    }

    /// Ends the waits for the cancellation at `stop_index`.
    pub(super) fn end_stop(
        &mut self,
        id: JobId,
        stop_index: LogIndex,
        is_silent: bool,
        index: LogIndex,
    ) {
        let Some(stop) = self.stops.jobs.get_mut(&id).filter(|stop| stop.index == stop_index)
        else {
            return;
        };
        stop.is_silent = is_silent;
        if !is_silent {
            self.stops.jobs.remove(&id);
        }
        for (waiter, awaited) in self.stops.waiting.clone() {
            self.await_stops(waiter, awaited, index);
        }
    }

    /// Lets a job that is submitted, released or freed of a condition wait for the present cancellations. Later
    /// ones of other jobs do not count, or they could hold it back for good.
    pub(crate) fn wait_for_stops(&mut self, id: JobId, index: LogIndex) {
        // A job that reuses all its tasks has ended already, and nothing would remove its wait.
        let open = self.jobs.get(&id).filter(|job| !job.state.is_final());
        if self.stops.jobs.is_empty() {
            return;
        }
        let Some(job) = open else { return };
        let is_in_place = is_in_place(job);
        // Folders are not compared: only workers could tell whether two paths lead to the same one.
        let matters = |stop: &Stop| {
            is_in_place && (stop.owner == job.owner || stop.original == job.original(id))
                || self.dependencies.by_original.contains(&(stop.original, id))
        };
        let stops = self.stops.jobs.iter().filter(|(other, stop)| **other != id && matters(stop));
        let awaited = Vec::from_iter(stops.map(|(other, _)| *other));
        if !awaited.is_empty() {
            self.await_stops(id, awaited, index);
        }
    }

    /// Lets a job wait for just those of these jobs whose tasks are still stopping.
    pub(crate) fn await_stops(&mut self, id: JobId, mut awaited: Vec<JobId>, index: LogIndex) {
        let stops = &mut self.stops;
        let is_silent = |other: &JobId| stops.jobs.get(other).map(|stop| stop.is_silent);
        let must_wait = awaited.iter().any(|other| is_silent(other) == Some(false));
        awaited.retain(|other| is_silent(other).is_some());
        if must_wait {
            if stops.waiting.insert(id, awaited).is_some() {
                return;
            }
        } else {
            stops.waiting.remove(&id);
            if !awaited.is_empty() {
                stops.overlapping.insert(id);
            }
        }
        self.announce_change(id, index);
    }
}

/// A local run does not count, because it ends only after its tasks.
fn is_in_place(job: &Job) -> bool {
    let full = job.description().filter(|full| !full.description.is_of_local_run());
    full.is_some_and(|full| matches!(full.options().start, Start::InPlace(_)))
}
