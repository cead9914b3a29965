//! Reads a whole job as the other files read a single one. Tasks have their numbers in the whole.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use node::logic::numbering::Numbering;
use node::logic::ranges::push;
use proto::ids::TaskIndex;
use proto::messages::summary::{FailureCount, MapCell};
use proto::segment::{AccountingEntry, TaskOutputs};
use proto::status::TaskState;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::OutcomeRange;
use crate::logic::whole::{Part, WholeJob};
use crate::results::accounting::Accounting;
use crate::results::output_paths::OutputAt;

impl Client {
    /// Returns the tasks whose outcomes are chosen.
    pub fn tasks_in(
        &self,
        whole: &WholeJob,
        is_chosen: &dyn Fn(&OutcomeRange) -> bool,
    ) -> Result<Vec<Range<u64>>, ClientError> {
        let mut tasks = Vec::new();
        let visit =
            |range: OutcomeRange| _ = is_chosen(&range).then(|| push(&mut tasks, range.tasks));
        match whole.has_retries() {
            true => whole.outcomes(0..u64::MAX).map(|(range, _)| range).for_each(visit),
            false => self.each_outcome(whole.id(), visit)?,
        }
        Ok(tasks)
    }

    /// Works like [`Client::output_at`].
    pub fn output_in(
        &self,
        whole: &WholeJob,
        TaskIndex(task): TaskIndex,
        path: &[u8],
    ) -> Result<OutputAt, ClientError> {
        let (job, position) = whole.locate(task);
        self.output_at(job, position, path).map_err(|error| match error {
            ClientError::NotEnded { state, .. } => ClientError::NotEnded { task, state },
            ClientError::NoOutput { path, .. } => ClientError::NoOutput { task, path },
            other => other,
        })
    }

    /// Returns the standard output and standard error of the finished tasks, in order.
    pub fn logs_in(
        &self,
        whole: &WholeJob,
    ) -> impl Iterator<Item = Result<TaskOutputs, ClientError>> {
        let of_parts = whole.counted_parts().map(move |(at, part)| {
            let mut logs = self.job_logs(part.id());
            let renumber = move |log: TaskOutputs| {
                Some(TaskOutputs { task_index: whole.counted_number(at, log.task_index)?, ..log })
            };
            std::iter::from_fn(move || logs.next_log().transpose())
                .filter_map(move |log| log.map(renumber).transpose())
        });
        in_order(of_parts, |log| log.task_index)
    }

    /// Returns a reader of each part's accounting, after waiting for what is still on its way.
    pub fn accounting_of_parts(
        &self,
        whole: &WholeJob,
    ) -> Result<Vec<Accounting<'_>>, ClientError> {
        let of_part = |part: &Part| {
            let mut accounting = self.accounting(part.id())?;
            accounting.await_late(&part.summary).map(|()| accounting)
        };
        whole.parts().iter().map(of_part).collect()
    }

    /// Returns the accounting of the finished tasks, in order.
    pub fn accounting_in(
        &self,
        whole: &WholeJob,
    ) -> Result<impl Iterator<Item = Result<AccountingEntry, ClientError>>, ClientError> {
        let of_parts = self.accounting_of_parts(whole)?.into_iter().enumerate();
        let of_parts = of_parts.map(move |(at, mut entries)| {
            let renumber = move |entry: AccountingEntry| {
                Some(AccountingEntry {
                    task_index: whole.counted_number(at, entry.task_index)?,
                    ..entry
                })
            };
            std::iter::from_fn(move || entries.next_entry().transpose())
                .filter_map(move |entry| entry.map(renumber).transpose())
        });
        Ok(in_order(of_parts, |entry| entry.task_index))
    }

    /// Works like [`Client::task_map`]. A task that a retry has run counts as repeated.
    pub fn task_map_in(
        &self,
        whole: &WholeJob,
        tasks: Range<u64>,
        cell_tasks: u64,
    ) -> Result<Vec<MapCell>, ClientError> {
        if !whole.has_retries() {
            return self.task_map(whole.id(), tasks, cell_tasks);
        }
        let cell = |first: u64| {
            let mut cell = MapCell::default();
            for (range, part) in whole.outcomes(first..first.saturating_add(cell_tasks)) {
                let count_if =
                    |is_so: bool| u64::from(is_so) * (range.tasks.end - range.tasks.start);
                let is_repeated = part > 0 || range.earlier_attempts > 0;
                cell.done_count += count_if(range.state == TaskState::Done);
                cell.failed_count += count_if(range.state == TaskState::Failed);
                cell.repeated_count += count_if(range.state != TaskState::Queued && is_repeated);
            }
            cell
        };
        Ok(tasks.step_by(cell_tasks.max(1) as usize).map(cell).collect())
    }

    /// Works like [`Client::failure_counts`].
    pub fn failure_counts_in(
        &self,
        whole: &WholeJob,
        sample_count: u32,
    ) -> Result<Vec<(FailureCount, Vec<u64>)>, ClientError> {
        if !whole.has_retries() {
            return self.failure_counts(whole.id(), sample_count);
        }
        let mut groups = BTreeMap::<_, (u64, Vec<Range<u64>>)>::new();
        for (range, _) in
            whole.outcomes(0..u64::MAX).filter(|(range, _)| range.state == TaskState::Failed)
        {
            let (count, ranges) =
                groups.entry((range.exit_code, range.cause.to_wire())).or_default();
            *count += range.tasks.end - range.tasks.start;
            ranges.push(range.tasks);
        }
        let share = u64::from(sample_count).div_ceil(groups.len().max(1) as u64).max(1);
        let groups = groups.into_iter().map(|((exit_code, cause), (task_count, ranges))| {
            let tasks = Numbering::of(ranges);
            let count = share.min(task_count);
            let samples = (0..count).filter_map(|at| tasks.number(at * task_count / count));
            (
                FailureCount { cause, exit_code, task_count, sample_count: count as u32 },
                samples.collect(),
            )
        });
        let mut groups: Vec<_> = groups.collect();
        groups.sort_by_key(|(group, _)| Reverse(group.task_count));
        Ok(groups)
    }
}

/// Merges readers whose tasks ascend. An error comes at once.
fn in_order<T>(
    readers: impl Iterator<Item: Iterator<Item = Result<T, ClientError>>>,
    task: fn(&T) -> u64,
) -> impl Iterator<Item = Result<T, ClientError>> {
    let mut readers: Vec<_> = readers.map(Iterator::peekable).collect();
    std::iter::from_fn(move || {
        let next = readers
            .iter_mut()
            .filter_map(|reader| Some((reader.peek()?.as_ref().ok().map(task), reader)));
        next.min_by_key(|(task, _)| *task)?.1.next()
    })
}
