//! Tests that combine several parts of the crate.
//!
//! `cluster` runs members on one thread, with the disks of `fake_disk` and the state machine of
//! `ledger`. `replication`, `members`, `snapshots` and `space` test such clusters. `log` and `disk`
//! test the on-disk state under crashes and damage.

mod cluster;
mod disk;
mod ledger;
mod log;
mod members;
mod replication;
mod snapshots;
mod space;
