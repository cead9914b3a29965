//! Checkers for the guarantees that must hold in every simulated run, under any fault.
//!
//! The world passes its observations to each checker, which returns a `Violation` with the broken
//! guarantee and the evidence. `history` and `leaders` check consensus, `transfers` the bank,
//! `jobs`, `attempts`, `dispatches` and `order` the execution of jobs, `blocks` storage, `linear`
//! the registers, `locks` the named locks, `revocations` the keys, and `events` the events.

pub(crate) mod attempts;
pub(crate) mod blocks;
pub(crate) mod dispatches;
pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod jobs;
pub(crate) mod leaders;
pub mod linear;
pub(crate) mod locks;
pub(crate) mod names;
pub(crate) mod order;
pub(crate) mod preemption;
pub(crate) mod privacy;
pub(crate) mod revocations;
pub(crate) mod secrets;
pub(crate) mod sizes;
pub(crate) mod transfers;
mod violation;

pub(crate) use self::violation::{Violation, check};
