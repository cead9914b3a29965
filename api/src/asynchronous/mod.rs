//! The async interface. Each method runs its twin of `blocking.rs` on another thread.

pub(crate) mod cluster;
pub(crate) mod content;
pub(crate) mod flow;
pub(crate) mod job;
