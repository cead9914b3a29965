//! Records, lists and drops the checkpoints of tasks.

use std::ops::Range;
use std::sync::Arc;

use proto::access::OwnerId;
use proto::description::NamedFile;
use proto::ids::JobId;
use proto::limits::TASKS_PER_JOB;
use proto::messages::checkpoint::{
    CheckpointEntry, CheckpointList, CheckpointQuery, CheckpointSave,
};
use proto::status::{ErrorCode, RootKind};
use proto::wire::WireUuid;

use super::Cluster;
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::work::checkpoints::{Checkpoint, Key};
use crate::logic::replicated::work::jobs::Job;

/// The most checkpoints, which take about 70 MB (computed).
const CHECKPOINTS: usize = 500_000;

const ALL_TASKS: Range<u64> = 0..u64::MAX;

impl Cluster {
    /// Applies a `checkpoint_save` for a listed job. Of two attempts, the one with more work wins.
    pub(crate) fn save_checkpoint(
        &mut self,
        save: &CheckpointSave,
        entry: &Entry,
    ) -> Result<(), Output> {
        let id = JobId::from(save.job_uuid);
        let task = save.task_index;
        let job = &self.jobs[&id];
        if task >= job.task_count
            || save.origin >= TASKS_PER_JOB
            || job.options().checkpoint.is_none()
        {
            return Err(Output::refused(
                ErrorCode::Invalid,
                "the job has no such task with --checkpoint",
            ));
        }
        let original = job.original(id);
        let owner = self.proven_owner(job);
        let key = Key { original, origin: save.origin, owner, version: save.version_uuid.value() };
        let old = self.checkpoints.current.get(&key);
        if job.done.contains(task) || old.is_some_and(|old| old.work_us >= save.work_us) {
            return Ok(());
        } else if let Some(refusal) = self.refuse_expired_stamp(save.stored_round) {
            return Err(refusal);
        } else if old.is_none() && self.are_checkpoints_full() {
            let text = format!(
                "the cluster has {CHECKPOINTS} checkpoints: `remuda forget` jobs that have ended"
            );
            return Err(Output::refused(ErrorCode::TooLarge, text));
        }
        self.drop_checkpoint(key, entry.log_time_us);
        let checkpoint = Checkpoint {
            tree: NamedFile {
                file: save.tree_uuid.into(),
                kind: RootKind::Tree,
                length: save.tree_length,
            },
            size_bytes: save.size_bytes,
            work_us: save.work_us,
            index: entry.index,
            saved_us: entry.log_time_us,
        };
        self.checkpoints.current.insert(key, checkpoint);
        Arc::make_mut(&mut self.jobs[&id]).excuse_attempts(task);
        Ok(())
    }

    /// Returns true if no further task can save a first checkpoint.
    pub(crate) fn are_checkpoints_full(&self) -> bool {
        self.checkpoints.current.len() >= CHECKPOINTS
    }

    /// Returns the first checkpoints of the tasks with these origins.
    #[must_use]
    pub fn checkpoints_of(
        &self,
        query: &CheckpointQuery,
        log_time_us: u64,
    ) -> Vec<CheckpointEntry> {
        let id = query.job_uuid.into();
        let origins = &(query.first_origin..query.end_origin);
        let Some(job) = self.jobs.get(&id) else { return Vec::new() };
        let owner = self.proven_owner(job);
        let entry = |(key, saved): (&Key, &Checkpoint)| CheckpointEntry {
            origin: key.origin,
            version_uuid: WireUuid::new(key.version),
            tree_uuid: saved.tree.file.to_wire(),
            size_bytes: saved.size_bytes,
            work_us: saved.work_us,
            age_us: log_time_us.saturating_sub(saved.saved_us),
            is_foreign: (key.owner != owner).into(),
        };
        let all = self.checkpoints.current.range(Key::all(job.original(id), origins));
        let limit = if query.limit == 0 { usize::MAX } else { query.limit as usize };
        all.take(limit.min(CheckpointList::ENTRIES)).map(entry).collect()
    }

    /// Returns the trees that a job keeps: those of checkpoints, and those that only a backup needs.
    pub(crate) fn checkpoint_trees(&self, id: JobId, job: &Job) -> [Vec<NamedFile>; 2] {
        if self.checkpoint_keeper(job.original(id)) != Some(id) {
            return Default::default();
        }
        let keys = Key::all(job.original(id), &ALL_TASKS);
        let current = self.checkpoints.current.range(keys.clone());
        let backed_up = self.checkpoints.backed_up.range(keys);
        [
            current.map(|(_, saved)| saved.tree).collect(),
            backed_up.flat_map(|(_, kept)| kept.trees.clone()).collect(),
        ]
    }

    /// Drops all versions of the checkpoints of tasks that job `id` has just done.
    pub(super) fn drop_done_checkpoints(
        &mut self,
        id: JobId,
        done: &[Range<u64>],
        log_time_us: u64,
    ) {
        let job = &self.jobs[&id];
        let keys = |origins| self.checkpoints.current.range(Key::all(job.original(id), &origins));
        // Most jobs have no checkpoint, and the numbers cost a decoding of the description.
        if keys(ALL_TASKS).next().is_none() {
            return;
        }
        let Some(numbers) = job.numbers() else { return };
        let owner = self.proven_owner(job);
        let done = done.iter().flat_map(|range| numbers.at(range.clone())).flat_map(keys);
        for key in Vec::from_iter(done.map(|(key, _)| *key).filter(|key| key.owner == owner)) {
            self.drop_checkpoint(key, log_time_us);
        }
    }

    /// Drops the checkpoints of a job that was just forgotten, unless another part keeps them.
    pub(crate) fn forget_checkpoints(&mut self, original: JobId) {
        if self.checkpoint_keeper(original).is_some() {
            return;
        }
        let keys = Key::all(original, &ALL_TASKS);
        let current = self.checkpoints.current.range(keys.clone()).map(|(key, _)| *key);
        let all = current.chain(self.checkpoints.backed_up.range(keys).map(|(key, _)| *key));
        for key in Vec::from_iter(all) {
            self.checkpoints.current.remove(&key);
            self.checkpoints.backed_up.remove(&key);
        }
    }

    fn drop_checkpoint(&mut self, key: Key, log_time_us: u64) {
        let Some(old) = self.checkpoints.current.remove(&key) else { return };
        self.collections.note_released();
        if old.index <= self.backups.index || self.backups.is_running(log_time_us) {
            let kept = self.checkpoints.backed_up.entry(key).or_default();
            if kept.begun != self.backups.begun {
                kept.begun = self.backups.begun;
                kept.trees.clear();
            }
            kept.trees.push(old.tree);
        }
    }

    /// Returns the listed part of a job that keeps its checkpoints.
    fn checkpoint_keeper(&self, original: JobId) -> Option<JobId> {
        [original]
            .into_iter()
            .chain(self.retries_of(original))
            .find(|id| self.jobs.contains_key(id))
    }

    /// Returns the ID of a job's owner, or 0 in an open cluster, where a name proves nothing.
    fn proven_owner(&self, job: &Job) -> u128 {
        if self.access.people.contains_key(&job.owner) { OwnerId::of(&job.owner).0 } else { 0 }
    }
}
