//! Commands that change the nodes of a cluster, and back it up.

pub(super) mod backup;
pub(super) mod cluster;
pub(super) mod config;
pub(super) mod drain;
pub(super) mod founders;
pub(super) mod masters;
pub(super) mod nodes;
pub(super) mod read_backup;
pub(super) mod ring;
pub(super) mod ring_change;
pub(super) mod secure;
pub(super) mod setting;
