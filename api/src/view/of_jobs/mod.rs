//! Views of whole jobs.

pub(crate) mod advice;
pub(crate) mod description;
pub(crate) mod explanation;
pub(crate) mod failed_workers;
pub(crate) mod failures;
pub(crate) mod flow;
pub(crate) mod histogram;
pub(crate) mod jobs;
pub(crate) mod memory_needs;
pub(crate) mod plan;
pub(crate) mod report;
pub(crate) mod timeline;
pub(crate) mod updates;
pub(crate) mod usage;
