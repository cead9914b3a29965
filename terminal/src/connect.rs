//! Connects to the cluster that the user selected.

use std::sync::OnceLock;

use client::find::{ClusterAddresses, ClusterLookup};
use client::{Client, ClientError, Code};
use remuda::admin::keys::TIMEOUT;
use remuda::blocking::Cluster;
use remuda::blocking::Job;
use remuda::flags::ClusterArgs;

use crate::failure::Failure;
use crate::output;

/// The cluster that stands for a backup, in `remuda cluster read`.
static STAND_IN: OnceLock<Cluster> = OnceLock::new();

/// Makes the commands of this process use `cluster`.
pub fn use_only(cluster: Cluster) {
    STAND_IN.get_or_init(|| cluster);
}

/// Connects to the selected cluster.
pub fn cluster(place: &ClusterArgs) -> remuda::Result<Cluster> {
    if let Some(cluster) = STAND_IN.get() {
        return Ok(cluster.clone());
    }
    node::log::show_notes(|text| output::note(Code::Waiting, text));
    Ok(Cluster::at(find(place)?.addresses)?.with_timeout(TIMEOUT.to_std()))
}

/// Returns a client of the selected cluster, for the requests that crate `remuda` does not have.
pub fn connect(place: &ClusterArgs) -> Result<Client, Failure> {
    Ok(cluster(place)?.client().with_replicas(0))
}

/// Locates the selected cluster without contacting it.
pub fn find(place: &ClusterArgs) -> remuda::Result<ClusterAddresses> {
    let lookup = ClusterLookup::of_process(place.cluster.clone());
    let found = lookup.find()?;
    output::notes(Code::ChosenCluster, lookup.note(&found));
    Ok(found)
}

/// An extension trait that converts client errors to failures.
pub trait OrFail<T> {
    /// Converts the error to a failure with an exit code.
    fn or_fail(self) -> Result<T, Failure>;
}

impl<T> OrFail<T> for Result<T, ClientError> {
    fn or_fail(self) -> Result<T, Failure> {
        Ok(self.map_err(remuda::Error::from)?)
    }
}

/// Finds a job to change or wait for, and says so if it is somebody else's namesake.
pub fn job_to_change(cluster: &Cluster, text: &str) -> remuda::Result<Job> {
    let job = cluster.job(text)?;
    crate::output::notes(Code::OtherOwner, job.owner_note()?);
    Ok(job)
}

/// Finds a job whose tasks are to be shown, and says so if it is only a retry.
pub fn job_to_read(cluster: &Cluster, text: &str) -> Result<Job, Failure> {
    let job = cluster.job(text)?;
    crate::output::notes(Code::PartOfJob, job.part_note()?);
    Ok(job)
}
