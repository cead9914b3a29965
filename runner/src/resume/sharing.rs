//! Decides which tasks a resumed run takes while other runs of its command go on.

use crate::items::tasks::Task;
use crate::resume::journal::neighbours::{Neighbours, Owner};

pub(crate) struct Sharing {
    pub(crate) neighbours: Neighbours,
    /// True if a run without `--resume` would repeat the further items.
    pub(crate) is_behind_fresh_run: bool,
    /// The number of the last task that this run has taken.
    pub(crate) last_number: u64,
    pub(crate) has_waited: bool,
}

impl Sharing {
    pub(crate) fn with(neighbours: Neighbours) -> Sharing {
        Sharing { neighbours, is_behind_fresh_run: false, last_number: 0, has_waited: false }
    }

    /// Returns true if a task is for this run.
    pub(crate) fn takes(&mut self, task: &mut Task) -> bool {
        let number = task.group.number;
        let owner = self.neighbours.assign(&task.keys, std::mem::take(&mut task.group));
        self.is_behind_fresh_run |= owner == Owner::FreshNeighbour;
        let is_own = owner == Owner::ThisRun && !self.is_behind_fresh_run;
        if is_own {
            self.last_number = number;
        }
        is_own
    }
}
