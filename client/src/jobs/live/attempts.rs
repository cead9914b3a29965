//! Reads the output of attempts that do not count: repeated, cancelled or stopped ones.

use std::ops::Range;

use proto::ids::{FileId, JobId, TaskIndex};
use proto::messages::job::{AttemptLog, AttemptQuery};
use proto::segment::{Output, Segment};
use proto::status::{Cause, OutputKind, TaskState};
use proto::wire::items_of;

use super::TaskEnded;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::results::output_paths::owned_output;

/// One attempt of one task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Attempt {
    pub task: TaskIndex,
    /// The value of `$REMUDA_ATTEMPT`.
    pub attempt: u64,
    /// The position among the task's attempts, starting at 1.
    pub number: u32,
    /// How the attempt ended.
    pub ended: TaskEnded,
    job: JobId,
    segment: FileId,
}

impl Client {
    /// Lists the attempts of these tasks that do not count but wrote output, sorted by task and
    /// attempt.
    pub fn other_attempts(
        &self,
        job: JobId,
        tasks: Range<u64>,
    ) -> Result<Vec<Attempt>, ClientError> {
        let first_task = tasks.start;
        let task_count = tasks.end.saturating_sub(tasks.start);
        let query = AttemptQuery {
            job_uuid: job.to_wire(),
            first_task,
            task_count,
            ..AttemptQuery::default()
        };
        let reply = self.ask(&query, &[])?;
        let (_, [items]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let mut all = Vec::new();
        for log in items_of::<AttemptLog>(items).unwrap_or_default() {
            let state = TaskState::from_wire(log.state).unwrap_or(TaskState::Lost);
            let cause = Cause::from_wire(log.cause).unwrap_or(Cause::None);
            let ended = TaskEnded { state, exit_code: log.exit_code, cause };
            let attempt = log.attempt;
            let number = log.number;
            let segment = log.segment_uuid.into();
            let range = tasks.start.max(log.first_task)
                ..tasks.end.min(log.first_task.saturating_add(log.task_count));
            all.extend(range.map(|task| Attempt {
                task: TaskIndex(task),
                attempt,
                number,
                ended,
                job,
                segment,
            }));
        }
        all.sort_by_key(|it| (it.task, it.attempt));
        Ok(all)
    }

    /// Returns the standard output and standard error of an attempt.
    pub fn attempt_streams(&self, attempt: &Attempt) -> Result<Vec<Output>, ClientError> {
        let mut outputs = self.attempt_outputs(attempt)?;
        outputs.retain(|output| matches!(output.kind, OutputKind::Stdout | OutputKind::Stderr));
        Ok(outputs)
    }

    /// Returns all outputs of an attempt, as its segment lists them.
    pub(crate) fn attempt_outputs(&self, attempt: &Attempt) -> Result<Vec<Output>, ClientError> {
        let bytes = self.get_bytes(attempt.segment)?;
        let segment = Segment::open(&bytes)?;
        let sections = segment.sections().iter().filter(|it| it.job == attempt.job);
        let outputs = sections
            .flat_map(|it| it.outputs_of(attempt.task))
            .filter(|it| it.attempt == attempt.attempt);
        Ok(outputs.map(|it| owned_output(&it)).collect())
    }
}
