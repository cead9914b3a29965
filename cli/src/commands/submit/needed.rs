//! Finds the jobs that `--after` and `job:` refer to. Contacts the cluster only if necessary.

use proto::ids::JobId;
use remuda::Uuid;
use remuda::blocking::Cluster;

use crate::commands::connect::cluster;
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
    pub(super) job: Uuid,
    /// The job that `job` retries, or `job` itself.
    pub(super) original: Uuid,
}

/// The cluster, and the jobs of the file that is being read.
#[derive(Debug)]
pub(super) struct Finder<'a> {
    cluster_args: &'a ClusterArgs,
    cluster: Option<Cluster>,
    /// The names of the file's jobs.
    pub(super) names: Vec<String>,
    /// The number of the file's jobs that precede the current one.
    pub(super) above: usize,
}

impl<'a> Finder<'a> {
    pub(super) fn new(cluster_args: &'a ClusterArgs) -> Finder<'a> {
        Finder { cluster_args, cluster: None, names: Vec::new(), above: 0 }
    }

    pub(super) fn cluster(&mut self) -> Result<&Cluster, Failure> {
        let cluster = self.cluster.take().map_or_else(|| cluster(self.cluster_args), Ok)?;
        Ok(self.cluster.insert(cluster))
    }

    pub(super) fn find(&mut self, text: &str) -> Result<Needed, Failure> {
        let text = text.strip_prefix("job:").unwrap_or(text);
        if text.is_empty() {
            return Err(Failure::usage("the name of the job to wait for is empty"));
        }
        let (above, below) = self.names.split_at(self.above);
        let at = above.iter().rposition(|name| name == text || text == "last");
        if let Some(job) = at.map(placeholder) {
            return Ok(Needed { job, original: job });
        }
        if below.iter().any(|name| name == text) {
            return Err(Failure::usage(format!(
                "job {text} must stand above the job that needs it"
            )));
        }
        let cluster = self.cluster()?;
        let found = cluster.job(text)?.status()?;
        let original = found.retry_of.filter(|it| cluster.job_with_id(*it).status().is_ok());
        Ok(Needed { job: found.job, original: original.unwrap_or(found.job) })
    }

    /// Replaces the placeholders in a text by the names of the file's jobs.
    pub(super) fn label(&self, text: &mut String) {
        let rest = text.strip_prefix("job:").unwrap_or(text);
        let job = rest.split('/').next().unwrap_or_default();
        if let Some(name) = job.parse().ok().and_then(position).and_then(|at| self.names.get(at)) {
            *text = text.replacen(job, name, 1);
        }
    }
}

fn placeholder(position: usize) -> Uuid {
    Uuid::from_u128(FIRST_PLACEHOLDER + position as u128)
}
