//! The decision logic of a master. It has no sockets, clock, threads or randomness of its own.
//!
//! [`replicated`] is the state on which all masters agree, and `memory` is what only this process
//! remembers. [`requests`] works with both. [`Master`] owns them, and takes the events.

mod effects;
mod master;
mod memory;
pub mod replicated;
pub mod requests;

pub use self::effects::{Effect, Event, MasterParams};
pub use self::master::Master;
pub use self::memory::leases::LEASE;
