//! Finds the workers on which tasks failed, from the accounting of their job.
//!
//! This is extra information for other commands, so every error counts as "unknown".

use std::ops::Range;

use client::{Accounting, Client, Roster, WholeJob};
use proto::ids::NodeId;

/// The most tasks whose accounting one command reads.
const TASKS: usize = 1_000;

/// A reader of the workers of a job's failed tasks.
pub(crate) struct FailedWorkers<'a> {
    whole: &'a WholeJob,
    parts: Vec<Accounting<'a>>,
    roster: Roster,
    left: usize,
}

impl FailedWorkers<'_> {
    /// Returns `None` if no task has failed.
    pub(crate) fn of<'a>(client: &'a Client, whole: &'a WholeJob) -> Option<FailedWorkers<'a>> {
        let job = Some(whole.summary()).filter(|it| it.failed_count > 0)?;
        let parts = match job.done_count {
            // The worker hardly matters then, and the user should not wait for it.
            0 => whole.parts().iter().map(|part| client.accounting(part.id())).collect(),
            _ => client.accounting_of_parts(whole),
        };
        Some(FailedWorkers {
            whole,
            parts: parts.ok()?,
            roster: client.roster().ok()?,
            left: TASKS,
        })
    }

    /// Returns the names of the workers of the last attempts of these tasks, one for each worker.
    pub(crate) fn of_tasks(&mut self, tasks: Range<u64>) -> Vec<String> {
        let mut workers = Vec::new();
        for task in tasks.take(self.left) {
            let accounting = &mut self.parts[self.whole.part_of(task)];
            let Ok(entries) = accounting.entries_of(self.whole.locate(task).1) else {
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
