//! The async interface. Each method runs its twin of `blocking.rs` on another thread.

pub(crate) mod background;
pub(crate) mod cluster;
pub(crate) mod content;
pub(crate) mod endings;
pub(crate) mod feed;
pub(crate) mod flow;
pub(crate) mod job;
pub(crate) mod lock;
pub(crate) mod results;
