//! The checkpoints of a job's tasks.

use std::ops::Range;
use std::time::Duration;

use node::logic::numbering::Numbering;
use proto::ids::FileId;
use proto::messages::checkpoint::CheckpointEntry;
use schemars::JsonSchema;
use serde::Serialize;

use crate::blocking::Job;
use crate::error::Result;
use crate::view::numbers::micros;

/// The files that a task has saved last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Checkpoint {
    /// The task's position in the job.
    pub task: u64,
    /// The time since it was saved.
    #[serde(rename = "age_us", serialize_with = "micros")]
    #[schemars(with = "u64")]
    pub age: Duration,
    /// The size of its files.
    pub size_bytes: u64,
    /// The address of its folder, for `remuda get`.
    pub address: String,
}

impl Job {
    /// Returns the last checkpoint of each of these tasks that has one, in order, up to 10,000.
    pub(crate) fn checkpoints(&self, tasks: Range<u64>) -> Result<Vec<Checkpoint>> {
        let client = self.client();
        // The origins may be in storage, so a job without checkpoints does not ask for them.
        if tasks.is_empty() || !client.has_checkpoints(self.id)? {
            return Ok(Vec::new());
        }
        let origins = Numbering::or_same(client.retried_tasks(self.id)?.map(|retry| retry.tasks));
        let first = origins.number(tasks.start).unwrap_or(u64::MAX);
        let end = origins.number(tasks.end).unwrap_or(u64::MAX);
        let mut all = client.checkpoints(self.id, first..end)?;
        // A task may have one for each version of its job, and the youngest is shown.
        all.sort_by_key(|saved| (saved.origin, saved.age_us));
        all.dedup_by_key(|saved| saved.origin);
        let view = |saved: &CheckpointEntry| {
            Some(Checkpoint {
                task: origins.position(saved.origin)?,
                age: Duration::from_micros(saved.age_us),
                size_bytes: saved.size_bytes,
                address: format!("file:{}", FileId::from(saved.tree_uuid)),
            })
        };
        Ok(all.iter().filter_map(view).collect())
    }
}

/// Returns the part of an ordered list that belongs to these tasks.
pub(crate) fn within(all: &[Checkpoint], tasks: Range<u64>) -> &[Checkpoint] {
    let start = all.partition_point(|saved| saved.task < tasks.start);
    let end = all.partition_point(|saved| saved.task < tasks.end);
    &all[start..end]
}
