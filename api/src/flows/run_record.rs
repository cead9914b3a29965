//! Reads the rows of a run's steps: those of its first round, and those that its planner has added since.

use std::collections::{BTreeMap, BTreeSet};

use client::{Client, with_padded_numbers};
use proto::flow::{self, Outcome, Report, TaskAddress};
use proto::ids::{FileId, JobId};
use serde::{Deserialize, Serialize};
use template::placeholders::Values;

use super::history::{RunStep, each_result, find_job, read, unreadable};
use super::record::{Absence, Entry, RowRecord, RowState, StepEntry};
use crate::error::Result;

/// What the file of a step has since format 6, behind an empty list of [`TaskOfFormat5`].
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct StepDetails {
    /// As the file has it.
    pub(super) command: String,
    /// The steps that it reads or waits for.
    pub(super) needs: Vec<String>,
    /// See `StepTerms`.
    pub(super) step_key: u128,
    pub(super) included: u128,
    /// `None` if that depends on earlier tasks.
    pub(super) row_count: Option<u64>,
    /// The job whose pages continue the entries, and the position by which they name the step.
    pub(super) planner: Option<(JobId, usize)>,
    pub(super) entries: Vec<Entry>,
}

#[derive(Debug, Serialize, Deserialize)]
struct TaskOfFormat5 {
    key: u128,
    token: u128,
    /// `None` if its temporary outputs were not needed.
    address: Option<TaskAddress>,
    title: String,
    /// The columns that `get` uses.
    values: Values,
    checkpoint: Option<FileId>,
}

#[derive(Debug)]
pub(super) struct StepRecord {
    pub(super) step: RunStep,
    /// Without its entries.
    pub(super) details: StepDetails,
    pub(super) is_of_format_5: bool,
    pub(super) is_closed: bool,
    pub(super) traces: BTreeMap<FileId, Vec<u8>>,
    by_id: BTreeMap<u128, Box<RowRecord>>,
}

#[derive(Debug)]
pub(super) struct RunRecord {
    pub(super) steps: Vec<StepRecord>,
    /// How much of each planner's pages they have.
    read_bytes: BTreeMap<JobId, u64>,
}

impl StepDetails {
    pub(super) fn encode(&self) -> Vec<u8> {
        flow::encode(&(Vec::<TaskOfFormat5>::new(), self))
    }
}

impl RunRecord {
    pub(super) fn read<'a>(
        client: &Client,
        steps: impl IntoIterator<Item = &'a RunStep>,
    ) -> Result<RunRecord> {
        let steps = steps.into_iter().map(|step| StepRecord::read(client, step));
        let mut record =
            RunRecord { steps: steps.collect::<Result<_>>()?, read_bytes: BTreeMap::new() };
        record.read_further(client)?;
        Ok(record)
    }

    /// Without its planner's job, a step stays as the first round has left it.
    pub(super) fn read_further(&mut self, client: &Client) -> Result<()> {
        let open = self.steps.iter().filter(|step| !step.is_closed);
        for job in BTreeSet::from_iter(open.filter_map(|step| Some(step.details.planner?.0))) {
            let pages = match client.pages(job) {
                Err(error) if error.is_of_missing_job() => continue,
                pages => pages?,
            };
            let offset = self.read_bytes.entry(job).or_default();
            let bytes = client.read_pages(&pages.entries, *offset)?;
            *offset += bytes.len() as u64;
            let steps =
                self.steps.iter_mut().filter_map(|step| Some((step.details.planner?, step)));
            let mut steps = BTreeMap::from_iter(steps);
            for (position, entry) in flow::decode_all::<StepEntry>(&bytes).ok_or_else(unreadable)? {
                if let Some(step) = steps.get_mut(&(job, position)) {
                    step.take(entry);
                }
            }
        }
        Ok(())
    }
}

impl StepRecord {
    fn read(client: &Client, step: &RunStep) -> Result<StepRecord> {
        let (old_tasks, details): (Vec<TaskOfFormat5>, Option<StepDetails>) =
            read(client, step.tasks)?;
        let mut record = StepRecord {
            step: step.clone(),
            is_of_format_5: details.is_none(),
            is_closed: details.is_none(),
            details: details.unwrap_or_default(),
            traces: BTreeMap::new(),
            by_id: BTreeMap::new(),
        };
        std::mem::take(&mut record.details.entries)
            .into_iter()
            .for_each(|entry| record.take(entry));
        if record.is_of_format_5 {
            record.details.row_count = (!step.has_late_rows).then_some(old_tasks.len() as u64);
            let rows = rows_of_format_5(client, step, old_tasks)?;
            record.by_id = (0..).zip(rows.into_iter().map(Box::new)).collect();
        }
        Ok(record)
    }

    fn take(&mut self, entry: Entry) {
        match entry {
            Entry::Row(row) => _ = self.by_id.insert(row.id, row),
            Entry::Withdrawn(id) => _ = self.by_id.remove(&id),
            Entry::Trace(part, bytes) => _ = self.traces.insert(part, bytes),
            Entry::Closed => self.is_closed = true,
        }
    }

    /// Returns the rows that are decided, in any order.
    pub(super) fn rows(&self) -> impl ExactSizeIterator<Item = &RowRecord> {
        self.by_id.values().map(Box::as_ref)
    }

    pub(super) fn sorted_rows(&self) -> Vec<&RowRecord> {
        let mut rows = Vec::from_iter(self.rows());
        rows.sort_by_cached_key(|row| (row.position, with_padded_numbers(row.title.as_bytes())));
        rows
    }
}

/// In format 5 every possible row had a task, and only its report says what has become of the row.
fn rows_of_format_5(
    client: &Client,
    step: &RunStep,
    tasks: Vec<TaskOfFormat5>,
) -> Result<Vec<RowRecord>> {
    let mut reports = BTreeMap::new();
    for &job in if step.may_skip { &step.jobs[..] } else { &[] } {
        let Some(whole) = find_job(client, job)? else { continue };
        each_result(client, &whole, |task, result| {
            reports.insert(TaskAddress { job, task }, result.report);
            Ok(())
        })?;
    }
    let mut titles = BTreeSet::new();
    let mut rows = Vec::new();
    for (position, task) in tasks.into_iter().enumerate() {
        let report: Report =
            task.address.and_then(|address| reports.remove(&address)).unwrap_or_default();
        let parts = [&task.title].into_iter().chain(&report.pieces).filter(|part| !part.is_empty());
        let title = Vec::from_iter(parts.map(String::as_str)).join(" ");
        // The tasks for all pieces that a row might have had count as one.
        if report.outcome == Outcome::Unused || step.has_late_rows && !titles.insert(title.clone())
        {
            continue;
        }
        let state = match report.outcome {
            Outcome::LeftOut => {
                RowState::Absent(Absence::LeftOut { lacks_failed: report.lacks_failed })
            }
            _ => task.address.map_or(RowState::Dropped, RowState::Task),
        };
        rows.push(RowRecord {
            position,
            title,
            state,
            key: task.key,
            token: task.token,
            checkpoint: task.checkpoint,
            lacks_failed: report.lacks_failed,
            skips: report.skips.into_iter().collect(),
            values: report.values.into_iter().chain(task.values).collect(),
            ..RowRecord::default()
        });
    }
    Ok(rows)
}
