//! The private clusters of `remuda run`, which no registry lists. Each run has its own worker.
//!
//! A run of items has its own servers, whose data goes with it. The flows of a project share a `remuda dev`,
//! which ends after an idle time and keeps its data.

mod own_servers;
mod own_worker;
mod servers;
mod users;

pub use self::own_servers::{OWN_SERVERS_ENTRY, OwnServers, own_servers_main};
pub use self::own_worker::{OwnWorker, WORKER_ENTRY, worker_main};
pub use self::servers::{SERVERS_ENTRY, Servers, servers_main};
