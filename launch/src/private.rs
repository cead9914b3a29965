//! The private cluster of `remuda run`: servers that all runs on a machine share, and a worker for each run.
//!
//! The servers are a `remuda dev` that no registry lists. Each run and its worker hold a shared lock on the file `users`.
//! After an idle time their supervisor takes that lock, stops them, and removes their data.

mod own_worker;
mod servers;

pub use self::own_worker::{OwnWorker, WORKER_ENTRY, worker_main};
pub use self::servers::{SERVERS_ENTRY, Servers, WORKER_PREFIX, servers_main};
