//! Tests `remuda run`, on this machine and on clusters.

mod attributes;
mod boundary;
mod changes;
mod cluster;
mod leaks;
mod lesser_workers;
mod local;
mod machines;
mod odd_names;
mod project;
mod random_changes;
