//! Jobs from their submission until they are forgotten.

pub(crate) mod attempt_logs;
pub(crate) mod changes;
pub(crate) mod checkpoints;
pub(crate) mod dependencies;
pub(crate) mod expiry;
pub mod grants;
pub mod growth;
pub(crate) mod job_status;
pub mod jobs;
pub(crate) mod limited;
pub(crate) mod open_jobs;
pub(crate) mod part_changes;
pub(crate) mod read_jobs;
pub mod retention;
pub(crate) mod reuses;
pub(crate) mod stops;
pub mod submissions;
pub mod tasks;
