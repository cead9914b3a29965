//! Serves the files that tasks on a cluster open, and brings their changes home.
//!
//! The pure `boundary` decides what may leave and what may change. `grants` widens it by the user's project, items
//! and flags. The `server` gives workers the `answers`, and `homecoming` applies a task's report as a `transaction`.
//! `session` joins them for one run. The rest reads the command, which can only stop a run.

mod ahead;
mod allowed_gaps;
mod answers;
mod boundary;
mod caches;
pub(crate) mod code;
pub(crate) mod code_check;
mod covers;
mod entries;
mod git;
pub(crate) mod grants;
pub(crate) mod homecoming;
mod installations;
pub(crate) mod language;
mod obstacle;
pub(crate) mod paths;
pub(crate) mod program;
mod remarks;
mod replacing;
pub(crate) mod scripts;
mod server;
pub(crate) mod session;
pub(crate) mod transaction;
mod trash;
mod unsent_variables;
pub(crate) mod versions;
