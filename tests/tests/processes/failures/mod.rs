//! Tests clusters whose processes, disks and networks fail.

pub(crate) mod crashes;
pub(crate) mod cutoff;
pub(crate) mod disks;
pub(crate) mod failover;
pub(crate) mod failover_rules;
pub(crate) mod failover_storage;
pub(crate) mod faults;
pub(crate) mod invalid_messages;
pub(crate) mod load;
pub(crate) mod outages;
pub(crate) mod recovery;
pub(crate) mod sync;
pub(crate) mod takeover;
