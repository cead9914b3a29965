//! `remuda run`: does for each item what the user would have typed in the current folder.
//!
//! `items` and `command` give the tasks. The `event_loop` submits them in batches, as ordinary jobs, to a `site`:
//! this machine, or a cluster that gets a `mirror` of the folder. Their streams go to the `printer`, and their keys
//! into the journal of `resume`.

mod command;
mod event_loop;
mod flags;
pub mod flow;
mod interruption;
mod items;
mod mirror;
mod other_flags;
mod printer;
mod resume;
mod site;
mod start;
mod tally;
mod task_stream;

pub use crate::flags::Run;
pub use crate::other_flags::advice;
pub use crate::resume::journal::jobs_in_use;
pub use crate::start::run;
