//! Acts as two attempts of one planner, which append rows to an open job. Each row must become one task, and the job
//! must stay open (invariant 24).

use client::logic::files::FilePlanner;
use client::logic::jobs::Request as Ask;
use proto::description::Noop;
use proto::ids::{BlockId, FileId, JobId, LogIndex};
use proto::messages::job::{JobQuery, JobStatus};
use proto::messages::open::{AppendedTasks, Closing, PageEntry, PageList, PageQuery, TaskAppend};
use proto::record::{Record, encode};
use proto::status::JobState;
use proto::time::Duration;
use proto::wire::{bytes_of, items_of};

use super::events::{Observation, Request};
use super::script::{Steps, Stop};
use crate::checkers::check;
use crate::injected_bugs::InjectedBug;
use crate::plans::JobPlan;

const PLANNER: JobId = JobId(8 << 64);
const OPEN_JOB: JobId = JobId(8 << 64 | 1);

/// A page has the number of each row in so many bytes.
const ROW_BYTES: u64 = 8;

/// What an attempt knows of the rounds so far.
#[derive(Clone, Copy, Default)]
struct Knowledge {
    round_count: u64,
    page_count: u64,
    row_count: u64,
    /// False after a round that has failed.
    is_current: bool,
}

pub(super) struct Planner {
    planted: Option<InjectedBug>,
    attempts: [Knowledge; 2],
    acknowledged_row_count: u64,
}

fn page_of(first_row: u64, count: u64) -> Vec<u8> {
    (first_row..first_row + count).flat_map(u64::to_le_bytes).collect()
}

fn pages(steps: &mut Steps<'_>, job: JobId) -> Result<(u64, Vec<PageEntry>), Stop> {
    let reply =
        steps.ask(encode(&PageQuery { job_uuid: job.to_wire(), ..PageQuery::default() }, &[]))?;
    let (list, [entries]) =
        Record::first(&reply).and_then(|it| it.open::<PageList, 1>()).expect("a list");
    Ok((list.round_count, items_of(entries).unwrap_or_default().to_vec()))
}

impl Planner {
    pub(super) fn new(planted: Option<InjectedBug>) -> Planner {
        Planner { planted, attempts: Default::default(), acknowledged_row_count: 0 }
    }

    /// Makes one round. `choice` decides its attempt and its number of rows.
    pub(super) fn round(
        &mut self,
        steps: &mut Steps<'_>,
        choice: u8,
        requests: &mut Vec<Request>,
    ) -> Result<(), Stop> {
        let attempt = usize::from(choice % 2);
        match self.append(steps, self.attempts[attempt], u64::from(choice % 3) + 1, requests) {
            Err(Stop::Waits) => return Err(Stop::Waits),
            Err(Stop::Failed) => self.attempts[attempt].is_current = false,
            Ok(known) => {
                self.attempts[attempt] = known;
                self.acknowledged_row_count = known.row_count;
            }
        }
        Ok(())
    }

    fn append(
        &self,
        steps: &mut Steps<'_>,
        mut known: Knowledge,
        count: u64,
        requests: &mut Vec<Request>,
    ) -> Result<Knowledge, Stop> {
        if self.acknowledged_row_count == 0 {
            submit(steps, requests)?;
        }
        if !known.is_current {
            known.round_count = pages(steps, PLANNER)?.0;
            let (_, entries) = pages(steps, OPEN_JOB)?;
            known.page_count = entries.len() as u64;
            if self.planted != Some(InjectedBug::StaleRound) {
                known.row_count = entries.iter().map(|page| page.length / ROW_BYTES).sum();
            }
        }
        let stored_round = steps.sweep_round()?;
        let added = AppendedTasks {
            job_uuid: OPEN_JOB.to_wire(),
            task_count: count,
            kept_page_count: known.page_count,
            page_uuid: steps.put(&page_of(known.row_count, count))?.to_wire(),
            page_length: count * ROW_BYTES,
            closing: Closing::Open as u8,
            ..AppendedTasks::default()
        };
        let round_count = known.round_count;
        let append = TaskAppend {
            job_uuid: PLANNER.to_wire(),
            round_count,
            stored_round,
            ..TaskAppend::default()
        };
        steps.ask(encode(&append, &[bytes_of(&[added]), b""]))?;
        let row_count = known.row_count + count;
        self.check(steps, row_count, requests)?;
        Ok(Knowledge {
            round_count: round_count + 1,
            page_count: known.page_count + 1,
            row_count,
            is_current: true,
        })
    }

    fn check(
        &self,
        steps: &mut Steps<'_>,
        acknowledged: u64,
        requests: &mut Vec<Request>,
    ) -> Result<(), Stop> {
        let (_, entries) = pages(steps, OPEN_JOB)?;
        let reply = steps.ask(encode(
            &JobQuery { job_uuid: OPEN_JOB.to_wire(), ..JobQuery::default() },
            &[b""],
        ))?;
        let status: JobStatus = Record::first(&reply).and_then(|it| it.read()).expect("a status");
        let mut row_count = 0;
        let mut are_in_order = true;
        for page in &entries {
            let wanted = FilePlanner::plan(&page_of(row_count, page.length / ROW_BYTES))
                .expect("it is short");
            are_in_order &= wanted.file == FileId::from(page.file_uuid);
            row_count += page.length / ROW_BYTES;
        }
        // A round whose answer was lost may arrive at any time.
        let has_all = self.acknowledged_row_count.max(acknowledged) <= row_count
            && row_count <= status.task_count;
        let is_open = JobState::from_wire(status.state).is_some_and(|state| !state.is_final());
        let promise = "invariant 24: an open job has one task for each row of the acknowledged rounds, and goes on";
        let kept = check(are_in_order && has_all && is_open, promise, || {
            format!(
                "{row_count} rows in {} pages, {acknowledged} acknowledged, {status:?}",
                entries.len()
            )
        });
        requests.extend(kept.err().map(|it| Request::Note(Observation::Broken(it))));
        let blocks = entries.iter().map(|page| BlockId(page.file_uuid.value())).collect();
        requests.push(Request::Note(Observation::Reusing { job: OPEN_JOB, blocks }));
        Ok(())
    }
}

/// Both jobs are held for good.
fn submit(steps: &mut Steps<'_>, requests: &mut Vec<Request>) -> Result<(), Stop> {
    let plan = |job, task_count| JobPlan::new(job, Duration::ZERO, Noop::default(), task_count);
    for plan in [
        JobPlan { planned_job: Some(OPEN_JOB), ..plan(PLANNER, 1) },
        JobPlan { is_open: true, ..plan(OPEN_JOB, 1 << 20) },
    ] {
        requests.push(Request::Note(Observation::Reusing { job: plan.job, blocks: Vec::new() }));
        steps.ask(
            Ask::Submit(plan.submission()).encode(LogIndex(0), LogIndex(0)).expect("a request"),
        )?;
    }
    Ok(())
}
