//! Executes tasks, with one runtime for each kind of job.
//!
//! A slot is a thread that runs one task after another through [`Runtimes`] and may block.
//! `command.rs` runs programs, `calls/` runs Python calls, `noop.rs` serves benchmarks, and
//! `merge.rs` and `live_set.rs` run the masters' internal jobs. For a program, `folders/` and
//! `inputs/` set up what it sees, `process/` runs it, and `outputs/` collects the
//! outputs. Outcomes and times are recorded per task. See [`crate::logic`] for which task runs in
//! which slot.

mod attachment;
mod calls;
mod cancel;
mod checkpoints;
mod command;
mod context;
mod error;
mod folders;
mod inputs;
mod live_set;
mod merge;
mod mirrors;
mod noop;
mod outputs;
mod planner;
mod process;
mod rebuilt;
mod runtimes;
mod setup;
mod stage;
mod steps;
mod task;
#[cfg(test)]
mod tests;

pub(crate) use self::attachment::Attachment;
pub use self::calls::pool::Pool;
pub use self::cancel::Cancel;
pub use self::context::RuntimeContext;
pub(crate) use self::folders::baseline::Changed;
pub(crate) use self::folders::folder_names::{name_of, task_of};
pub(crate) use self::folders::removal::remove_folder;
pub(crate) use self::folders::running_files::RunningFiles;
pub(crate) use self::folders::temporary::TemporaryFolders;
pub(crate) use self::noop::noop_ending;
pub(crate) use self::outputs::uploads::Uploads;
pub(crate) use self::process::cut_off_watch::CutOffWatch;
pub use self::rebuilt::{Rebuilding, RebuiltTask};
pub use self::runtimes::Runtimes;
pub(crate) use self::runtimes::internal_runtime;
pub use self::task::{Ending, RemainingTasks, Runtime, Task};
