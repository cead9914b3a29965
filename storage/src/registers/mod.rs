//! Durable storage for this node's registers: one log with group commit, which is rewritten when
//! most of it is obsolete.
//!
//! - `record.rs` defines the record format, and `log.rs` appends records and scans them after a
//!   crash.
//! - [`store`] commits changes in groups, and compacts the log with `rewrite.rs`.
//! - [`thread`] runs the store on its own thread.
//!
//! All I/O goes through [`node::files::Files`]. [`crate::logic`] decides which changes are allowed,
//! and answers reads from its own copy of the durable state. See
//! `docs/internals/decisions/storage/registers.md` for the protocol.

mod log;
mod marker;
mod record;
mod rewrite;
pub mod store;
pub mod thread;
