//! Remembers which tasks are done, and shares out the others among the runs of one command.

pub(crate) mod held;
pub(crate) mod journal;
pub(crate) mod overlap;
pub(crate) mod sharing;
