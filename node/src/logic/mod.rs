//! State machines without sockets, clocks or threads, which run unchanged in the simulator.
//!
//! [`network`] defines the effects and events that a tier exchanges with the network. [`sessions`]
//! implements them, packs records with `outgoing` and updates [`counters`]. [`calls`] retries
//! requests with [`backoff`] and interprets each [`refusal`]. [`updates`] and [`following`] publish
//! and follow telemetry. [`access`] is the copy of the access list. The remaining modules are helpers that several tiers share.

pub mod access;
pub mod backoff;
pub mod calls;
pub mod counters;
pub mod disk_forecast;
pub mod explanations;
pub mod following;
pub mod masters;
pub mod network;
pub mod numbering;
mod outgoing;
pub mod pace;
pub mod peers;
pub mod range_set;
pub mod ranges;
pub mod refusal;
pub mod sessions;
pub mod updates;
