//! Reads the checkpoints of tasks.

use std::collections::BTreeSet;
use std::ops::Range;

use proto::ids::{JobId, TaskIndex};
use proto::messages::checkpoint::{CheckpointEntry, CheckpointQuery};
use proto::sentence;
use proto::sentence::Sentence;
use proto::wire::items_of;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::retry::RetryDraft;
use crate::reuse::checkpoint_version;

impl Client {
    /// Returns the first 10,000 checkpoints of the tasks with these origins, from all parts of a job.
    pub fn checkpoints(
        &self,
        job: JobId,
        origins: Range<u64>,
    ) -> Result<Vec<CheckpointEntry>, ClientError> {
        self.list_checkpoints(&CheckpointQuery::of(job, origins))
    }

    /// Returns true if any task of a job or its retries has a checkpoint that the client may read.
    pub fn has_checkpoints(&self, job: JobId) -> Result<bool, ClientError> {
        let query = CheckpointQuery { limit: 1, ..CheckpointQuery::of(job, 0..u64::MAX) };
        match self.list_checkpoints(&query) {
            Err(error) if error.is_private() => Ok(false),
            listed => Ok(!listed?.is_empty()),
        }
    }

    fn list_checkpoints(
        &self,
        query: &CheckpointQuery,
    ) -> Result<Vec<CheckpointEntry>, ClientError> {
        let reply = self.ask(query, &[])?;
        let (_, [entries]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        Ok(items_of(entries).ok_or(ClientError::OtherAnswer)?.to_vec())
    }

    /// Returns the checkpoints of one task, with all that the masters have acknowledged.
    pub fn latest_checkpoints(
        &self,
        job: JobId,
        origin: TaskIndex,
    ) -> Result<Vec<CheckpointEntry>, ClientError> {
        self.catch_up()?;
        self.checkpoints(job, origin.0..origin.0.saturating_add(1))
    }

    /// Says which tasks of a retry of job `of` will go on from checkpoints, and which will not.
    pub fn checkpoint_notes(
        &self,
        of: JobId,
        draft: &RetryDraft,
    ) -> Result<Vec<Sentence>, ClientError> {
        let Some(retry) = draft.options.checkpoint.and(draft.description.retry.as_ref()) else {
            return Ok(Vec::new());
        };
        let version =
            checkpoint_version(&draft.description, &draft.options, &draft.script)?.to_wire();
        let mut all = self.checkpoints(of, 0..u64::MAX)?;
        all.retain(|saved| retry.position(TaskIndex(saved.origin)).is_some());
        let usable = all.iter().filter(|saved| saved.is_for(version)).count();
        let others = BTreeSet::from_iter(all.iter().map(|saved| saved.origin)).len() - usable;
        let notes = [
            (
                usable,
                sentence!([fresh], "will go on from a checkpoint; {fresh} starts from nothing"),
            ),
            (
                others,
                sentence!(
                    [fresh],
                    "will start fresh, and not from a checkpoint: the program, arguments, variables or \
                 folder differ, or it is from before {fresh}; see --keep-checkpoints"
                ),
            ),
        ];
        let note = |(count, text): (usize, Sentence)| {
            Sentence::from(format!("{count} {} ", if count == 1 { "task" } else { "tasks" })) + text
        };
        Ok(notes.into_iter().filter(|(count, _)| *count > 0).map(note).collect())
    }
}
