//! Changes a job after its submission: hold, release, priority, time limit and forget.
//!
//! Part of `apply`. The balancers learn of a change through their feed. See `cluster.rs` for
//! cancelling, which ends a job like an outcome does.

use std::sync::Arc;

use proto::description::with_time_limit;
use proto::ids::{JobId, LogIndex};
use proto::status::ErrorCode;
use proto::time::Duration;

use super::job_status::job_status;
use super::retention::ENTRY_JOBS;
use crate::logic::replicated::applying::commands::JobChange;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::cluster::Cluster;
use crate::logic::replicated::rules::Rule;

impl Cluster {
    /// Returns the refusal for a request about a job that is not listed.
    #[must_use]
    pub fn no_job(&self, id: JobId) -> Output {
        if self.is_forgotten(id) {
            Output::refused(
                ErrorCode::Forgotten,
                format!("job {id} was forgotten: a finished job is kept for some time only"),
            )
        } else {
            Output::refused(ErrorCode::NotFound, format!("there is no job {id}"))
        }
    }

    /// Applies a change to a job. Repeating the change has no effect.
    pub(crate) fn change(
        &mut self,
        id: JobId,
        change: JobChange,
        index: LogIndex,
        log_time_us: u64,
    ) -> Output {
        if self.is_internal(id) {
            return self.no_job(id);
        }
        let Some(job) = self.jobs.get(&id) else {
            return self.no_job(id);
        };
        if !matches!(change, JobChange::Priority(_) | JobChange::Forget) {
            self.backups.held_jobs.remove(&id);
        }
        let state = job.state;
        let (priority, is_held) = match change {
            JobChange::Forget if !state.is_final() => {
                return Output::refused(
                    ErrorCode::Invalid,
                    format!(
                        "job {id} is {state}, and only one that ended can be forgotten: cancel it \
                         first, remuda cancel {id}"
                    ),
                );
            }
            JobChange::Forget => {
                if let Some(other) = self.dependents_of(id).next() {
                    let text = format!(
                        "job {other} waits for job {id} or reads its results: let it finish, or cancel \
                         it with `remuda cancel {other}`"
                    );
                    return Output::refused(ErrorCode::Invalid, text);
                } else if let Some(name) = self.second_name(id) {
                    let text = format!(
                        "`--reuse` has also given job {id} the name {name:?}: forget that name first"
                    );
                    return Output::refused(ErrorCode::Invalid, text);
                }
                let record = job_status(self, id, job, 0, log_time_us);
                self.discard_job(id, index, log_time_us);
                self.forget(id, log_time_us);
                return Output::Reply { record };
            }
            _ if state.is_final() => {
                return Output::refused(
                    ErrorCode::Invalid,
                    format!("job {id} is {state}: none of its tasks is left to deal"),
                );
            }
            JobChange::Hold => (job.priority, true),
            JobChange::Release if job.is_waiting && !job.is_held => {
                if job.added.ungranted.as_ref().is_some_and(|it| !it.followed.is_empty()) {
                    Arc::make_mut(&mut self.jobs[&id]).added.has_overtaken = true;
                }
                self.await_only(id, Vec::new(), index, log_time_us);
                return Output::Changed { job: id };
            }
            JobChange::Release if self.stops.waiting.contains_key(&id) && !job.is_held => {
                self.await_stops(id, Vec::new(), index);
                return Output::Changed { job: id };
            }
            JobChange::Release => (job.priority, false),
            JobChange::Priority(priority) => (priority, job.is_held),
        };
        if (job.priority, job.is_held) != (priority, is_held)
            && let Some(job) = self.jobs.get_mut(&id)
        {
            let job = Arc::make_mut(job);
            let was_held = std::mem::replace(&mut job.is_held, is_held);
            job.priority = priority;
            if was_held != is_held {
                self.grants.note_held(id, job);
            }
            self.announce_change(id, index);
            if was_held && !is_held {
                self.note_if_ready(id, log_time_us);
                self.wait_for_stops(id, index);
                // Groups that gained slots while the job was held have no grant of it yet.
                self.grant_more(id, index);
            }
        }
        Output::Changed { job: id }
    }

    /// Replaces the time limit in the description of a listed job, so that retries get it too.
    pub(crate) fn set_time_limit(
        &mut self,
        id: JobId,
        limit: Duration,
        index: LogIndex,
    ) -> Result<(), Output> {
        let invalid = |text: String| Output::refused(ErrorCode::Invalid, text);
        let job = &mut self.jobs[&id];
        if job.state.is_final() {
            let state = job.state;
            return Err(invalid(format!("job {id} is {state}: use `remuda retry --time-limit`")));
        }
        let changed =
            if limit > Duration::ZERO { with_time_limit(&job.record, limit) } else { None };
        let (record, _) =
            changed.ok_or_else(|| invalid(format!("job {id} cannot have this time limit")))?;
        Arc::make_mut(job).record = record.into();
        self.announce_change(id, index);
        Ok(())
    }

    /// Puts the present state of an unfinished job into the feeds.
    pub(crate) fn announce_change(&mut self, id: JobId, index: LogIndex) {
        let job = Arc::make_mut(&mut self.jobs[&id]);
        self.changed.remove(&(std::mem::replace(&mut job.changed, index), id));
        self.changed.insert((index, id), ());
        self.feed_index = index;
    }

    /// Returns true if the job is no longer listed but its UUID is remembered.
    pub(crate) fn is_forgotten(&self, id: JobId) -> bool {
        self.retention.is_forgotten(id) || self.read_jobs.contains(id)
    }

    /// Returns the earliest log time at which [`Cluster::expire`] has work to do.
    pub(crate) fn expiry_due_us(&self) -> Option<u64> {
        let expiry = self.expiry.due_us(|job| self.is_needed(job));
        let times = [expiry, self.retention.due_us(), self.read_jobs.due_us()];
        times.into_iter().flatten().min()
    }

    /// Returns the jobs that are due to be forgotten, about as many as one entry should have.
    pub(crate) fn due_jobs(&self, log_time_us: u64) -> Vec<JobId> {
        let wholes = self.expiry.due(log_time_us);
        let mut jobs = Vec::new();
        for first in wholes.filter(|first| !self.is_needed(*first)) {
            jobs.extend(self.parts(first).map(|(id, _)| id));
            if jobs.len() >= ENTRY_JOBS {
                break;
            }
        }
        jobs
    }

    /// Forgets the jobs that the leader found due, and drops expired UUIDs.
    pub(crate) fn expire(&mut self, jobs: &[JobId], log_time_us: u64) -> Output {
        let remembered = self.remembered_count();
        self.retention.drop_due(log_time_us);
        self.read_jobs.drop_due(log_time_us);
        let dropped = remembered - self.remembered_count();
        for &id in jobs {
            let is_used = self.is_needed(id)
                || self.follows(Rule::AddsUpRetries) && self.is_in_use_again(id, log_time_us);
            if self.jobs.get(&id).is_some_and(|job| job.state.is_final()) && !is_used {
                self.forget(id, log_time_us);
            }
        }
        Output::Retained { is_more: jobs.len().max(dropped) >= ENTRY_JOBS }
    }

    /// Returns true if an unfinished job waits for this job or reads its results.
    pub(crate) fn is_needed(&self, id: JobId) -> bool {
        self.dependents_of(id).next().is_some()
    }

    /// Returns the number of remembered UUIDs and ranges of UUIDs.
    pub(crate) fn remembered_count(&self) -> usize {
        self.retention.remembered_count() + self.read_jobs.range_count()
    }

    /// Removes a finished job from the list and remembers its UUID.
    pub(crate) fn forget(&mut self, id: JobId, log_time_us: u64) {
        self.unlist(id);
        self.retention.remember(id, log_time_us);
    }

    /// Removes a finished job from the list.
    pub(crate) fn unlist(&mut self, id: JobId) {
        self.forget_merges(id, self.applied);
        if let Some(job) = self.jobs.remove(&id) {
            self.jobs_by_index.remove(&job.index);
            self.retention.unlist(id, job.finished_us);
            self.remove_retry(id, &job);
            self.reuses.forget(id);
            let related: Vec<JobId> = self.retries_of(id).chain(job.retry_of).chain([id]).collect();
            related.into_iter().for_each(|it| self.review_expiry(it));
            self.attempt_logs.remove(&id);
            self.forget_checkpoints(job.original(id));
            self.collections.note_released();
        }
    }
}
