//! A deterministic simulator for whole clusters, and helpers for tests with real processes.
//!
//! [`runs`] runs seeds. `world` connects machines, network and disks in one thread under virtual
//! time, and `process` wraps the production logic of each tier. `faults` injects failures,
//! `workload` plays the users, `checkers` verifies the invariants, and [`report`] counts what
//! happened. The simulator does not cover libzmq, the kernel or real disks; the tests with real
//! processes do.

mod access;
mod bank;
mod checkers;
mod complaints;
mod delivery;
mod event_queue;
mod faults;
pub mod fuzz;
mod inboxes;
pub mod injected_bugs;
pub mod kind;
pub mod length;
mod lone_master;
mod machine;
pub mod needs;
mod network;
mod pipeline;
pub(crate) mod plans;
mod process;
mod random;
pub mod registers;
pub mod report;
pub mod runs;
pub mod scenarios;
pub mod story;
pub mod trace;
pub mod wait;
mod workload;
mod world;
pub mod years;

pub use crate::checkers::linear;
pub use crate::needs::{Need, has};
