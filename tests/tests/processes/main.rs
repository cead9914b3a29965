//! Tests whole clusters of real processes, with the binary that users run, real sockets, real disks
//! and real kills.
//!
//! These tests cover behaviour that the simulator cannot see: processes start, find each other, die
//! and restart. They wait for expected events and do not rely on timing.

mod addresses;
mod arguments;
mod bad_files;
mod both_ways;
mod changes;
mod cli;
mod client_api;
mod closed;
mod closed_site;
mod cluster;
mod coordination;
mod counters;
mod counting;
mod crashes;
mod cutoff;
mod demo;
mod descriptors;
mod disks;
mod explain;
mod failover;
mod failover_rules;
mod failover_storage;
mod faults;
mod files;
mod flows;
mod garbage;
mod groups;
mod hostile;
mod images;
mod inputs;
mod islands;
mod jobs;
mod joining;
mod lifecycle;
mod live;
mod load;
mod locality;
mod manual;
mod merging;
mod mount;
mod names;
mod outputs;
mod owners;
mod per_task_inputs;
mod phases;
mod ports;
mod recovery;
mod registers;
mod released;
mod resources;
mod shell;
mod small_disk;
mod strangers;
mod submit;
mod surroundings;
mod sweeps;
mod sync;
mod takeover;
mod third_party;
mod user_files;
mod watch;
mod work;
