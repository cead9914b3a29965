//! Decisions without sockets, clock or threads, the same under the simulator.

pub mod backoff;
pub mod calls;
pub mod counters;
pub mod explanations;
pub mod following;
pub mod masters;
pub mod network;
mod outgoing;
pub mod peers;
pub mod ranges;
pub mod refusal;
pub mod sessions;
pub mod updates;
