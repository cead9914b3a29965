//! Finds the attempt that an address of outputs means.

use client::{ClientError, OutputAt, StoredAttempt};

use super::job::Job;
use crate::error::{Error, ErrorKind, Result};
use crate::requests::source::TaskPath;

impl Job {
    /// Returns an output of the task's outcome, or of the attempt that the address names.
    pub(super) fn output_at(
        &self,
        place: TaskPath<'_>,
        notes: &mut Vec<String>,
    ) -> Result<OutputAt> {
        let TaskPath { task, attempt, path } = place;
        let client = self.client();
        let whole = self.whole()?;
        let error = match attempt {
            None => match client.output_in(&whole, task, path) {
                Err(error @ ClientError::NotEnded { .. }) => Error::from(error),
                found => return Ok(found?),
            },
            Some(label) => {
                let label = String::from_utf8_lossy(label);
                Error::new(
                    ErrorKind::NotFound,
                    format!("task {task} has no stored attempt {label:?}"),
                )
            }
        };
        let stored = client.stored_attempts(&whole, task)?;
        let job = self.name.as_deref().map_or_else(|| self.id.to_string(), str::to_owned);
        let address = |stored: &StoredAttempt| format!("job:{job}/{task}@{}", stored.label);
        let is_by_uuid = self.name.is_none() && !self.is_last;
        let is_meant = |stored: &&StoredAttempt| match attempt {
            Some(label) => label == stored.label.as_bytes() || label == b"last",
            // A UUID gives its own outcome while no retry has another.
            None => is_by_uuid && stored.part == self.id && stored.other.is_none(),
        };
        match stored.iter().rfind(is_meant) {
            Some(meant) => {
                if attempt.is_none() {
                    notes.push(format!(
                        "the retry of task {task} has no outcome; this is {}",
                        address(meant)
                    ));
                }
                Ok(client.output_of_attempt(task, meant, path)?)
            }
            None if stored.is_empty() && attempt.is_none() && !whole.summary().state.is_final() => {
                Err(error
                    .with_hint(format!("while it runs, its files are at job:{job}/{task}@now")))
            }
            None if stored.is_empty() && attempt.is_some() && whole.cancelled_count() > 0 => {
                Err(error.with_hint(
                    "a cancelled attempt's outputs may be on their way; `remuda health` says if some wait",
                ))
            }
            None if stored.is_empty() => Err(error),
            None => {
                let addresses = Vec::from_iter(stored.iter().map(address)).join(", ");
                Err(error.with_hint(format!("these attempts have left outputs: {addresses}")))
            }
        }
    }
}
