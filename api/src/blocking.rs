//! The same API for programs without a runtime.
//!
//! Each method blocks its thread, and is described at its twin in [`crate::Cluster`] or
//! [`crate::Job`]. Any number of threads may share a cluster. Inside async code, use the twins.
//!
//! ```no_run
//! use remuda::Command;
//! use remuda::blocking::Cluster;
//!
//! # fn main() -> remuda::Result<()> {
//! for result in Cluster::connect()?.run(Command::new("hostname").array(0..8))? {
//!     print!("{}", result.text());
//! }
//! # Ok(())
//! # }
//! ```

mod attempts;
mod cluster;
mod content;
mod control;
mod debug;
mod feed;
mod files;
mod job;
mod last_writes;
mod outputs;
mod results;
mod retry;
mod running_files;
mod values;
mod waiting;

pub use self::cluster::Cluster;
pub use self::content::Content;
#[doc(hidden)]
pub use self::debug::Debugged;
pub use self::feed::Feed;
pub use self::job::Job;
pub(crate) use self::waiting::Look;
pub use crate::flows::FlowRun;
