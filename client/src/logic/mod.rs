//! The client's state machines. They use no sockets, clock or threads, so they also run in the
//! simulator.
//!
//! [`session`] sends the requests of [`jobs`] to the masters; [`answers`] and [`rings`] decode the
//! replies. [`transfer`] stores and fetches the blocks that [`files`] computes, and runs the
//! operations of [`registers`], on the nodes that [`ring_view`] selects. [`client`] joins a session
//! and a transfer. [`explain`] and [`live`] encode and decode direct queries to nodes.
//! [`check`] finds the blocks that names and jobs need, with `references.rs`, and tells which are missing.
//! `whole.rs` decides which outcome counts for each task of a job with retries.

pub mod answers;
pub mod check;
pub mod client;
pub mod demand;
pub mod explain;
mod fields;
pub mod files;
pub mod jobs;
pub mod live;
pub mod lock;
pub(crate) mod references;
pub mod registers;
pub mod ring_progress;
pub mod ring_view;
pub mod rings;
pub mod session;
pub mod transfer;
pub(crate) mod whole;
