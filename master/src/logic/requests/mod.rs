//! Handles requests with the replicated state and the master's memory.
//!
//! `routing.rs` turns each record into a command or a read, [`queries`] answers the reads, and
//! `replies.rs` sends the results.

mod backups;
mod clock_upkeep;
mod collection_upkeep;
pub mod explain;
mod keeper_requests;
mod lock_requests;
mod member_requests;
pub mod queries;
pub mod query_context;
mod questions;
mod relay_requests;
mod replies;
mod ring_requests;
mod roster_upkeep;
mod routing;
mod secret_requests;
mod vetting;
mod zones;
