//! Turns the decisions since the last round into tasks and entries of the record, and closes the steps that are over.

use std::collections::BTreeSet;

use client::planning::{AwaitedTask, NewTasks, ReusedTask};
use proto::flow::{self, FileSource, PlannedFile, TaskAddress, TaskPlan};
use proto::messages::open::Closing;

use super::Planner;
use super::earlier::Decision;
use super::resolution::{InputFile, InputSource, Inputs};
use crate::flows::record::{Entry, RowState, StepEntry};
use crate::flows::table::Role;

pub(in crate::flows) struct PlannedRound {
    /// With the position of each step.
    pub(in crate::flows) jobs: Vec<(usize, NewTasks)>,
    pub(in crate::flows) entries: Vec<StepEntry>,
    pub(in crate::flows) awaited: Vec<AwaitedTask>,
    pub(in crate::flows) is_last: bool,
}

impl Planner {
    /// Says for each step whether it may get further tasks.
    pub(in crate::flows) fn closings(&self) -> Vec<Closing> {
        let steps = &self.flow.steps;
        // The masters drop a temporary job once it has ended, so the record must have its digests before.
        let is_settled = |position: usize| {
            let progress = &self.progress[position];
            progress.open_rows.is_empty()
                && (progress.running_count == 0 || !self.flow.terms[position].is_temporary)
        };
        let is_over = (0..steps.len()).all(is_settled);
        // Dropped outputs may still be needed, and may then come out otherwise.
        let mut may_change = Vec::new();
        let mut closings = Vec::new();
        for (position, (step, progress)) in steps.iter().zip(&self.progress).enumerate() {
            may_change
                .push(progress.has_dropped_outputs || step.sources().any(|it| may_change[it]));
            let has_failure = || {
                let mut records =
                    progress.tasks.iter().filter_map(|task| self.tasks[*task].record.as_ref());
                records.any(
                    |it| matches!(&it.state, RowState::Absent(absence) if absence.is_failure()),
                )
            };
            closings.push(if progress.is_closed || !step.runs() {
                Closing::Complete
            } else if !is_settled(position) || may_change[position] && !is_over {
                Closing::Open
            } else if !has_failure() {
                Closing::Complete
            } else if self.is_first_round {
                // A job that is submitted closed counts as complete.
                Closing::Open
            } else {
                Closing::CutShort
            });
        }
        closings
    }

    /// Returns the tasks of a step, if the first round takes them all as earlier runs have them.
    pub(in crate::flows) fn unchanged_tasks(
        &self,
        position: usize,
    ) -> Option<BTreeSet<TaskAddress>> {
        let mut addresses = BTreeSet::new();
        for task in &self.progress[position].tasks {
            if let Some((Decision::Run | Decision::Reuse { renewed_trace: Some(_), .. }, _)) =
                &self.tasks[*task].pending
            {
                return None;
            }
            addresses.extend(self.address_of(*task));
        }
        Some(addresses)
    }

    /// The steps in `in_place` get no job, and their results stay where they are.
    pub(in crate::flows) fn take_round(&mut self, in_place: &BTreeSet<usize>) -> PlannedRound {
        let closings = self.closings();
        let mut jobs = Vec::new();
        let mut entries = Vec::new();
        for (position, &closing) in closings.iter().enumerate() {
            let mut changed = Vec::from_iter(std::mem::take(&mut self.progress[position].changed));
            // The masters keep each range of reused tasks, so later rounds have only one.
            let runs = |task: &usize| matches!(self.tasks[*task].pending, Some((Decision::Run, _)));
            changed.sort_by_key(|task| (!self.is_first_round && runs(task), self.tasks[*task].row));
            let mut new = NewTasks {
                job: self.flow.jobs[position],
                first_task: self.progress[position].task_count,
                reused: Vec::new(),
                plans: Vec::new(),
                closing,
            };
            let withdrawn = std::mem::take(&mut self.progress[position].withdrawn);
            entries.extend(withdrawn.into_iter().map(|id| (position, Entry::Withdrawn(id))));
            for task in changed {
                if let Some((decision, inputs)) = self.tasks[task].pending.take() {
                    if !in_place.contains(&position) {
                        self.add_task(task, decision, inputs, &mut new);
                    }
                    self.await_end(task);
                }
                self.add_entries(task, &mut entries);
            }
            let progress = &mut self.progress[position];
            progress.task_count += new.reused.len() as u64;
            let closes =
                closing != Closing::Open && !std::mem::replace(&mut progress.is_closed, true);
            entries.extend(closes.then_some((position, Entry::Closed)));
            let changes_job =
                if self.is_first_round { !closes } else { closes && !progress.has_ended_job };
            if changes_job || !new.reused.is_empty() {
                jobs.push((position, new));
            }
        }
        if std::mem::take(&mut self.is_first_round) {
            self.earlier.stop_unfinished();
        }
        let is_last = !closings.contains(&Closing::Open);
        PlannedRound { jobs, entries, awaited: std::mem::take(&mut self.awaited), is_last }
    }

    fn add_task(&mut self, index: usize, decision: Decision, inputs: Inputs, new: &mut NewTasks) {
        let task = &self.tasks[index];
        let (Some(record), Some(row)) = (&task.record, task.row) else { return };
        let step = &self.flow.steps[task.step];
        let cells = step.table.positions(Role::Key).map(|column| &*step.table.rows[row][column]);
        let mut plan = TaskPlan { line: Vec::from_iter(cells).join("\0"), ..TaskPlan::default() };
        let reused = match decision {
            Decision::Keep(_) | Decision::Omit => return,
            Decision::Reuse { from, renewed_trace } => {
                Some(ReusedTask { from, key: record.key, renewed_trace })
            }
            Decision::Run => {
                let planned =
                    |files: Vec<InputFile>| files.into_iter().map(|it| self.planned(it)).collect();
                plan.values = step.values(row);
                plan.checkpoint = record.checkpoint;
                plan.inputs = inputs.files.into_iter().map(planned).collect();
                None
            }
        };
        let address = TaskAddress { job: new.job, task: new.first_task + new.reused.len() as u64 };
        new.reused.push(reused);
        new.plans.extend(flow::encode(&flow::encode(&plan)));
        self.tasks[index]
            .record
            .iter_mut()
            .for_each(|record| record.state = RowState::Task(address));
    }

    fn planned(&self, InputFile { folder, source }: InputFile) -> PlannedFile {
        let source = match source {
            InputSource::Stored(text) => FileSource::Stored(self.flow.files.by_text[&text].clone()),
            InputSource::Output { task, path } => {
                let task = self.address_of(task).expect("a row runs only with stored inputs");
                FileSource::Output { task, path }
            }
        };
        PlannedFile { folder, source }
    }

    fn add_entries(&mut self, task: usize, entries: &mut Vec<StepEntry>) {
        let position = self.tasks[task].step;
        let Some(record) = &self.tasks[task].record else { return };
        for part in record.made.iter().flat_map(|made| &made.trace) {
            if let Some(bytes) = self.files.get(part).or(self.earlier.traces.get(part))
                && self.progress[position].recorded_traces.insert(*part)
            {
                entries.push((position, Entry::Trace(*part, bytes.clone())));
            }
        }
        entries.push((position, Entry::Row(record.clone().into())));
    }
}
