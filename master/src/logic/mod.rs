//! The decision logic of a master. It has no sockets, clock, threads or randomness of its own.
//!
//! [`cluster`] is the replicated state, which only [`commands`] change, in log order. [`Master`]
//! adds the state of one process: pending requests, queries that wait for a newer state, and the
//! balancers' long polls. That state is lost with the process, and the peers then repeat their
//! requests. `requests.rs` turns records into commands and reads, and `replies.rs` sends the
//! results.

pub mod access;
mod access_changes;
mod arrivals;
mod assignments;
mod attempt_logs;
mod backpressure;
mod backups;
mod balance;
mod changes;
pub mod cluster;
pub mod commands;
mod departures;
mod dependencies;
mod effects;
mod entry;
mod expiry;
pub mod explain;
mod feeds;
mod frames;
pub mod grants;
pub mod groups;
mod handlers;
mod job_status;
pub mod jobs;
pub mod keyspace;
mod leases;
mod limited;
mod lock_requests;
mod lock_watch;
mod locks;
mod maps;
mod master;
mod member_requests;
mod members;
pub mod merges;
pub mod nodes;
mod open_jobs;
mod open_queries;
pub mod output;
mod owners;
mod probes;
mod profiles;
pub mod queries;
mod questions;
mod read_jobs;
pub mod registration;
mod replies;
mod reply_target;
mod requests;
mod restore;
pub mod retention;
pub mod ring;
mod ring_requests;
mod root_requests;
mod roots;
mod roster_upkeep;
pub mod segments;
pub mod sessions;
mod state;
mod storage_watch;
pub mod submissions;
pub mod sweeps;
pub mod tasks;
#[cfg(test)]
mod test_cluster;
mod unresponsive;
mod vetting;
mod windows;

pub use self::effects::{Effect, Event, MasterParams};
pub use self::leases::LEASE;
pub use self::master::Master;
