//! The commands that change a submitted job: `hold`, `release`, `priority` and `forget`.

use client::logic::jobs::Change;
use proto::messages::owner::JobRank;

use super::connect::{OrFail, connect};
use super::jobs::{awaited, one, selector, show, show_waiting};
use crate::failure::Failure;
use crate::flags::{ChangeJob, Forget, OutputArgs, Priority};

/// Runs `remuda hold`.
pub(super) fn hold(flags: &ChangeJob) -> Result<(), Failure> {
    change(&flags.job, Change::Hold, &flags.listing)
}

/// Runs `remuda release`.
pub(super) fn release(flags: &ChangeJob) -> Result<(), Failure> {
    change(&flags.job, Change::Release, &flags.listing)
}

/// Runs `remuda priority`.
pub(super) fn priority(flags: &Priority) -> Result<(), Failure> {
    if flags.across_owners {
        let client = connect(&flags.listing.cluster_args)?;
        if client.credentials().is_some() {
            let job_uuid = one(&client, &selector(&flags.job))?.to_wire();
            let rank = JobRank { job_uuid, rank: flags.priority, ..JobRank::default() };
            client.ask(&rank, &[]).or_fail()?;
        }
    }
    change(&flags.job, Change::Priority(flags.priority), &flags.listing)
}

/// Runs `remuda forget`.
pub(super) fn forget(flags: &Forget) -> Result<(), Failure> {
    change(&flags.job, Change::Forget, &flags.listing)
}

/// Changes a job and prints its new state.
fn change(job: &str, change: Change, flags: &OutputArgs) -> Result<(), Failure> {
    let client = connect(&flags.cluster_args)?;
    let job = one(&client, &selector(job))?;
    let changed = client.change(job, change).or_fail()?;
    if flags.json {
        return show(&changed, true);
    }
    show_waiting(&changed, &awaited(&client, &changed)?)
}
