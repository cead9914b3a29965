//! The outcomes of any number of tasks, in at most a thousand cells.

use std::ops::Range;

use proto::messages::summary::MapCell;
use schemars::JsonSchema;
use serde::Serialize;

use crate::blocking::Job;
use crate::error::Result;

const CELLS: u64 = 1_000;

/// Exact counts of outcomes in consecutive cells of tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct TaskMap {
    /// The first task of the first cell.
    pub first_task: u64,
    /// The number of tasks in all cells.
    pub tasks: u64,
    /// The number of tasks in each cell. The last cell may have fewer.
    pub cell_tasks: u64,
    /// The done tasks of each cell.
    pub done: Vec<u64>,
    /// The failed tasks of each cell.
    pub failed: Vec<u64>,
    /// The ended tasks of each cell that had an earlier attempt.
    pub repeated: Vec<u64>,
}

/// # The map of tasks
impl Job {
    /// Counts the outcomes of a range of tasks. The range is widened to whole cells, and clipped to
    /// the job.
    pub fn map(&self, tasks: Range<u64>) -> Result<TaskMap> {
        let whole = self.whole()?;
        let task_count = whole.task_count();
        let tasks = tasks.start.min(task_count)..tasks.end.min(task_count);
        let cell_tasks = round_size(tasks.end.saturating_sub(tasks.start).div_ceil(CELLS));
        let cells = self.client().task_map_in(&whole, tasks.clone(), cell_tasks)?;
        let each = |count: fn(&MapCell) -> u64| cells.iter().map(count).collect();
        Ok(TaskMap {
            first_task: tasks.start,
            tasks: (cells.len() as u64 * cell_tasks).min(task_count - tasks.start),
            cell_tasks,
            done: each(|it| it.done_count),
            failed: each(|it| it.failed_count),
            repeated: each(|it| it.repeated_count),
        })
    }
}

/// Rounds up to 1, 2 or 5 times a power of ten.
fn round_size(size: u64) -> u64 {
    let power = 10u64.pow(size.max(1).ilog10());
    [1, 2, 5].into_iter().map(|it| it * power).find(|it| *it >= size).unwrap_or(10 * power)
}
