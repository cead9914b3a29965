//! Records where the output of earlier attempts is stored.

use std::ops::Range;

use crate::logic::replicated::applying::notices::{read_logged_cause, write_logged_cause};
use crate::logic::replicated::rules::Rule;
use proto::ids::JobId;
use proto::messages::job::{AttemptList, AttemptLog};
use proto::record::encode;
use proto::status::Cause;
use proto::wire::bytes_of;

use super::Cluster;
use crate::logic::replicated::applying::commands::ReportedRange;
use crate::logic::replicated::data::collections::KEEP_REPEATED_FILES_KEY;
use crate::logic::replicated::work::attempt_logs::{Log, with_files};

/// The number of attempts to keep per task. The oldest are dropped first.
const PER_TASK: usize = 5;

/// The number of ranges to keep per job, which take less than a megabyte. Later ranges are dropped.
const PER_JOB: usize = 10_000;

impl Cluster {
    /// Keeps the output of `tasks`, which belong to a range that was just recorded or refused.
    pub(crate) fn keep_log(&mut self, range: &ReportedRange, tasks: &Range<u64>, is_counted: bool) {
        let Some(job) = self.jobs.get(&range.job) else { return };
        if !self.follows(Rule::KeepsAttemptLogs)
            || range.segment.is_nil()
            || tasks.end > job.task_count
        {
            return;
        }
        let number = job.earlier_attempts(tasks.clone()).1.saturating_add(u32::from(!is_counted));
        let keeps_files = self.follows(Rule::KeepsAttemptFiles);
        let logs = self.attempt_logs.entry(range.job).or_default();
        let ReportedRange { state, exit_code, segment, .. } = *range;
        // A master of 0.4.0 must come to the same state.
        let cause = write_logged_cause(range.cause, range.notices);
        let key = (tasks.start, range.attempt);
        logs.insert(
            key,
            Log { end: tasks.end, number, state, exit_code, cause, segment, keeps_files },
        );
        let of_task = logs.range((tasks.start, 0)..=(tasks.start, u64::MAX)).rev();
        let surplus = of_task.map(|(key, _)| *key).nth(PER_TASK);
        if let Some(key) = surplus.or((logs.len() > PER_JOB).then_some(key)) {
            logs.remove(&key);
        }
    }

    /// Leaves the files of repeated attempts to garbage collection, if the cluster's setting says so.
    pub(crate) fn release_repeated_files(&mut self) {
        if self.setting(KEEP_REPEATED_FILES_KEY, 1) > 0 {
            return;
        }
        for (job, key) in with_files(&self.attempt_logs) {
            if let Some(log) = self.attempt_logs.get_mut(&job).and_then(|logs| logs.get_mut(&key))
                && log.cause != Cause::Cancelled
            {
                log.keeps_files = false;
                self.collections.note_released();
            }
        }
    }

    /// Builds the reply to an `attempt_query`.
    pub(crate) fn attempt_list(&self, job: JobId, tasks: &Range<u64>) -> Vec<u8> {
        let all = self.attempt_logs.get(&job).into_iter().flatten();
        let items: Vec<AttemptLog> = all
            .filter(|((first, _), log)| *first < tasks.end && tasks.start < log.end)
            .map(|(&(first_task, attempt), log)| AttemptLog {
                segment_uuid: log.segment.to_wire(),
                first_task,
                task_count: log.end - first_task,
                attempt,
                number: log.number,
                state: log.state.to_wire(),
                cause: read_logged_cause(log.state, log.cause).0.to_wire(),
                exit_code: log.exit_code,
            })
            .collect();
        encode(
            &AttemptList { index: self.applied.0, ..AttemptList::default() },
            &[bytes_of(&items)],
        )
    }
}
