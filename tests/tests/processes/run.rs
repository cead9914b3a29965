//! Tests `remuda run`, on this machine and on clusters.

mod attributes;
mod cluster;
mod leaks;
mod local;
mod machines;
mod odd_names;
mod project;
mod unsent;
