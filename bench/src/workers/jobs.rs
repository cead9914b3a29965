//! Runs jobs of timers, reads their results back, and computes how busy the slots were.

use std::ops::Range;

use client::Client;
use client::logic::jobs::{JobSelector, Submission};
use node::clock::time_of_day;
use proto::description::{JobDescription, Noop, Runtime};
use proto::ids::{JobId, TaskIndex};
use proto::status::JobState;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::{Context, Failure};
use worker::stand_ins::LONG_FROM;

use super::super::noop::new_job;

/// The bytes that each task prints.
const OUTPUT_BYTES: u32 = 100;

/// A submitted job.
pub(super) struct TimerJob {
    id: JobId,
    noop: Noop,
    task_count: u64,
    /// The time of day of the submission.
    pub(super) submitted: Duration,
}

impl TimerJob {
    /// Submits tasks whose times are drawn from `times`. Those from `long_from` on are stragglers.
    pub(super) fn submit(
        client: &Client,
        task_count: u64,
        [shortest, longest]: [Duration; 2],
        long_from: Option<u64>,
    ) -> Result<TimerJob, Failure> {
        let id = new_job()?;
        let noop = Noop {
            seed: id.0 as u64,
            shortest,
            longest,
            output_bytes: OUTPUT_BYTES,
            ..Noop::default()
        };
        let mut description = JobDescription::new(Runtime::Noop(noop));
        description.environment.extend(long_from.map(|it| (LONG_FROM.to_owned(), it.to_string())));
        let submission = Submission::new(id, &description, task_count, Vec::new())
            .context(|| "submit".into())?;
        let submitted = time_of_day();
        client.submit(submission).or_fail()?;
        Ok(TimerJob { id, noop, task_count, submitted })
    }

    /// Returns the time from the submission to the last outcome.
    pub(super) fn wait(&self, client: &Client) -> Result<Duration, Failure> {
        match client.wait(JobSelector::Id(self.id)).or_fail()?.state {
            JobState::Done => Ok(time_of_day() - self.submitted),
            state => Err(Failure::failed(format!("job {} is {state}", self.id))),
        }
    }

    /// Reads the output of every task from storage, and checks it. Returns the microseconds of the day
    /// in which each task ran.
    pub(super) fn read_back(&self, client: &Client) -> Result<Vec<Range<u64>>, Failure> {
        let mut sections = client.sections(self.id, 0..self.task_count);
        let mut spans = Vec::new();
        let mut right_count = 0;
        while let Some(section) = sections.next_section().or_fail()? {
            let entries = section.entries().or_fail()?;
            spans.extend(entries.iter().map(|it| it.start_unix_us..it.start_unix_us + it.wall_us));
            for task in section.outputs().or_fail()? {
                let printed = task.outputs.first().map(|it| client.read_output(it));
                let expected = self.noop.printed(TaskIndex(task.task_index));
                right_count += u64::from(printed.transpose().or_fail()? == Some(expected));
            }
        }
        if right_count != self.task_count {
            return Err(Failure::failed(format!("only {right_count} tasks have their output")));
        }
        Ok(spans)
    }
}

/// Returns the share of the slots that were in use during `window`.
pub(super) fn share_in_use(spans: &[Range<u64>], window: &Range<u64>, slot_count: u32) -> f64 {
    let within =
        |it: &Range<u64>| it.end.min(window.end).saturating_sub(it.start.max(window.start));
    let all_us = (window.end - window.start) * u64::from(slot_count);
    spans.iter().map(within).sum::<u64>() as f64 / all_us as f64
}
