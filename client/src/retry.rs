//! Builds a retry: a new job with selected tasks of another job and the same settings.
//!
//! The values of `{index}` and `{line}` come from the original job, so a retry of a retry refers to
//! that original. The caller submits the result.

use std::ops::Range;

use proto::description::{FullDescription, JobDescription, Options, Retry, Runtime};
use proto::ids::JobId;
use proto::limits;
use proto::messages::job::JobDescribe;
use proto::status::TaskState;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::OutcomeRun;
use crate::logic::jobs::{JobSelector, Submission};

/// The number of runs of tasks per request.
const PAGE: u32 = 1_000;

/// The maximum number of runs in a retry. At up to ten bytes each, they fit into a description
/// file.
const RUNS: usize = 400_000;

const _: () = assert!(10 * RUNS < limits::DESCRIPTION_FILE_BYTES);

/// A job that retries tasks of another job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Retried {
    /// The original job of the tasks.
    pub of: JobId,
    /// The submission of the retry.
    pub submission: Submission,
}

impl Client {
    /// Builds a submission with the UUID `job` from the tasks of `other` that are in one of these
    /// states. Returns `None` if there are no such tasks.
    ///
    /// `change` may modify any setting. Nothing is uploaded, because the job's files are already on
    /// storage.
    pub fn retry(
        &self,
        other: JobId,
        states: &[TaskState],
        job: JobId,
        change: impl FnOnce(&mut JobDescription),
    ) -> Result<Option<Retried>, ClientError> {
        self.retry_with(other, states, job, |description, _| change(description))
    }

    /// Works like [`Client::retry`], but `change` may also modify the options.
    pub fn retry_with(
        &self,
        other: JobId,
        states: &[TaskState],
        job: JobId,
        change: impl FnOnce(&mut JobDescription, &mut Options),
    ) -> Result<Option<Retried>, ClientError> {
        self.retry_chosen(other, &|run| states.contains(&run.state), job, change)
    }

    /// Works like [`Client::retry_with`], for the tasks whose outcomes `is_chosen` accepts.
    pub fn retry_chosen(
        &self,
        other: JobId,
        is_chosen: &dyn Fn(&OutcomeRun) -> bool,
        job: JobId,
        change: impl FnOnce(&mut JobDescription, &mut Options),
    ) -> Result<Option<Retried>, ClientError> {
        let (full, program) = self.describe_fully(other)?;
        let (mut options, mut description) =
            (full.options(), self.whole_description(full.description)?);
        // The other job may be forgotten before this one is accepted.
        let stored_round = self.sweep_round()?;
        description.files().iter().try_for_each(|named| self.keep(named))?;
        let tasks = self.tasks_in(other, is_chosen, RUNS)?;
        let task_count: u64 = tasks.iter().map(|run| run.end - run.start).sum();
        if task_count == 0 {
            return Ok(None);
        }
        let original = description.retry.as_ref().map(|it| it.job).filter(|it| !it.is_nil());
        options.made_from = original.map(|_| other);
        // A job that has started no longer waits for its dependencies.
        let before = self.status(JobSelector::Id(other))?;
        if before.done_count + before.failed_count > 0 {
            options.after.clear();
        }
        let retry = match &description.retry {
            Some(before) => {
                Retry { job: original.unwrap_or(other), tasks: through(&before.tasks, &tasks) }
            }
            None => Retry { job: other, tasks },
        };
        if retry.tasks.len() > RUNS {
            return Err(ClientError::TooScattered { runs: retry.tasks.len() });
        }
        let of = retry.job;
        description.retry = Some(retry);
        description.is_held = false;
        // A job of an earlier release may ask for more replicas than a new job can.
        description.replica_count = description.replica_count.min(limits::REPLICAS as u8);
        change(&mut description, &mut options);
        // Only a job that runs a program can store its description as a file.
        if matches!(description.runtime, Runtime::Noop(_))
            && description.encode().is_ok_and(|it| it.len() > limits::DESCRIPTION_BYTES)
        {
            let runs = description.retry.map_or(0, |retry| retry.tasks.len());
            return Err(ClientError::TooScattered { runs });
        }
        let submission = self.submission_with(job, task_count, (description, &options), program)?;
        let submission = Submission { stored_round, ..submission };
        Ok(Some(Retried { of, submission }))
    }

    /// Returns the description of a job with its options, and its inline script.
    pub fn describe_fully(&self, job: JobId) -> Result<(FullDescription, Vec<u8>), ClientError> {
        let reply =
            self.ask(&JobDescribe { job_uuid: job.to_wire(), ..JobDescribe::default() }, &[b""])?;
        let (_, [program, _, description]) =
            reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let full = FullDescription::decode(description).ok().filter(|it| it.validate().is_ok());
        Ok((full.ok_or(ClientError::OtherAnswer)?, program.to_vec()))
    }

    /// Returns the tasks of a job whose outcomes are chosen. Fails if they form more than `most`
    /// runs.
    pub(crate) fn tasks_in(
        &self,
        job: JobId,
        is_chosen: &dyn Fn(&OutcomeRun) -> bool,
        most: usize,
    ) -> Result<Vec<Range<u64>>, ClientError> {
        let mut tasks: Vec<Range<u64>> = Vec::new();
        let mut first = Some(0);
        while let Some(from) = first {
            let page = self.outcomes(job, from, PAGE)?;
            for run in page.items.into_iter().filter(is_chosen) {
                push(&mut tasks, run.tasks);
            }
            if tasks.len() > most {
                return Err(ClientError::TooScattered { runs: tasks.len() });
            }
            first = page.next;
        }
        Ok(tasks)
    }
}

/// Appends a run, merging it with the last one if they are adjacent.
fn push(runs: &mut Vec<Range<u64>>, run: Range<u64>) {
    match runs.last_mut().filter(|last| last.end == run.start) {
        Some(last) => last.end = run.end,
        None => runs.push(run),
    }
}

/// Maps tasks of a retry to their indexes in the original job. `tasks` are positions within
/// `origins`.
fn through(origins: &[Range<u64>], tasks: &[Range<u64>]) -> Vec<Range<u64>> {
    let mut found = Vec::new();
    let mut origins = origins.iter();
    let (mut run, mut begin) = (0..0, 0);
    for wanted in tasks {
        let mut at = wanted.start;
        while at < wanted.end {
            if at >= begin + (run.end - run.start) {
                begin += run.end - run.start;
                let Some(next) = origins.next() else { return found };
                run = next.clone();
                continue;
            }
            let first = run.start + (at - begin);
            let count = (wanted.end - at).min(run.end - first);
            push(&mut found, first..first + count);
            at += count;
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use proto::ids::TaskIndex;

    use super::*;

    fn runs(runs: &[(u64, u64)]) -> Vec<Range<u64>> {
        runs.iter().map(|&(first, end)| first..end).collect()
    }

    #[test]
    fn a_retry_of_a_retry_refers_to_the_tasks_of_the_original_job() {
        let origins = vec![2..5, 70..71, 90..100];
        for tasks in [
            &[(0, 14)][..],
            &[(1, 4)],
            &[(3, 4)],
            &[(0, 1), (2, 3), (5, 6), (13, 14)],
            &[(2, 7), (9, 10)],
            &[],
        ] {
            let tasks = runs(tasks);
            let found = through(&origins, &tasks);
            let retry = Retry { job: JobId(1), tasks: origins.clone() };
            let origin = |task| retry.origin(TaskIndex(task)).map(|it| it.0);
            let expected: Option<Vec<u64>> = tasks.into_iter().flatten().map(origin).collect();
            assert_eq!(Some(found.iter().cloned().flatten().collect::<Vec<u64>>()), expected);
            assert!(found.windows(2).all(|pair| pair[0].end < pair[1].start), "{found:?}");
        }
        let beyond = through(&origins, &runs(&[(13, 20)]));
        assert_eq!(beyond, runs(&[(99, 100)]), "what is not there is left out");
    }
}
