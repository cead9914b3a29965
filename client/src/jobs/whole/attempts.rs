//! Gives each stored attempt of a task a label, which counts on through the job's retries.

use proto::ids::{JobId, TaskIndex};
use proto::status::TaskState;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::jobs::live::Attempt;
use crate::logic::whole::WholeJob;
use crate::results::output_paths::{OutputAt, at};

/// Internal. An attempt whose outputs can be read.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct StoredAttempt {
    /// Its number, from 1 on. One that ran beside another has `.$REMUDA_ATTEMPT` behind that.
    pub label: String,
    /// The job or retry that it belongs to.
    pub part: JobId,
    position: TaskIndex,
    /// `None` for the attempt that gave the task its outcome in that part.
    pub other: Option<Attempt>,
}

impl Client {
    /// Internal. Lists the stored attempts of a task, the oldest first.
    pub fn stored_attempts(
        &self,
        whole: &WholeJob,
        task: TaskIndex,
    ) -> Result<Vec<StoredAttempt>, ClientError> {
        if task.0 >= whole.task_count() {
            return Err(ClientError::NoTask { job: whole.id(), task });
        }
        let mut all = Vec::new();
        let mut in_earlier_parts = 0;
        for part in whole.parts() {
            let Some(position) = part.position(task.0) else { continue };
            let Some(range) = self.outcomes(part.id(), position, 1)?.items.into_iter().next()
            else {
                continue;
            };
            let stored = |label, other| StoredAttempt {
                label,
                part: part.id(),
                position: TaskIndex(position),
                other,
            };
            let mut last_number = 0;
            for other in self.other_attempts(part.id(), position..position + 1)? {
                let number = in_earlier_parts + other.number;
                let is_counted =
                    other.number <= range.earlier_attempts || range.state == TaskState::Cancelled;
                let label = if is_counted && number > last_number {
                    number.to_string()
                } else {
                    format!("{number}.{}", other.attempt)
                };
                last_number = last_number.max(number);
                all.push(stored(label, Some(other)));
            }
            in_earlier_parts += range.earlier_attempts + 1;
            if matches!(range.state, TaskState::Done | TaskState::Failed) {
                all.push(stored(in_earlier_parts.to_string(), None));
            }
        }
        Ok(all)
    }

    /// Internal. Works like [`Client::output_at`], for one of the attempts of `task`.
    pub fn output_of_attempt(
        &self,
        task: TaskIndex,
        attempt: &StoredAttempt,
        path: &[u8],
    ) -> Result<OutputAt, ClientError> {
        let mut outputs = match &attempt.other {
            Some(other) => self.attempt_outputs(other)?,
            None => self.task_outputs(attempt.part, attempt.position)?,
        };
        self.expand(&mut outputs)?;
        let missing = || ClientError::NoOutput {
            task: task.0,
            path: String::from_utf8_lossy(path).into_owned(),
        };
        at(outputs, path).ok_or_else(missing)
    }
}
