//! Watches, explains and retries jobs. `upload.rs` and `reuse.rs` submit them.

pub(crate) mod awaited;
pub(crate) mod checkpoints;
pub(crate) mod explain;
pub(crate) mod line_index;
pub(crate) mod live;
pub(crate) mod outline;
pub(crate) mod pages;
mod pairing;
pub(crate) mod retry;
pub(crate) mod secrets;
pub(crate) mod submission;
pub(crate) mod summaries;
pub(crate) mod task_list;
pub(crate) mod watch;
pub(crate) mod whole;
