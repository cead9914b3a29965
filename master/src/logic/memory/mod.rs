//! The soft state of one master, mostly of the leader: leases, reports, probes and open requests.
//!
//! It is lost with the process, and the peers then repeat their requests. It may read the replicated
//! state, and changes that only by proposing commands.

pub(crate) mod assignments;
pub(crate) mod backpressure;
pub(crate) mod balance;
pub(crate) mod feeds;
pub(crate) mod frames;
pub(crate) mod leases;
pub(crate) mod lock_watch;
pub(crate) mod members;
pub(crate) mod open_queries;
pub(crate) mod probes;
pub(crate) mod relay;
pub(crate) mod reply_target;
pub(crate) mod room_claims;
pub(crate) mod segment_copies;
pub(crate) mod shortage;
pub(crate) mod stop_watch;
pub(crate) mod stopped_workers;
pub(crate) mod storage_watch;
pub(crate) mod unresponsive;
pub(crate) mod upload_holds;
pub(crate) mod windows;
