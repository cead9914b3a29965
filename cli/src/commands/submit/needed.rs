//! Finds the jobs that `--after` and `job:` refer to, and imports remote data and software. Contacts
//! the cluster only if necessary.

use proto::ids::{FileId, JobId};
use remuda::blocking::Cluster;
use remuda::remote::{Import, Transfers};
use remuda::{Source, Uuid};
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::flags::ClusterArgs;
use terminal::output::progress::RemoteBar;

use crate::flags::Submit;

/// The base of placeholder UUIDs. Until a job from a file is submitted, or an import is done, its UUID
/// is this plus its position.
const FIRST_PLACEHOLDER: u128 = u128::MAX << 32;

/// Returns the position that a placeholder stands for.
pub(super) fn position(uuid: u128) -> Option<usize> {
    uuid.checked_sub(FIRST_PLACEHOLDER).map(|at| at as usize)
}

/// A job that a flag refers to.
#[derive(Clone, Copy, Debug)]
pub(super) struct Needed {
    /// The job itself. For a name, this is the first job of the whole.
    pub(super) job: Uuid,
    /// The job that `job` retries, or `job` itself.
    pub(super) original: Uuid,
    pub(super) newest_retry: Option<Uuid>,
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
    /// The imports of all jobs, each with its number of replicas and its priority.
    imports: Vec<(Import, u8, i32)>,
}

impl<'a> Finder<'a> {
    pub(super) fn new(cluster_args: &'a ClusterArgs) -> Finder<'a> {
        Finder { cluster_args, cluster: None, names: Vec::new(), above: 0, imports: Vec::new() }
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
            return Ok(Needed { job, original: job, newest_retry: None });
        }
        if below.iter().any(|name| name == text) {
            return Err(Failure::usage(format!(
                "job {text} must stand above the job that needs it"
            )));
        }
        let cluster = self.cluster()?;
        let found = cluster.job_to_use(text)?.status()?;
        let original = found.retry_of.filter(|it| cluster.job_with_id(*it).status().is_ok());
        Ok(Needed {
            job: found.job,
            original: original.unwrap_or(found.job),
            newest_retry: found.retries.last().copied(),
        })
    }

    /// Returns a placeholder for the result of an import.
    pub(super) fn import_later(&mut self, import: Import, flags: &Submit) -> Source {
        let wanted = (import, flags.replicas.unwrap_or(0), flags.priority.unwrap_or(0));
        let at = self.imports.iter().position(|it| *it == wanted).unwrap_or(self.imports.len());
        self.imports.extend((at == self.imports.len()).then_some(wanted));
        Source::file(placeholder(at))
    }

    /// Carries out the imports. Returns their files by position.
    pub(super) fn import(&mut self) -> Result<Vec<FileId>, Failure> {
        let (imports, cluster) = (std::mem::take(&mut self.imports), self.cluster()?);
        let run = |(import, replica_count, priority)| {
            let mut bar = RemoteBar::default();
            let mut transfers = Transfers::new(cluster, replica_count, &mut bar);
            transfers.priority = priority;
            Ok(transfers.import(&import, None)?.file)
        };
        imports.into_iter().map(run).collect()
    }

    /// Replaces the placeholders in a text by imports, and by the names of the file's jobs.
    pub(super) fn label(&self, text: &mut String) {
        for (at, (import, ..)) in self.imports.iter().enumerate() {
            *text = text.replace(
                &format!("file:{}", placeholder(at)),
                import.to_string().trim_end_matches('/'),
            );
        }
        let rest = text.strip_prefix("job:").unwrap_or(text);
        let job = rest.split('/').next().unwrap_or_default();
        if let Some(name) =
            job.parse().ok().and_then(|it: JobId| position(it.0)).and_then(|at| self.names.get(at))
        {
            *text = text.replacen(job, name, 1);
        }
    }
}

fn placeholder(position: usize) -> Uuid {
    Uuid::from_u128(FIRST_PLACEHOLDER + position as u128)
}
