//! Shares the items of a resumed run with the other runs of its command that go on.

use client::internal::Code;
use proto::ids::JobId;
use terminal::failure::Failure;
use terminal::output;

use super::{EventLoop, PAUSE};
use crate::journal::neighbours::Owner;
use crate::printer::shown;
use crate::site::is_nested;
use crate::tasks::{Group, Task};

impl EventLoop<'_> {
    /// Takes out the tasks that another run has, and records the rest as this one's. Those that run are `job`.
    pub(super) fn claim(&mut self, job: JobId, tasks: &mut Vec<Task>) -> Result<(), Failure> {
        let mut lock = None;
        if let Some(neighbours) = &mut self.neighbours {
            lock = Some(neighbours.lock_claims()?);
            tasks.retain_mut(|task| {
                let owner = neighbours.assign(&task.keys, std::mem::take(&mut task.group));
                self.is_behind_fresh_run |= owner == Owner::FreshNeighbour;
                owner == Owner::ThisRun && !self.is_behind_fresh_run
            });
        }
        let held = tasks.iter().filter(|task| task.held.is_some());
        self.journal.add_to_print(held.flat_map(|task| &task.keys))?;
        let mut to_run = tasks.iter().filter(|task| task.held.is_none()).peekable();
        if to_run.peek().is_some() {
            self.journal.add_job(job, to_run.map(|task| &*task.keys))?;
        }
        drop(lock);
        Ok(())
    }

    /// Waits for the items that this run has left to others. Returns as soon as some are free again, with those.
    pub(super) fn await_neighbours(&mut self) -> Result<Vec<Group>, Failure> {
        if self.is_behind_fresh_run {
            let text = "a run without --resume is still going through these items";
            return Err(Failure::failed(text).hint("resume when it has ended"));
        }
        while !self.is_stopping()
            && let Some(neighbours) = &mut self.neighbours
        {
            neighbours.read_on()?;
            let free = neighbours.take_free();
            if !free.is_empty() {
                return Ok(free);
            }
            // A run inside a task could wait for the slot that it takes.
            if is_nested() || !neighbours.is_any_awaited() {
                for group in neighbours.awaited() {
                    let why = "another run of this command has taken it, and has not seen its end";
                    self.tally.add_refused(&shown(&group.label()), why);
                }
                break;
            }
            if !std::mem::replace(&mut self.has_awaited_neighbours, true) {
                self.progress.hide();
                output::note(Code::Continues, "waiting for the items that another run has taken");
            }
            self.printer.check_reader()?;
            std::thread::sleep(PAUSE.to_std());
        }
        Ok(Vec::new())
    }
}
