//! Shares the items of a resumed run with the runs of its command that it could not wait for.

use client::internal::Code;
use proto::ids::JobId;
use terminal::failure::Failure;
use terminal::output;

use super::{EventLoop, PAUSE};
use crate::journal::neighbours::Owner;
use crate::printer::shown;
use crate::site::is_nested;
use crate::tasks::Task;

impl EventLoop<'_> {
    /// Takes out the tasks that another run has, and records the rest as those of a new job.
    pub(super) fn claim(&mut self, job: JobId, tasks: &mut Vec<Task>) -> Result<(), Failure> {
        let mut lock = None;
        if let Some(neighbours) = &mut self.neighbours {
            lock = Some(neighbours.lock_claims()?);
            tasks.retain(|task| {
                let owner = neighbours.assign(&task.keys, task.short_label());
                self.is_behind_fresh_run |= owner == Owner::FreshNeighbour;
                owner == Owner::ThisRun && !self.is_behind_fresh_run
            });
        }
        let mut to_run = tasks.iter().filter(|task| task.held.is_none()).peekable();
        if to_run.peek().is_some() {
            self.journal.add_job(job, to_run.map(|task| &*task.keys))?;
        }
        drop(lock);
        Ok(())
    }

    /// Waits for the tasks that this run has left to others. Those that are not done count as failed.
    pub(super) fn await_neighbours(&mut self) -> Result<(), Failure> {
        if self.is_behind_fresh_run {
            return Err(Failure::failed(
                "a run without --resume is still going through these items",
            )
            .hint("resume when it has ended"));
        }
        let Some(mut neighbours) = self.neighbours.take() else { return Ok(()) };
        neighbours.read_on()?;
        // A run inside a task could wait for the slot that it takes.
        let may_wait = !is_nested();
        if may_wait && neighbours.is_any_awaited() && !self.is_stopping() {
            self.progress.hide();
            output::note(Code::Continues, "waiting for the items that another run has taken");
            while neighbours.is_any_awaited() && !self.stop.is_requested() {
                self.printer.check_reader()?;
                std::thread::sleep(PAUSE.to_std());
                neighbours.read_on()?;
            }
        }
        if self.is_stopping() {
            return Ok(());
        }
        for label in neighbours.undone() {
            let why = "another run of this command has taken it, but has not done all of it";
            self.tally.add_refused(&shown(label), why);
        }
        Ok(())
    }
}
