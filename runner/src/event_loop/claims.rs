//! Records the tasks that a run takes, and waits for those that it has left to other runs of its command.

use client::Code;
use proto::ids::JobId;
use terminal::failure::Failure;
use terminal::output;

use super::{EventLoop, PAUSE};
use crate::items::tasks::{Group, Task};
use crate::printer::shown;
use crate::resume::sharing::Sharing;
use crate::site::is_nested;

const TOO_LATE: &str =
    "another run of this command has held it up, and -k has passed its place; --resume takes it up";
const NOT_GIVEN_BACK: &str =
    "another run of this command has taken it, and has left it to a later --resume";

impl EventLoop<'_> {
    /// Takes out the tasks that another run has, and records the rest as this one's. Those that run are `job`.
    pub(super) fn claim(&mut self, job: JobId, tasks: &mut Vec<Task>) -> Result<(), Failure> {
        let mut lock = None;
        if let Some(sharing) = &mut self.sharing {
            lock = Some(sharing.neighbours.lock_claims()?);
            tasks.retain_mut(|task| sharing.takes(task));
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

    /// Waits for the items that this run has left to others. Returns those that are free again, if there are any.
    pub(super) fn await_neighbours(&mut self) -> Result<Vec<Group>, Failure> {
        if self.sharing.as_ref().is_some_and(|sharing| sharing.is_behind_fresh_run) {
            let text = "a run without --resume is still going through these items";
            return Err(Failure::failed(text).hint("resume when it has ended"));
        }
        let keeps_order = self.flags.keep_order;
        while !self.is_stopping()
            && let Some(Sharing { neighbours, last_number, has_waited, .. }) = &mut self.sharing
        {
            neighbours.read_on()?;
            // A run inside a task could wait for the slot that it takes.
            let waits = neighbours.is_any_awaited() && !is_nested();
            // With `-k`, earlier items may yet come back.
            let mut free = if waits && keeps_order { Vec::new() } else { neighbours.take_free() };
            for group in free.extract_if(.., |group| keeps_order && group.number < *last_number) {
                self.tally.add_refused(&shown(&group.label()), TOO_LATE);
            }
            if !free.is_empty() {
                return Ok(free);
            }
            if !waits {
                for group in neighbours.awaited() {
                    self.tally.add_refused(&shown(&group.label()), NOT_GIVEN_BACK);
                }
                break;
            }
            if !std::mem::replace(has_waited, true) {
                self.progress.hide();
                output::note(Code::Continues, "waiting for the items that another run has taken");
            }
            self.printer.check_reader()?;
            std::thread::sleep(PAUSE.to_std());
        }
        Ok(Vec::new())
    }
}
