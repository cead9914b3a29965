//! Tracks foreign tasks, which another group dispatched before their worker moved to this group.
//!
//! Such a task occupies a slot, and normally the other group stops it. But that group may be gone,
//! and the job may have ended before this balancer learned of it. The balancer therefore asks the
//! masters once about each run of an unknown job. It kills the tasks that have an outcome or whose
//! job has ended.

use std::collections::BTreeMap;
use std::ops::Range;

use node::logic::range_set::RangeSet;
use node::logic::ranges::{range_of, without};
use proto::ids::JobId;
use proto::messages::task::TaskRun;
use proto::status::TaskState;

use super::tasks::run_of;

/// Tasks by job and attempt.
type Attempts = BTreeMap<(JobId, u64), RangeSet>;

fn key(run: &TaskRun) -> (JobId, u64) {
    (run.job_uuid.into(), run.attempt)
}

/// The runs on one worker that belong to another group.
#[derive(Clone, Debug, Default)]
pub(super) struct OtherGroupTasks {
    /// The runs in the worker's last inventory.
    runs: Vec<TaskRun>,
    /// The parts of `runs` that the masters have not answered for yet.
    unasked: Vec<TaskRun>,
    /// The tasks that had no outcome according to the masters. Either their group still exists, or
    /// their range moves here and the feed reports the end of the job.
    open: Attempts,
    /// The tasks that have an outcome or whose job has ended.
    over: Attempts,
}

impl OtherGroupTasks {
    /// Returns the number of foreign tasks.
    pub(super) fn task_count(&self) -> u64 {
        self.runs.iter().fold(0, |sum, run| sum.saturating_add(run.task_count))
    }

    /// Returns a copy with only the masters' answers. The worker lists the runs again.
    pub(super) fn judged(&self) -> OtherGroupTasks {
        OtherGroupTasks {
            open: self.open.clone(),
            over: self.over.clone(),
            ..OtherGroupTasks::default()
        }
    }

    /// Replaces the runs with those that the worker lists. Returns the runs that it must kill.
    pub(super) fn list(
        &mut self,
        runs: Vec<TaskRun>,
        is_known: impl Fn(JobId) -> bool,
    ) -> Vec<TaskRun> {
        self.open = of_these(&self.open, &runs);
        self.over = of_these(&self.over, &runs);
        let unknown = runs.iter().filter(|run| !is_known(run.job_uuid.into()));
        self.unasked = unknown.flat_map(|run| self.unanswered_parts(run)).collect();
        self.runs = runs;
        self.runs.iter().flat_map(|run| pieces(run, &within(&self.over, run))).collect()
    }

    /// Returns the parts of a run that the masters have not answered for.
    fn unanswered_parts(&self, run: &TaskRun) -> Vec<TaskRun> {
        let judged = [within(&self.open, run), within(&self.over, run)].concat();
        pieces(run, &without(range_of(run), &judged))
    }

    /// Returns at most `limit` runs to ask the masters about.
    pub(super) fn questions(&self, limit: usize) -> Vec<TaskRun> {
        let returned = TaskState::Returned.to_wire();
        let asked = self.unasked.iter().take(limit);
        asked.map(|run| TaskRun { state: returned, ..*run }).collect()
    }

    /// Returns true if there are runs to ask the masters about.
    pub(super) fn has_questions(&self) -> bool {
        !self.unasked.is_empty()
    }

    /// Drops the pending queries, because the worker is unresponsive.
    pub(super) fn drop_questions(&mut self) {
        self.unasked.clear();
    }

    /// Records the masters' answer for a run.
    pub(super) fn judge(&mut self, run: &TaskRun, is_over: bool) {
        let judged = if is_over { &mut self.over } else { &mut self.open };
        judged.entry(key(run)).or_default().insert(range_of(run));
        cut(&mut self.unasked, run);
    }

    /// Forgets which tasks had no outcome, so that they are queried again. This is needed when the
    /// feed is reread, because a complete feed omits ended jobs.
    pub(super) fn doubt(&mut self) {
        self.open.clear();
    }

    /// Records that a job has ended. Returns the runs that the worker must kill, now and whenever
    /// it lists them again.
    pub(super) fn end_job(&mut self, job: JobId) -> Vec<TaskRun> {
        let of_job = |run: &&TaskRun| JobId::from(run.job_uuid) == job;
        let runs: Vec<TaskRun> = self.runs.iter().filter(of_job).copied().collect();
        runs.iter().for_each(|run| self.judge(run, true));
        runs
    }

    /// Removes tasks that have ended on the worker.
    pub(super) fn ended(&mut self, run: &TaskRun) {
        cut(&mut self.runs, run);
        cut(&mut self.unasked, run);
    }
}

/// Returns the parts of `run` that are in `judged`.
fn within(judged: &Attempts, run: &TaskRun) -> Vec<Range<u64>> {
    judged.get(&key(run)).map_or_else(Vec::new, |ranges| ranges.within(&range_of(run)))
}

/// Returns the entries of `judged` that overlap `runs`.
fn of_these(judged: &Attempts, runs: &[TaskRun]) -> Attempts {
    let mut kept = Attempts::new();
    for run in runs {
        for piece in within(judged, run) {
            kept.entry(key(run)).or_default().insert(piece);
        }
    }
    kept
}

/// Converts ranges within `run` to runs of the same attempt.
fn pieces(run: &TaskRun, parts: &[Range<u64>]) -> Vec<TaskRun> {
    let (job, attempt) = key(run);
    parts.iter().map(|tasks| run_of(job, tasks, attempt)).collect()
}

/// Removes the tasks of `run` from the runs of the same attempt.
fn cut(runs: &mut Vec<TaskRun>, run: &TaskRun) {
    let rest = |known: TaskRun| match key(&known) == key(run) {
        false => vec![known],
        true => pieces(&known, &without(range_of(&known), &[range_of(run)])),
    };
    *runs = std::mem::take(runs).into_iter().flat_map(rest).collect();
}
