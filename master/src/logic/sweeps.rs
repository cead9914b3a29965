//! Sweep rounds: when what nobody refers to any more is deleted from storage.
//!
//! Part of the replicated state and of `apply`. An entry begins a round; an internal job then marks
//! every block that somebody refers to, by the roots as they are behind that entry; the storage nodes
//! delete what is not marked and was last stamped two rounds ago or earlier. Whoever names files in an
//! entry says the lowest round that they were stamped with, and is refused where that is too long
//! ago: so nothing is deleted that an entry came to refer to. Why this holds:
//! `docs/decisions/sweeps.md`. Deliberately not here: what the roots are (`roots.rs`), and who is
//! waited for (`storage_watch.rs`).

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

/// How far apart rounds begin while something may be deleted, in seconds, unless [`PERIOD_KEY`]
/// differs.
pub const PERIOD_S: u64 = 3_600;

/// How far apart they begin while nothing is known to be: uploads that were given up leave no trace
/// in the log.
const IDLE_PERIOD_US: u64 = 24 * 3_600 * SECOND_US;

/// How long a round waits after its mark came to nothing, twice as long each time.
const FIRST_REST_US: u64 = 5 * SECOND_US;

/// How long it waits at most.
const LONGEST_REST_US: u64 = 600 * SECOND_US;

/// Rounds after which what was let go of is deleted: what was stored just before is stamped with the
/// round of then.
const ROUNDS_TO_DELETE: u64 = 2;

/// Rounds that the leader adds to those: a storage node waits for a second mark before it deletes most
/// of its blocks.
const ROUNDS_TO_CONFIRM: u64 = 1;

/// The key whose value takes the place of [`PERIOD_S`], in decimal digits.
pub const PERIOD_KEY: &[u8] = b"setting/sweep_period_s";

/// The rounds. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Sweeps {
    /// Rounds that were begun.
    begun: u64,
    /// Log time at which the last one was.
    begun_us: u64,
    /// The last round that somebody asked for.
    target: u64,
    /// The round in which something was last let go of; 0 where nothing was.
    let_go: u64,
    /// The pages of the round's mark; none while it has none.
    mark: Arc<[FileId]>,
    /// The internal job that marks, while it is under way.
    task: Option<JobId>,
    /// Such jobs of this round that came to nothing.
    failures: u32,
    /// Log time until which the next one waits.
    rests_until_us: u64,
}

impl Sweeps {
    /// The round: 1 before the first sweep.
    #[must_use]
    pub fn round(&self) -> u64 {
        self.begun + 1
    }

    /// The last round that somebody asked for; 0 where nobody did.
    #[must_use]
    pub fn target(&self) -> u64 {
        if self.target == 0 { 0 } else { self.target + ROUNDS_TO_CONFIRM }
    }

    /// True while the task that marks for this round is open.
    #[must_use]
    pub fn is_marking(&self, round: u64) -> bool {
        self.task.is_some() && round == self.round()
    }

    /// The pages of the round's mark; none while it has none.
    #[must_use]
    pub fn mark(&self) -> &[FileId] {
        &self.mark
    }

    /// True for the internal job that marks.
    #[must_use]
    pub fn is_task(&self, job: JobId) -> bool {
        self.task == Some(job)
    }

    /// True where files that were last stamped with this round may have been deleted before
    /// anything refers to them. 0 stands for one that nobody knows.
    #[must_use]
    pub fn may_lack(&self, stored_round: u64) -> bool {
        stored_round != 0 && stored_round + ROUNDS_TO_DELETE <= self.round()
    }

    /// Something is referred to no longer.
    pub(super) fn let_go(&mut self) {
        self.let_go = self.round();
    }

    /// A user wants what is let go of by now to be deleted soon.
    pub(super) fn ask(&mut self) {
        self.target = self.target.max(self.round() + ROUNDS_TO_DELETE);
    }

    /// The round whose [`Command::Sweep`](super::commands::Command::Sweep) is to be proposed next,
    /// and the log time from which on: the one after this round, or this one where its mark came to
    /// nothing. `None` while the mark is being made.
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
    /// How far apart rounds begin, in microseconds.
    #[must_use]
    pub fn sweep_period_us(&self) -> u64 {
        self.setting(PERIOD_KEY, PERIOD_S).saturating_mul(SECOND_US)
    }

    /// True for a job of the masters' own: users do not see it.
    pub(super) fn is_internal(&self, job: JobId) -> bool {
        self.folds.is_task(job) || self.sweeps.is_task(job)
    }

    /// Begins a round, or marks once more for the one that is. No effect where it was done before.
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
            // Somebody took the UUID for a job of their own.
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

    /// The internal job has its outcome: it is forgotten. Without a mark the round rests, and it is
    /// tried again.
    pub(super) fn mark_task_ended(&mut self, task: JobId, log_time_us: u64) {
        self.jobs.remove(&task);
        self.sweeps.task = None;
        if self.sweeps.mark.is_empty() {
            self.rest_mark(log_time_us);
        }
    }

    /// A worker marked for a round.
    pub(super) fn end_mark(&mut self, round: u64, pages: Vec<FileId>, index: LogIndex) -> Output {
        if pages.is_empty() {
            return Output::refused(ErrorCode::Invalid, "a mark has one page at least");
        }
        if round == self.sweeps.round() && self.sweeps.begun > 0 && self.sweeps.mark.is_empty() {
            self.sweeps.mark = pages.into();
        }
        Output::Marked { index }
    }

    /// Refuses what names files that may have been deleted since they were stored.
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

    /// A run as it counts: where what it wrote may have been deleted, its attempt was in vain.
    pub(super) fn as_kept(&self, run: &ReportedRun) -> Option<ReportedRun> {
        let is_lapsed = !run.segment.is_nil() && self.sweeps.may_lack(run.stored_round);
        is_lapsed.then(|| run.in_vain())
    }

    /// Walks the rounds and panics on a broken invariant.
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
