//! Starts and ends the internal jobs that merge segments.

use std::sync::Arc;

use proto::description::{Options, Runtime};
use proto::ids::{FileId, JobId, LogIndex};
use proto::status::ErrorCode;

use super::Cluster;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::data::merges::{
    FIRST_BACKOFF_US, LISTED_KEY, MAX_BACKOFF_US, MERGE_AT, MERGE_AT_KEY, Merge, internal_job,
};
use crate::logic::replicated::data::segments::FULL;
use crate::logic::replicated::work::jobs::Job;
use crate::logic::replicated::work::submissions::digest;

/// The total number of listed segments at which workers are slowed down while a merge is running. A
/// segment and its ranges take a few hundred bytes on each master, so this is about 20 MiB.
const LISTED: u64 = 65_536;

/// The number of segments of one level that triggers a merge once the total reaches half its limit
/// (an estimate).
const EARLY_MERGE_AT: u64 = 16;

/// The number of pending merges at which the total stops triggering further merges (an estimate).
const MAX_EARLY_MERGES: usize = 8;

impl Cluster {
    /// Reads a cluster setting, which the keyspace stores as a decimal number.
    pub(crate) fn setting(&self, key: &[u8], default: u64) -> u64 {
        let value = self.keyspace.get(key).and_then(|value| str::from_utf8(&value.bytes).ok());
        value.and_then(|text| text.trim().parse().ok()).unwrap_or(default)
    }

    fn merge_at(&self) -> u64 {
        // Workers are not built to merge more than the default.
        self.setting(MERGE_AT_KEY, MERGE_AT).clamp(2, MERGE_AT)
    }

    fn listed_limit(&self) -> u64 {
        self.setting(LISTED_KEY, LISTED).max(2)
    }

    /// Returns false if new segments should wait, because too many are listed and a running merge
    /// will reduce their number.
    ///
    /// Waiting is useless if no merge is running. `MergeBackpressure` limits the wait.
    #[must_use]
    pub fn has_space_for_segments(&self) -> bool {
        let is_merging = || self.merges.merges.values().any(|merge| merge.task.is_some());
        self.merges.listed < self.listed_limit() || !is_merging()
    }

    /// Applies a change that may add segments to a job, and updates the counts.
    pub(crate) fn with_segments<R>(&mut self, id: JobId, change: impl FnOnce(&mut Job) -> R) -> R
    where
        R: Default,
    {
        let Some(job) = self.jobs.get_mut(&id) else { return R::default() };
        let job = Arc::make_mut(job);
        let before = job.segments.len();
        let free: Vec<(u8, u64)> = job.segments.free_levels().collect();
        let result = change(job);
        if job.segments.len() != before {
            let merges = &mut self.merges;
            merges.listed -= before as u64;
            for (level, count) in free {
                merges.foldable.remove(&(count, id, level));
            }
            merges.add(id, job);
        }
        result
    }

    /// Starts a merge for each level with enough segments, and retries the merges whose backoff has
    /// ended.
    pub(crate) fn begin_merges(&mut self, changed: &[JobId], index: LogIndex, log_time_us: u64) {
        let merge_at = self.merge_at();
        for &id in changed {
            let Some(job) = self.jobs.get(&id) else { continue };
            let enough = |&(level, count): &(u8, u64)| level != FULL && count >= merge_at;
            let levels: Vec<(u8, u64)> = job.segments.free_levels().filter(enough).collect();
            for (level, _) in levels {
                self.begin_merge(id, level, merge_at, index, log_time_us);
            }
        }
        while let Some(&((until_us, id, number), ())) = self.merges.resting.get_min()
            && until_us <= log_time_us
        {
            self.merges.resting.remove(&(until_us, id, number));
            self.begin_task(id, number, index, log_time_us);
        }
        while self.merges.listed >= self.listed_limit() / 2
            && self.merges.merges.len() < MAX_EARLY_MERGES
            && let Some(&((count, id, level), ())) = self.merges.foldable.get_max()
            && count >= EARLY_MERGE_AT.min(merge_at)
        {
            self.begin_merge(id, level, merge_at, index, log_time_us);
        }
    }

    fn begin_merge(&mut self, id: JobId, level: u8, limit: u64, index: LogIndex, log_time_us: u64) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        self.merges.remove(id, job);
        self.merges.last_number += 1;
        let number = self.merges.last_number;
        let job = Arc::make_mut(job);
        let segment_count = job.segments.begin_merge(number, level, limit);
        self.merges.add(id, job);
        let merge = Merge { level, segment_count, failures: 0, task: None, backoff_until_us: 0 };
        self.merges.merges.insert((id, number), merge);
        self.begin_task(id, number, index, log_time_us);
    }

    /// Creates the internal job of a merge.
    fn begin_task(&mut self, id: JobId, number: u64, index: LogIndex, log_time_us: u64) {
        let Some(merge) = self.merges.merges.get_mut(&(id, number)) else { return };
        let name = format!("fold {number} of job {id}");
        let runtime = Runtime::Merge { job: id, merge: number };
        let (task, resolved) = internal_job(&name, merge.failures, runtime, &Options::default());
        if self.jobs.contains_key(&task) {
            // A user's job already has this UUID.
            return self.rest(id, number, log_time_us);
        }
        merge.task = Some(task);
        self.merges.tasks.insert(task, (id, number));
        let submitted = digest(&resolved.record);
        self.jobs.insert(task, Arc::new(Job::new(resolved, submitted, index, log_time_us)));
        self.grant_more(task, index);
    }

    fn rest(&mut self, id: JobId, number: u64, log_time_us: u64) {
        let Some(merge) = self.merges.merges.get_mut(&(id, number)) else { return };
        let rest_us = FIRST_BACKOFF_US.saturating_mul(1 << merge.failures.min(16));
        let until_us = log_time_us.saturating_add(rest_us.min(MAX_BACKOFF_US));
        merge.failures = merge.failures.saturating_add(1);
        merge.task = None;
        merge.backoff_until_us = until_us;
        self.merges.resting.insert((until_us, id, number), ());
    }

    /// Removes an internal job that has finished. If its merge still waits for that job, the merge
    /// backs off and is retried later.
    pub(crate) fn merge_task_ended(&mut self, task: JobId, log_time_us: u64) {
        self.jobs.remove(&task);
        let Some((id, number)) = self.merges.tasks.remove(&task) else { return };
        let merge = self.merges.merges.get(&(id, number));
        if merge.is_some_and(|merge| merge.task == Some(task)) {
            self.rest(id, number, log_time_us);
        }
    }

    /// Replaces the first `segment_count` segments of a merge with `file`, which a worker stored.
    ///
    /// A nil `file` with a count of 0 reports that the merge failed. The task's own outcome may
    /// arrive much later, because it can be queued behind a status frame that is refused for too
    /// many segments.
    pub(crate) fn end_merge(
        &mut self,
        id: JobId,
        number: u64,
        file: FileId,
        segment_count: u64,
        index: LogIndex,
        log_time_us: u64,
    ) -> Output {
        let Some(job) = self.jobs.get_mut(&id) else {
            return Output::refused(ErrorCode::NotFound, format!("there is no job {id}"));
        };
        let Some(merge) = self.merges.merges.get(&(id, number)) else {
            // This is a repeated request, or another worker has already finished the merge.
            let is_listed = job.segments.iter().any(|segment| segment.file == file);
            return Output::Merged { index, is_listed };
        };
        if segment_count == 0 && file.is_nil() {
            if merge.task.is_some() {
                self.rest(id, number, log_time_us);
            }
            return Output::Merged { index, is_listed: false };
        }
        if segment_count == 0 || segment_count > merge.segment_count {
            let text = format!("fold {number} has {} segments", merge.segment_count);
            return Output::refused(ErrorCode::Invalid, text);
        }
        let is_whole = segment_count == merge.segment_count;
        let level = if is_whole { merge.level.saturating_add(1) } else { FULL };
        if merge.task.is_none() {
            self.merges.resting.remove(&(merge.backoff_until_us, id, number));
        }
        self.merges.merges.remove(&(id, number));
        self.merges.remove(id, job);
        let merged = job.segments.behind(0, number).take(segment_count as usize);
        self.backups.keep(id, job, merged, log_time_us);
        let job = Arc::make_mut(job);
        job.segments.end_merge(number, segment_count, file, level);
        self.merges.add(id, job);
        self.collections.note_released();
        Output::Merged { index, is_listed: true }
    }

    /// Drops the segments and merges of a job that is being forgotten. The job must still be
    /// listed.
    pub(crate) fn forget_merges(&mut self, id: JobId, index: LogIndex) {
        let Some(job) = self.jobs.get(&id) else { return };
        self.merges.remove(id, job);
        self.backups.replaced.remove(&id);
        let of_job = self.merges.merges.range((id, 0)..=(id, u64::MAX));
        let over: Vec<(u64, Merge)> = of_job.map(|((_, it), merge)| (*it, merge.clone())).collect();
        for (number, merge) in over {
            self.merges.merges.remove(&(id, number));
            self.merges.resting.remove(&(merge.backoff_until_us, id, number));
            if let Some(task) = merge.task {
                self.leave_feed(task, index);
                self.merges.tasks.remove(&task);
                self.jobs.remove(&task);
            }
        }
    }

    /// Panics if the state of the merges is inconsistent.
    pub(crate) fn check_merges(&self) {
        let merges = &self.merges;
        let listed: usize = self.jobs.values().map(|job| job.segments.len()).sum();
        assert_eq!(listed as u64, merges.listed, "the count of listed segments");
        for (&(id, number), merge) in &merges.merges {
            let job = self.jobs.get(&id).expect("a merge has a job");
            assert_eq!(job.segments.count_of(number), merge.segment_count, "all are still listed");
            match merge.task {
                Some(task) => assert_eq!(merges.tasks.get(&task), Some(&(id, number))),
                None => {
                    let rests = (merge.backoff_until_us, id, number);
                    assert!(merges.resting.contains_key(&rests), "a merge without a task rests");
                }
            }
        }
        assert!(merges.resting.len() <= merges.merges.len(), "what rests is a merge");
        for task in merges.tasks.keys() {
            let job = self.jobs.get(task).expect("an internal job is a job");
            assert!(!self.jobs_by_index.contains_key(&job.index) || !job.state.is_final());
        }
        for &(count, id, level) in merges.foldable.keys() {
            let job = self.jobs.get(&id).expect("what is foldable has a job");
            assert_eq!(job.segments.free_count(level), count, "the count of foldable segments");
        }
    }
}
