//! The worker: executes tasks in slots and reports their outcomes directly to the masters.
//!
//! [`run`] starts the event loop (`service.rs`) with a [`config`]. The loop feeds events to
//! [`logic`], which does no I/O and decides which dispatches to accept, which slot runs what, and
//! what to report. The threads in [`slots`] get the data of their tasks from [`inputs`] and execute
//! them with a [`runtime`], which starts processes through the helper process in [`spawn`].
//!
//! - [`cgroup`] enforces memory and process limits, if cgroups are available.
//! - [`running`] lists the running tasks. [`progress`] and `live.rs` serve their progress and
//!   output on request.
//! - `crash_reports.rs` records the tasks that were running at a crash until the masters know of
//!   them.
//! - `resources.rs` finds the GPUs and other named resources of the machine.
//! - `allocation.rs` finds the time, CPUs and memory that a batch system grants.
//! - `disk_space.rs` checks for free disk space.
//! - [`stand_ins`] runs the logic of many workers on one thread, for a benchmark.

mod allocation;
pub mod cgroup;
pub mod checkpoint;
pub mod checks;
pub mod config;
mod crash_reports;
mod disk_space;
mod gpus;
pub mod inputs;
mod live;
pub mod logic;
mod machine;
mod owner_requests;
pub mod progress;
mod resources;
pub mod running;
pub mod runtime;
mod secrets;
mod service;
pub mod slots;
pub mod spawn;
pub mod stand_ins;

pub use service::{FolderLifetime, WorkerError, remove_data, remove_inputs, run, run_as};
