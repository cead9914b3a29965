//! Tests whole clusters of real processes, with the binary that users run, real sockets, real disks
//! and real kills.
//!
//! These tests cover behaviour that the simulator cannot see: processes start, find each other, die
//! and restart. They wait for expected events and do not rely on timing.

mod access;
mod chaos;
mod cli;
mod deployment;
mod failures;
mod flows;
mod interfaces;
mod jobs;
mod life;
mod machines;
mod released;
mod run;
mod stored;
mod submission;
mod support;
mod tasks;
