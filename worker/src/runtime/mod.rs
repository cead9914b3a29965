//! Executes tasks, with one runtime for each kind of job.
//!
//! A slot is a thread that runs one task after another through [`Runtimes`] and may block.
//! `command.rs` runs programs, `calls/` runs Python calls, `noop.rs` serves benchmarks, and
//! `merge.rs` and `live_set.rs` run the masters' internal jobs. For a program, `folder.rs` and
//! `stage.rs` set up the folders, `invocation.rs` builds the command, and `outputs.rs` collects the
//! outputs. Outcomes and times are recorded per task. See [`crate::logic`] for which task runs in
//! which slot.

mod attachment;
mod baseline;
mod calls;
mod cancel;
mod checkpoints;
mod command;
mod conclusion;
mod context;
mod copy;
mod cut_off_watch;
mod delivery;
mod disk_watch;
mod error;
mod folder;
mod folder_names;
mod input_folder;
mod input_mounts;
mod input_search;
mod input_writes;
mod inside;
mod invocation;
mod leftovers;
mod listing;
mod listing_watch;
mod live_set;
mod lookup_watch;
mod memory;
mod merge;
mod mirror;
mod mirror_copy;
mod noop;
mod output_file;
mod outputs;
mod overlap;
mod passed_streams;
mod pattern;
mod per_task_inputs;
mod program_watch;
mod read_wait;
mod rebuilt;
mod remains;
mod removal;
mod room_claim;
mod running_files;
mod runtimes;
mod secrets;
mod setup;
mod shown_inputs;
mod software;
mod stable_paths;
mod stage;
mod stamp;
mod startup;
mod step;
mod step_folder;
mod step_layout;
mod step_times;
mod storage_view;
mod streams;
mod supervision;
mod task;
mod temporary;
#[cfg(test)]
mod tests;
mod uploads;
mod writable_inputs;

pub(crate) use self::attachment::Attachment;
pub(crate) use self::baseline::Changed;
pub use self::calls::pool::Pool;
pub use self::cancel::Cancel;
pub use self::context::RuntimeContext;
pub(crate) use self::cut_off_watch::CutOffWatch;
pub(crate) use self::folder_names::{name_of, task_of};
pub(crate) use self::noop::noop_ending;
pub use self::rebuilt::{Rebuilding, RebuiltTask};
pub(crate) use self::removal::remove_folder;
pub(crate) use self::running_files::RunningFiles;
pub use self::runtimes::Runtimes;
pub(crate) use self::runtimes::internal_runtime;
pub use self::task::{Ending, RemainingTasks, Runtime, Task};
pub(crate) use self::temporary::TemporaryFolders;
pub(crate) use self::uploads::Uploads;
