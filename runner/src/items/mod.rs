//! Reads the items, and makes tasks and jobs of them.

pub(crate) mod batch;
pub(crate) mod lines;
pub(crate) mod sources;
pub(crate) mod tasks;
