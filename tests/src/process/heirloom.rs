//! Passes one stored output from job to job, by reuse. The old job is forgotten before the new one is
//! submitted, so for a while only its stamp protects the output from garbage collection.

use client::logic::jobs::{Change, Request as Ask};
use proto::description::Noop;
use proto::ids::{BlockId, FileId, JobId, LogIndex};
use proto::messages::part::ReusedRange;
use proto::segment::{
    self, AccountingEntry, NewSection, Output, OutputContent, REUSED_ATTEMPT, TaskOutputs,
};
use proto::status::OutputKind;
use proto::time::Duration;

use super::events::{Observation, Request};
use super::reusing::submission_with;
use super::script::{Steps, Stop};
use crate::injected_bugs::InjectedBug;
use crate::plans::JobPlan;

const CONTENT: &[u8] = b"a large output";

pub(super) struct Heirloom {
    is_stamped_again: bool,
    file: Option<FileId>,
    /// The last job that may have it.
    job: Option<JobId>,
    /// The round in which it was stamped for the next job.
    round: Option<u64>,
}

impl Heirloom {
    pub(super) fn new(planted: Option<InjectedBug>) -> Heirloom {
        let is_stamped_again = planted != Some(InjectedBug::NoStamp);
        Heirloom { is_stamped_again, file: None, job: None, round: None }
    }

    /// Stamps the output and forgets its job, or else submits the new `job` with it.
    pub(super) fn pass_on(
        &mut self,
        steps: &mut Steps<'_>,
        job: JobId,
        requests: &mut Vec<Request>,
    ) -> Result<(), Stop> {
        let Some((round, file)) = self.round.zip(self.file) else { return self.take(steps) };
        let submitted = submit(steps, job, (round, file), requests);
        if submitted != Err(Stop::Waits) {
            (self.job, self.round) = (Some(job), None);
        }
        submitted
    }

    fn take(&mut self, steps: &mut Steps<'_>) -> Result<(), Stop> {
        let round = steps.sweep_round()?;
        let file = match self.file {
            Some(file) if !self.is_stamped_again => file,
            _ => steps.put(CONTENT)?,
        };
        if let Some(job) = self.job {
            let forget = Ask::Change { job, change: Change::Forget };
            // The masters may have refused that job.
            if steps.ask(forget.encode(LogIndex(0), LogIndex(0)).expect("a request"))
                == Err(Stop::Waits)
            {
                return Err(Stop::Waits);
            }
        }
        (self.file, self.round) = (Some(file), Some(round));
        Ok(())
    }
}

fn submit(
    steps: &mut Steps<'_>,
    job: JobId,
    (round, file): (u64, FileId),
    requests: &mut Vec<Request>,
) -> Result<(), Stop> {
    let attempt = REUSED_ATTEMPT;
    let length = CONTENT.len() as u64;
    let kind = OutputKind::Stdout;
    let content = OutputContent::File { file, length };
    let outputs = vec![Output { kind, name: Vec::new(), mode: 0, is_cut: false, content }];
    let section = NewSection {
        job,
        entries: &[AccountingEntry { attempt, ..AccountingEntry::default() }],
        outputs: &[TaskOutputs { task_index: 0, attempt, outputs }],
    };
    let segment = steps.put(&segment::encode(&[section]))?;
    let blocks = vec![BlockId(file.0), BlockId(segment.0)];
    requests.push(Request::Note(Observation::Reusing { job, blocks }));
    let range =
        ReusedRange { task_count: 1, segment_uuid: segment.to_wire(), ..ReusedRange::default() };
    let plan = JobPlan::new(job, Duration::ZERO, Noop::default(), 1);
    steps.ask(submission_with(&plan, round, &[range])).map(drop)
}
