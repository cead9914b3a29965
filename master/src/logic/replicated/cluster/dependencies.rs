//! Holds back jobs that wait for other jobs, and starts them when those end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use proto::description::{After, Options};
use proto::ids::{JobId, LogIndex};
use proto::messages::job::{AwaitedJob, AwaitedList};
use proto::messages::open::Closing;
use proto::record::encode;
use proto::status::{ErrorCode, JobState};
use proto::wire::bytes_of;

use super::Cluster;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::dependencies::Dependent;
use crate::logic::replicated::work::jobs::{Job, NOT_READY};

/// The maximum number of items in one `awaited_list`, about 1 MiB.
const LISTED: usize = 20_000;

const LAST: JobId = JobId(u128::MAX);

impl Cluster {
    /// Refuses a new job that depends on a job that is not listed.
    pub(crate) fn refuse_unknown_jobs(&self, options: &Options) -> Option<Output> {
        let is_listed = |id: &JobId| self.jobs.contains_key(id) && !self.is_internal(*id);
        let unknown = options.needed_jobs().find(|id| !is_listed(id))?;
        let text = format!("the job needs job {unknown}, which does not exist or was forgotten");
        Some(Output::refused(ErrorCode::NotFound, text))
    }

    /// Records the dependencies of a new job. Must run before any of its tasks are granted.
    pub(crate) fn add_dependencies(&mut self, id: JobId, options: &Options) {
        self.add_retry(id, options);
        let original = |other| Some(self.jobs.get(&other)?.original(other));
        let originals: BTreeSet<JobId> = options.needed_jobs().filter_map(original).collect();
        let may_wait = |job: &&mut Arc<Job>| job.is_held || !originals.is_empty();
        if self.follows(Rule::RecordsReadiness)
            && let Some(job) = self.jobs.get_mut(&id).filter(may_wait)
        {
            Arc::make_mut(job).added.ready_us = NOT_READY;
        }
        if originals.is_empty() {
            return;
        }
        let awaited: Vec<After> =
            options.after.iter().copied().filter(|it| !self.is_met(*it)).collect();
        self.set_waiting(id, !awaited.is_empty());
        self.dependencies.by_original.extend(originals.iter().map(|original| (*original, id)));
        let originals = originals.into_iter().collect();
        self.dependencies.dependents.insert(id, Dependent { awaited, originals });
        self.note_if_ready(id, self.jobs[&id].submitted_us);
    }

    /// Records the first time at which a job neither waits nor is held.
    pub(crate) fn note_if_ready(&mut self, id: JobId, log_time_us: u64) {
        let is_new = |it: &&mut Arc<Job>| {
            it.added.ready_us == NOT_READY
                && !it.is_held
                && (!it.is_waiting || it.startable_count() > 0)
        };
        if let Some(job) = self.jobs.get_mut(&id).filter(is_new) {
            Arc::make_mut(job).added.ready_us = log_time_us;
        }
    }

    /// Starts the jobs that were waiting only for job `id`, which has just ended.
    pub(crate) fn resolve_dependencies(&mut self, id: JobId, index: LogIndex) {
        if let Some(own) = self.dependencies.dependents.remove(&id) {
            self.set_waiting(id, false);
            for original in own.originals {
                self.dependencies.by_original.remove(&(original, id));
                self.followers.remove(&(original, id));
            }
        }
        let ended_us = self.jobs.get(&id).map_or(0, |job| job.finished_us);
        self.recheck(self.dependents_of(id).collect(), index, ended_us);
    }

    /// Starts the jobs that wait for retries which add up only since format 4.
    pub(crate) fn recheck_all_dependents(&mut self, index: LogIndex, log_time_us: u64) {
        if self.follows(Rule::AddsUpRetries) {
            self.recheck(
                self.dependencies.dependents.keys().copied().collect(),
                index,
                log_time_us,
            );
        }
    }

    /// Drops the conditions of these jobs that are met.
    pub(crate) fn recheck(&mut self, dependents: Vec<JobId>, index: LogIndex, log_time_us: u64) {
        let mut are_met = BTreeMap::new();
        for id in dependents {
            let Some(dependent) = self.dependencies.dependents.get(&id) else { continue };
            let mut left = dependent.awaited.clone();
            left.retain(|it| !*are_met.entry(*it).or_insert_with(|| self.is_met(*it)));
            if left.len() < dependent.awaited.len() {
                self.await_only(id, left, index, log_time_us);
            }
        }
    }

    /// Replaces the conditions of a waiting job, and starts the job if none are left.
    pub(crate) fn await_only(
        &mut self,
        id: JobId,
        awaited: Vec<After>,
        index: LogIndex,
        log_time_us: u64,
    ) {
        let Some(dependent) = self.dependencies.dependents.get_mut(&id) else { return };
        dependent.awaited = awaited;
        if dependent.awaited.is_empty() {
            dependent.originals.iter().for_each(|it| _ = self.followers.remove(&(*it, id)));
            self.set_waiting(id, false);
            self.note_if_ready(id, log_time_us);
            self.wait_for_stops(id, index);
            self.grant_more(id, index);
        }
        self.unblock(id, 0..u64::MAX, index, log_time_us);
    }

    /// Returns the unfinished jobs that wait for job `id` or read its results. A job with
    /// dependents is not forgotten.
    pub(crate) fn dependents_of(&self, id: JobId) -> impl Iterator<Item = JobId> {
        let original = self.jobs.get(&id).map_or(id, |job| job.original(id));
        let all = self.dependencies.by_original.range((original, JobId(0))..=(original, LAST));
        all.map(|(_, dependent)| *dependent)
    }

    /// Returns the jobs that job `id` still waits for. An unfinished part stands for its whole.
    pub(crate) fn awaited_by(&self, id: JobId) -> impl Iterator<Item = JobId> {
        let awaited = self.dependencies.dependents.get(&id).map(|it| it.awaited.as_slice());
        awaited.unwrap_or_default().iter().map(|it| {
            let mut parts = self.parts(self.first_of(it.job));
            let open = parts.find(|(_, part)| !part.state.is_final());
            open.map_or_else(|| self.effective_job(it.job), |(part, _)| part)
        })
    }

    /// Builds the reply to an `awaited_query`. A job that has ended counts as running while a follower
    /// on the way to it has tasks that may run, because a client gives up its wait at such a job.
    pub(crate) fn awaited_list(&self, jobs: Vec<JobId>, is_deep: bool) -> Vec<u8> {
        let mut items = Vec::new();
        let mut seen = BTreeSet::new();
        let mut jobs: Vec<_> = jobs.into_iter().map(|id| (id, false)).collect();
        while items.len() < LISTED
            && let Some((id, is_busy)) = jobs.pop()
        {
            let is_busy = is_busy || self.jobs.get(&id).is_some_and(|it| it.startable_count() > 0);
            for awaited in self.awaited_by(id) {
                let state = self.jobs.get(&awaited).map_or(JobState::Cancelled, |job| job.state);
                let state = if is_busy && state.is_final() { JobState::Running } else { state };
                let job_uuid = id.to_wire();
                let awaited_uuid = awaited.to_wire();
                items.push(AwaitedJob { job_uuid, awaited_uuid, state: state.to_wire() });
                if is_deep && seen.insert(awaited) {
                    jobs.push((awaited, is_busy));
                }
            }
        }
        encode(
            &AwaitedList { index: self.applied.0, ..AwaitedList::default() },
            &[bytes_of(&items)],
        )
    }

    /// Removes a forgotten job from the index of retries.
    pub(crate) fn remove_retry(&mut self, id: JobId, job: &Job) {
        self.retries.remove(&(job.original(id), id));
        let has_shrunk = self.follows(Rule::AddsUpRetries) && !job.done.is_empty();
        if has_shrunk && let Some(first) = self.jobs.get_mut(&job.original(id)) {
            Arc::make_mut(first).added.shrunk_index = self.applied.0;
        }
    }

    /// Rebuilds the derived state that a snapshot omits.
    pub(crate) fn restore_dependencies(&mut self) {
        for (id, job) in self.jobs.clone().iter().filter(|(_, job)| job.retry_of.is_some()) {
            self.add_retry(*id, &job.options());
        }
        for (id, dependent) in &self.dependencies.dependents.clone() {
            self.set_waiting(*id, !dependent.awaited.is_empty());
            self.add_follower(*id);
        }
    }

    /// Panics on a broken invariant.
    pub(crate) fn check_dependencies(&self) {
        for (id, job) in &self.jobs {
            let dependent = self.dependencies.dependents.get(id);
            assert!(dependent.is_none() || !job.state.is_final(), "a finished job needs others");
            let awaited = dependent.map(|it| it.awaited.as_slice()).unwrap_or_default();
            assert_eq!(job.is_waiting, !awaited.is_empty(), "job {id} waits");
            let is_follower =
                job.added.ungranted.as_ref().is_some_and(|it| !it.followed.is_empty());
            assert!(
                !job.is_waiting || is_follower || job.grants.is_empty(),
                "a waiting job is granted"
            );
            for after in awaited {
                assert!(self.jobs.contains_key(&after.job), "an awaited job was forgotten");
                // An upgrade or a forgotten job may meet a condition before an open part reports.
                let is_open = self.parts(self.first_of(after.job)).any(|it| !it.1.state.is_final());
                assert!(is_open || !self.is_met(*after), "job {id} waits for nothing");
            }
        }
        let pairs: usize = self.dependencies.dependents.values().map(|it| it.originals.len()).sum();
        assert_eq!(pairs, self.dependencies.by_original.len(), "the index of dependents");
    }

    pub(super) fn add_retry(&mut self, id: JobId, options: &Options) {
        let original = self.jobs.get(&id).map_or(id, |job| job.original(id));
        if original != id {
            self.retries.insert((original, id), options.made_from.unwrap_or(original));
        }
    }

    fn set_waiting(&mut self, id: JobId, is_waiting: bool) {
        if let Some(job) = self.jobs.get_mut(&id).filter(|job| job.is_waiting != is_waiting) {
            Arc::make_mut(job).is_waiting = is_waiting;
        }
    }

    fn is_met(&self, after: After) -> bool {
        if !after.is_any_end {
            return self.is_whole_done(after.job);
        }
        self.jobs.get(&after.job).is_some_and(|job| job.state.is_final())
            && (!self.follows(Rule::AddsUpRetries)
                || self.parts(after.job).all(|(_, part)| part.state.is_final()))
    }

    /// Returns true if all tasks of job `id` are done, in the job itself or in retries.
    pub(super) fn is_whole_done(&self, id: JobId) -> bool {
        if self.jobs.get(&id).is_some_and(|job| job.growth.closing != Closing::Complete) {
            return false;
        }
        self.jobs.get(&self.effective_job(id)).is_some_and(|job| job.state == JobState::Done)
            || self.follows(Rule::AddsUpRetries) && self.is_done_in_parts(id)
    }

    /// Returns job `id`, or one retry that has all of its missing tasks. This needs no numbers of
    /// tasks, which clients before 0.4.0 do not tell the masters for a stored description.
    ///
    /// Prefers a job that is done, then an unfinished one, then the newest. A retry contains only
    /// missing tasks, so equal counts mean that it has all of them.
    fn effective_job(&self, id: JobId) -> JobId {
        let rank = |job: &Job| (job.state == JobState::Done, !job.state.is_final(), job.index);
        let Some(mut best) = self.jobs.get(&id).map(|job| (id, job)) else { return id };
        let mut open = vec![best];
        while let Some((id, job)) = open.pop() {
            if rank(job) > rank(best.1) {
                best = (id, job);
            }
            if !matches!(job.state, JobState::Failed | JobState::Cancelled) {
                continue;
            }
            let original = job.original(id);
            let missing = job.task_count - job.done.len();
            let retries = self.retries.range((original, JobId(0))..=(original, LAST));
            let own = retries.filter(|(_, made_from)| **made_from == id);
            let own = own.filter_map(|((_, retry), _)| Some((*retry, self.jobs.get(retry)?)));
            open.extend(own.filter(|(_, it)| it.task_count == missing && it.index > job.index));
        }
        best.0
    }
}
