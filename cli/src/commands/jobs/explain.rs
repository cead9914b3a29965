//! `remuda explain`: prints why a job or task is in its state, and what to do.

use terminal::connect::{cluster, job_to_read};
use terminal::failure::Failure;
use terminal::output::{self, json};

use crate::flags::Explain;

/// Runs `remuda explain`.
pub(crate) fn run(flags: &Explain) -> Result<(), Failure> {
    let found =
        job_to_read(&cluster(&flags.listing.cluster_args)?, &flags.job)?.explain(flags.task)?;
    if flags.listing.json { json::print(&found) } else { output::print(&found.to_string()) }
}
