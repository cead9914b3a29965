//! Starts rounds of garbage collection, and records their live sets.

use std::sync::Arc;

use proto::description::{Options, Runtime};
use proto::ids::{FileId, JobId, LogIndex};
use proto::status::ErrorCode;

use super::Cluster;
use crate::logic::replicated::applying::commands::ReportedRange;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::data::collections::{
    Collections, FIRST_BACKOFF_US, PERIOD_KEY, PERIOD_S, SECOND_US,
};
use crate::logic::replicated::data::merges::internal_job;
use crate::logic::replicated::rules::Rule;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::submissions::digest;

/// The maximum backoff.
const MAX_BACKOFF_US: u64 = 600 * SECOND_US;

impl Cluster {
    /// Returns the interval between rounds, in microseconds.
    #[must_use]
    pub fn collection_period_us(&self) -> u64 {
        self.setting(PERIOD_KEY, PERIOD_S).saturating_mul(SECOND_US)
    }

    /// Returns true for an internal job, which users cannot see.
    #[must_use]
    pub fn is_internal(&self, job: JobId) -> bool {
        self.merges.is_task(job) || self.collections.is_task(job)
    }

    /// Starts a round, or retries building the live set of the current round. A repeated command
    /// has no effect.
    pub(crate) fn collect_garbage(&mut self, round: u64, index: LogIndex, log_time_us: u64) {
        if self.collections.next(0).is_none_or(|(next, _)| next != round) {
            return;
        }
        if round > self.collections.round() {
            self.release_repeated_files();
            let Collections { target, released, .. } = self.collections;
            let begun = round - 1;
            let begun_us = log_time_us;
            self.collections =
                Collections { begun, begun_us, target, released, ..Collections::default() };
        }
        self.begin_walk(&format!("mark for sweep round {round}"), index, log_time_us);
    }

    /// Starts a check between rounds. It also builds the live set, if the round still lacks one.
    pub(crate) fn begin_check(&mut self, index: LogIndex, log_time_us: u64) {
        if self.collections.task.is_none() {
            self.begin_walk(&format!("check at index {index}"), index, log_time_us);
        }
    }

    /// Returns true if the live set of this round comes from an earlier data format.
    pub(crate) fn has_unproven_live_set(&self) -> bool {
        let collections = &self.collections;
        !collections.live_set.is_empty() && self.losses.proven_round != collections.round()
    }

    /// Creates the internal job that walks all keepers.
    fn begin_walk(&mut self, name: &str, index: LogIndex, log_time_us: u64) {
        let round = self.collections.round();
        let failures = self.collections.failures;
        let mut options = Options::default();
        options.follows_output_trees = self.follows(Rule::FollowsOutputTrees);
        let (task, resolved) = internal_job(name, failures, Runtime::LiveSet { round }, &options);
        if self.jobs.contains_key(&task) {
            // A user's job already has this UUID.
            return self.back_off_live_set(log_time_us);
        }
        self.collections.task = Some(task);
        let submitted = digest(&resolved.record);
        self.jobs.insert(task, Arc::new(Job::new(resolved, submitted, index, log_time_us)));
        self.grant_more(task, index);
    }

    fn back_off_live_set(&mut self, log_time_us: u64) {
        let rest_us = FIRST_BACKOFF_US.saturating_mul(1 << self.collections.failures.min(16));
        self.collections.backoff_until_us = log_time_us.saturating_add(rest_us.min(MAX_BACKOFF_US));
        self.collections.failures = self.collections.failures.saturating_add(1);
    }

    /// Removes the internal job that has finished. If it produced no live set, the round backs off
    /// and retries.
    pub(crate) fn mark_task_ended(&mut self, task: JobId, log_time_us: u64) {
        if let Some(job) = self.jobs.remove(&task)
            && self.follows(Rule::TracksLosses)
        {
            self.losses.pause(job.submitted_us, log_time_us);
        }
        self.collections.task = None;
        if self.collections.live_set.is_empty() {
            self.back_off_live_set(log_time_us);
        }
    }

    /// Stores the live set that a worker built for a round.
    pub(crate) fn store_live_set(
        &mut self,
        round: u64,
        pages: Vec<FileId>,
        index: LogIndex,
        log_time_us: u64,
    ) -> Output {
        if pages.is_empty() {
            return Output::refused(ErrorCode::Invalid, "a mark has one page at least");
        }
        if round == self.collections.round()
            && self.collections.lacks_live_set()
            && !self.backups.is_running(log_time_us)
        {
            if self.follows(Rule::TracksLosses) {
                self.losses.proven_round = round;
            }
            self.collections.live_set = pages.into();
        }
        Output::LiveSetPublished { index }
    }

    /// Refuses a request whose files may have been deleted since they were stored.
    pub(crate) fn refuse_expired_stamp(&self, stored_round: u64) -> Option<Output> {
        self.collections.is_stamp_expired(stored_round).then(|| {
            let text = format!(
                "what it names was stored in sweep round {stored_round}, and this is round {}: some \
                 of it may have been deleted meanwhile, store it again",
                self.collections.round()
            );
            Output::refused(ErrorCode::Lapsed, text)
        })
    }

    /// Returns the range as a lost attempt if its output may have been deleted, and `None` otherwise.
    pub(crate) fn lost_if_expired(&self, range: &ReportedRange) -> Option<ReportedRange> {
        let is_lapsed =
            !range.segment.is_nil() && self.collections.is_stamp_expired(range.stored_round);
        is_lapsed.then(|| range.as_lost())
    }

    /// Panics if the state of garbage collection is inconsistent.
    pub(crate) fn check_collections(&self) {
        if let Some(task) = self.collections.task {
            let job = self.jobs.get(&task).expect("the job that builds the live set exists");
            assert!(!self.jobs_by_index.contains_key(&job.index) || !job.state.is_final());
        }
        assert!(
            self.collections.released <= self.collections.round(),
            "let go of in a round to come"
        );
    }
}
