//! The replicated state: what every master has, and what snapshots store.
//!
//! [`cluster`] is its root. Only [`commands`] change it, in log order, through `apply` in `state.rs`.
//! Nothing here reads a clock, the configuration, or the two other folders.

pub mod access;
pub(crate) mod access_changes;
pub(crate) mod arrivals;
pub(crate) mod attempt_logs;
pub(crate) mod backups;
pub(crate) mod changes;
mod checkpoints;
pub mod cluster;
pub mod collections;
pub mod commands;
pub(crate) mod departures;
pub(crate) mod dependencies;
pub(crate) mod entry;
pub(crate) mod expiry;
pub mod grants;
pub mod groups;
pub(crate) mod handlers;
pub(crate) mod happenings;
pub mod history;
pub(crate) mod job_status;
pub mod jobs;
pub(crate) mod keepers;
pub mod keyspace;
pub(crate) mod limited;
pub(crate) mod locks;
pub(crate) mod loss_changes;
pub mod losses;
pub(crate) mod maps;
pub mod merges;
pub mod nodes;
pub(crate) mod open_jobs;
pub mod output;
pub(crate) mod owners;
mod part_changes;
pub(crate) mod profiles;
pub(crate) mod read_jobs;
pub mod registration;
pub(crate) mod restore;
pub mod retention;
mod reuses;
pub mod ring;
pub(crate) mod secret_changes;
pub(crate) mod secrets;
pub mod segments;
pub mod sessions;
pub(crate) mod state;
pub mod submissions;
pub mod task_settings;
pub mod tasks;
#[cfg(test)]
pub(crate) mod test_cluster;
pub(crate) mod tokens;
