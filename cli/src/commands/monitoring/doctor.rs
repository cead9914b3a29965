//! `remuda doctor`: tries the whole way on every machine, and prints each finding with its remedy.

mod local;

use remuda::view::{Diagnosis, Finding};
use terminal::connect::cluster;
use terminal::failure::Failure;

use crate::flags::Doctor;

/// Runs `remuda doctor`.
pub(crate) fn run(flags: &Doctor) -> Result<(), Failure> {
    let cluster_args = &flags.listing.cluster_args;
    let diagnosis: Diagnosis = match flags.local {
        true => local::check(cluster_args)?.into_iter().map(Finding::from).collect(),
        false => cluster(cluster_args)?.diagnose()?,
    };
    terminal::diagnosis::print(&diagnosis, flags.listing.json)
}
