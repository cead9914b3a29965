//! Commands that a task runs about itself.

pub(super) mod checkpoint;
pub(super) mod progress;
