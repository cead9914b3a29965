//! Finds the jobs that `--after` and `job:` refer to. Contacts the cluster only if necessary.

use client::Client;
use client::logic::jobs::JobSelector;
use proto::ids::JobId;

use crate::commands::connect::{OrFail, connect};
use crate::commands::jobs::selector;
use crate::failure::Failure;
use crate::flags::ClusterArgs;

/// The base of placeholder UUIDs. Until a job from a file is submitted, its UUID is this plus its
/// position.
const FIRST_PLACEHOLDER: u128 = u128::MAX << 32;

/// Returns the position in the file that a placeholder stands for.
pub(super) fn position(job: JobId) -> Option<usize> {
    job.0.checked_sub(FIRST_PLACEHOLDER).map(|at| at as usize)
}

/// A job that a flag refers to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Needed {
    /// The job itself. For a name, this is the newest job with that name.
    pub(super) job: JobId,
    /// The job that `job` retries, or `job` itself.
    pub(super) original: JobId,
}

/// The cluster, and the jobs of the file that is being read.
#[derive(Debug)]
pub(super) struct Cluster<'a> {
    cluster_args: &'a ClusterArgs,
    client: Option<Client>,
    /// The names of the file's jobs.
    pub(super) names: Vec<String>,
    /// The number of the file's jobs that precede the current one.
    pub(super) above: usize,
}

impl<'a> Cluster<'a> {
    pub(super) fn new(cluster_args: &'a ClusterArgs) -> Cluster<'a> {
        Cluster { cluster_args, client: None, names: Vec::new(), above: 0 }
    }

    pub(super) fn client(&mut self) -> Result<&mut Client, Failure> {
        let client = self.client.take().map_or_else(|| connect(self.cluster_args), Ok)?;
        Ok(self.client.insert(client))
    }

    pub(super) fn find(&mut self, text: &str) -> Result<Needed, Failure> {
        let text = text.strip_prefix("job:").unwrap_or(text);
        if text.is_empty() {
            return Err(Failure::usage("the name of the job to wait for is empty"));
        }
        let (above, below) = self.names.split_at(self.above);
        let at = above.iter().rposition(|name| name == text || text == "last");
        if let Some(job) = at.map(|at| JobId(FIRST_PLACEHOLDER + at as u128)) {
            return Ok(Needed { job, original: job });
        }
        if below.iter().any(|name| name == text) {
            return Err(Failure::usage(format!(
                "job {text} must stand above the job that needs it"
            )));
        }
        let client = self.client()?;
        let found = client.status(selector(text)).or_fail()?;
        let original = found.retry_of.filter(|it| client.status(JobSelector::Id(*it)).is_ok());
        Ok(Needed { job: found.job, original: original.unwrap_or(found.job) })
    }

    /// Returns a job's UUID, or its name if it is a job of the file.
    pub(super) fn label(&self, job: JobId) -> String {
        position(job).and_then(|at| self.names.get(at).cloned()).unwrap_or_else(|| job.to_string())
    }
}
