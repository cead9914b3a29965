//! Finds the workers on which tasks failed, from the accounting of their job.
//!
//! This is extra information for other commands, so every error counts as "unknown".

use std::ops::Range;

use client::logic::answers::JobSummary;
use client::{Accounting, Client, Roster};
use proto::ids::{NodeId, TaskIndex};

/// The most tasks whose accounting one command reads.
const TASKS: usize = 1_000;

/// A reader of the workers of a job's failed tasks.
pub(crate) struct FailedWorkers<'a> {
    accounting: Accounting<'a>,
    roster: Roster,
    left: usize,
}

impl FailedWorkers<'_> {
    /// Returns `None` if no task has failed.
    pub(crate) fn of<'a>(client: &'a Client, job: &JobSummary) -> Option<FailedWorkers<'a>> {
        let mut accounting = (job.failed_count > 0).then(|| client.accounting(job.job))?.ok()?;
        // If all tasks have failed, the worker hardly matters, and the user should not wait for it.
        if job.done_count > 0 {
            accounting.await_late(job).ok()?;
        }
        Some(FailedWorkers { accounting, roster: client.roster().ok()?, left: TASKS })
    }

    /// Returns the names of the workers of the last attempts of these tasks, one for each worker.
    pub(crate) fn of_tasks(&mut self, tasks: Range<u64>) -> Vec<String> {
        let mut workers = Vec::new();
        for task in tasks.take(self.left) {
            let Ok(entries) = self.accounting.entries_of(TaskIndex(task)) else {
                self.left = 0;
                break;
            };
            self.left -= 1;
            workers.extend(entries.last().map(|it| NodeId::from(it.node_uuid)));
        }
        workers.sort_unstable();
        workers.dedup();
        workers.into_iter().map(|node| self.roster.name(node)).collect()
    }
}
