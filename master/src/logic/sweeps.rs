//! Schedules the rounds of garbage collection.
//!
//! Part of the replicated state and of `apply`. A log entry starts a round. An internal job then
//! builds the live set from the roots as of that entry or later. The storage nodes delete the
//! blocks that are not in the live set and were last stamped at least two rounds ago.
//!
//! A request that refers to files states their lowest stamp, and is refused if that stamp is too
//! old. A block is therefore never deleted after an entry has started to refer to it. See
//! `docs/decisions/sweeps.md` for the full argument, `roots.rs` for the roots, and
//! `storage_watch.rs` for which nodes a round waits for.

use std::sync::Arc;

use proto::description::{Options, Runtime};
use proto::ids::{FileId, JobId, LogIndex};
use proto::status::ErrorCode;
use serde::{Deserialize, Serialize};

use super::cluster::Cluster;
use super::commands::Output;
use super::folds::internal_job;
use super::jobs::{Job, ReportedRun};
use super::submissions::digest;

const SECOND_US: u64 = 1_000_000;

/// The interval between rounds while there may be garbage, in seconds. [`PERIOD_KEY`] overrides it.
pub const PERIOD_S: u64 = 3_600;

/// The interval between rounds while no garbage is known. Rounds are still needed, because
/// abandoned uploads leave no trace in the log.
const IDLE_PERIOD_US: u64 = 24 * 3_600 * SECOND_US;

/// The backoff after the first failure to build a live set. Doubles with each failure.
const FIRST_REST_US: u64 = 5 * SECOND_US;

/// The maximum backoff.
const LONGEST_REST_US: u64 = 600 * SECOND_US;

/// The number of rounds until released data can be deleted. Data stored just before its release
/// carries the stamp of that round.
const ROUNDS_TO_DELETE: u64 = 2;

/// The number of extra rounds that the leader runs, because a storage node waits for a second live
/// set before it deletes most of its blocks.
const ROUNDS_TO_CONFIRM: u64 = 1;

/// The key whose value overrides [`PERIOD_S`], as a decimal number.
pub const PERIOD_KEY: &[u8] = b"setting/sweep_period_s";

/// The state of garbage collection. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sweeps {
    /// The number of rounds started.
    begun: u64,
    /// The log time at which the last round started.
    begun_us: u64,
    /// The last round that a user requested.
    target: u64,
    /// The last round in which a reference was released, or 0 if none was.
    let_go: u64,
    /// The pages of this round's live set. Empty until it is built.
    mark: Arc<[FileId]>,
    /// The internal job that builds the live set, while it is unfinished.
    task: Option<JobId>,
    /// The number of internal jobs that failed in this round.
    failures: u32,
    /// The log time at which the backoff ends.
    rests_until_us: u64,
}

impl Sweeps {
    /// Returns the current round, which is 1 before the first collection.
    #[must_use]
    pub fn round(&self) -> u64 {
        self.begun + 1
    }

    /// Returns the last round that users' requests need, or 0 if there was no request.
    #[must_use]
    pub fn target(&self) -> u64 {
        if self.target == 0 { 0 } else { self.target + ROUNDS_TO_CONFIRM }
    }

    /// Returns true while the task that builds the live set of `round` is unfinished.
    #[must_use]
    pub fn is_marking(&self, round: u64) -> bool {
        self.task.is_some() && round == self.round()
    }

    /// Returns the pages of this round's live set. The list is empty until it is built.
    #[must_use]
    pub fn mark(&self) -> &[FileId] {
        &self.mark
    }

    /// Returns true if `job` is the internal job that builds the live set.
    #[must_use]
    pub fn is_task(&self, job: JobId) -> bool {
        self.task == Some(job)
    }

    /// Returns true if unreferenced files with this stamp may already have been deleted. A stamp of
    /// 0 means unknown and gives false.
    #[must_use]
    pub fn may_lack(&self, stored_round: u64) -> bool {
        stored_round != 0 && stored_round + ROUNDS_TO_DELETE <= self.round()
    }

    /// Records that a reference was released, so there may be garbage.
    pub(super) fn let_go(&mut self) {
        self.let_go = self.round();
    }

    /// Requests enough rounds to delete all current garbage soon.
    pub(super) fn ask(&mut self) {
        self.target = self.target.max(self.round() + ROUNDS_TO_DELETE);
    }

    /// Returns the round for the next [`Command::Sweep`](super::commands::Command::Sweep), and the
    /// log time at which it is due.
    ///
    /// This is the following round, or the current one if building its live set failed. Returns
    /// `None` while the live set is being built.
    #[must_use]
    pub fn next(&self, period_us: u64) -> Option<(u64, u64)> {
        let (round, since) = (self.round(), self.begun_us);
        if self.task.is_some() {
            return None;
        }
        if self.begun > 0 && self.mark.is_empty() {
            return Some((round, self.rests_until_us));
        }
        let due_us = if self.target() > round {
            0
        } else if self.let_go > 0 && self.let_go + ROUNDS_TO_DELETE + ROUNDS_TO_CONFIRM > round {
            since.saturating_add(period_us)
        } else {
            since.saturating_add(IDLE_PERIOD_US)
        };
        Some((round + 1, due_us))
    }
}

impl Cluster {
    /// Returns the interval between rounds, in microseconds.
    #[must_use]
    pub fn sweep_period_us(&self) -> u64 {
        self.setting(PERIOD_KEY, PERIOD_S).saturating_mul(SECOND_US)
    }

    /// Returns true for an internal job, which users cannot see.
    pub(super) fn is_internal(&self, job: JobId) -> bool {
        self.folds.is_task(job) || self.sweeps.is_task(job)
    }

    /// Starts a round, or retries building the live set of the current round. A repeated command
    /// has no effect.
    pub(super) fn sweep(&mut self, round: u64, index: LogIndex, log_time_us: u64) {
        if self.sweeps.next(0).is_none_or(|(next, _)| next != round) {
            return;
        }
        if round > self.sweeps.round() {
            let Sweeps { target, let_go, .. } = self.sweeps;
            let (begun, begun_us) = (round - 1, log_time_us);
            self.sweeps = Sweeps { begun, begun_us, target, let_go, ..Sweeps::default() };
        }
        let name = format!("mark for sweep round {round}");
        let failures = self.sweeps.failures;
        let mut options = Options::default();
        options.follows_output_trees = self.format >= 2;
        let (task, resolved) = internal_job(&name, failures, Runtime::Mark { round }, &options);
        if self.jobs.contains_key(&task) {
            // A user's job already has this UUID.
            return self.rest_mark(log_time_us);
        }
        self.sweeps.task = Some(task);
        let submitted = digest(&resolved.record);
        self.jobs.insert(task, Arc::new(Job::new(resolved, submitted, index, log_time_us)));
        self.grant_more(task, index);
    }

    fn rest_mark(&mut self, log_time_us: u64) {
        let rest_us = FIRST_REST_US.saturating_mul(1 << self.sweeps.failures.min(16));
        self.sweeps.rests_until_us = log_time_us.saturating_add(rest_us.min(LONGEST_REST_US));
        self.sweeps.failures = self.sweeps.failures.saturating_add(1);
    }

    /// Removes the internal job that has finished. If it produced no live set, the round backs off
    /// and retries.
    pub(super) fn mark_task_ended(&mut self, task: JobId, log_time_us: u64) {
        self.jobs.remove(&task);
        self.sweeps.task = None;
        if self.sweeps.mark.is_empty() {
            self.rest_mark(log_time_us);
        }
    }

    /// Stores the live set that a worker built for a round.
    pub(super) fn end_mark(&mut self, round: u64, pages: Vec<FileId>, index: LogIndex) -> Output {
        if pages.is_empty() {
            return Output::refused(ErrorCode::Invalid, "a mark has one page at least");
        }
        if round == self.sweeps.round() && self.sweeps.begun > 0 && self.sweeps.mark.is_empty() {
            self.sweeps.mark = pages.into();
        }
        Output::Marked { index }
    }

    /// Refuses a request whose files may have been deleted since they were stored.
    pub(super) fn refuse_lapsed(&self, stored_round: u64) -> Option<Output> {
        self.sweeps.may_lack(stored_round).then(|| {
            let text = format!(
                "what it names was stored in sweep round {stored_round}, and this is round {}: some \
                 of it may have been deleted meanwhile, store it again",
                self.sweeps.round()
            );
            Output::refused(ErrorCode::Lapsed, text)
        })
    }

    /// Returns the run as a lost attempt if its output may have been deleted, and `None` otherwise.
    pub(super) fn as_kept(&self, run: &ReportedRun) -> Option<ReportedRun> {
        let is_lapsed = !run.segment.is_nil() && self.sweeps.may_lack(run.stored_round);
        is_lapsed.then(|| run.in_vain())
    }

    /// Panics if the state of garbage collection is inconsistent.
    pub(super) fn check_sweeps(&self) {
        if let Some(task) = self.sweeps.task {
            let job = self.jobs.get(&task).expect("the job that marks is a job");
            assert!(!self.jobs_by_index.contains_key(&job.index) || !job.state.is_final());
        }
        assert!(self.sweeps.let_go <= self.sweeps.round(), "let go of in a round to come");
    }
}

#[cfg(test)]
mod tests;
