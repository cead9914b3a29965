//! Says what the observer of a task watches, and keeps what the observed tasks of a job share.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use proto::description::Start;
use proto::flow;
use proto::ids::JobId;
use proto::mirror::RawPath;
use proto::reads::{Read, State, Subject, Trace};

use crate::logic::job::JobSpec;
use crate::spawn::{Scope, Spawner};

/// The folder of the paths that the worker gives to conda and to tasks with checkpoints.
const STABLE_ROOT: &str = "/remuda";

/// The most jobs that are remembered.
const JOBS: usize = 64;

/// What the observed tasks of one job share on this worker.
#[derive(Debug, Default)]
struct ObservedJob {
    /// The reads of the first one that has succeeded.
    first_reads: Option<Arc<BTreeSet<Read>>>,
    obstacle: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Observations {
    /// The [`State::Variables`] that tasks inherit from this worker.
    pub(crate) variables: State,
    jobs: Mutex<BTreeMap<JobId, ObservedJob>>,
}

impl Observations {
    pub(crate) fn new(inherited: impl Iterator<Item = (OsString, OsString)>) -> Observations {
        Observations {
            variables: client::reads::state_of_variables(inherited),
            jobs: Mutex::default(),
        }
    }

    fn with_job<T>(&self, job: JobId, change: impl FnOnce(&mut ObservedJob) -> T) -> T {
        let mut jobs = self.jobs.lock();
        if jobs.len() == JOBS && !jobs.contains_key(&job) {
            jobs.pop_first();
        }
        change(jobs.entry(job).or_default())
    }

    /// Returns what has kept an earlier task of the job from running under an observer.
    pub(crate) fn obstacle(&self, job: JobId) -> Option<String> {
        self.jobs.lock().get(&job)?.obstacle.clone()
    }

    pub(crate) fn add_obstacle(&self, job: JobId, obstacle: String) {
        self.with_job(job, |known| known.obstacle = Some(obstacle));
    }

    /// Returns the read of the variables that a job's tasks inherit.
    pub(crate) fn read_of_variables(&self, spec: &JobSpec) -> Read {
        let mut state = self.variables.clone();
        if let State::Variables(variables) = &mut state {
            let own = spec.description.environment.iter().map(|(name, _)| name);
            let own = own.chain(spec.options.byte_variables.iter().map(|(name, _)| name));
            variables.extend(own.chain(&spec.options.secrets).map(|name| (name.clone(), None)));
        }
        Read { subject: Subject::Variables, state }
    }

    /// Encodes the two parts of a trace. The first has the reads that the job's first task had too.
    pub(crate) fn encode(&self, job: JobId, mut trace: Trace) -> [Vec<u8>; 2] {
        let mut shared = Trace::default();
        if !trace.reads.is_empty() {
            let first = |known: &mut ObservedJob| {
                known.first_reads.get_or_insert_with(|| trace.reads.clone().into()).clone()
            };
            let first_reads = self.with_job(job, first);
            (shared.reads, trace.reads) =
                trace.reads.into_iter().partition(|read| first_reads.contains(read));
        }
        [flow::encode(&shared), flow::encode(&trace)]
    }
}

/// Returns what counts for a job's tasks, apart from the worker's `PATH`.
fn scope_of(spec: &JobSpec, spawner: &Spawner) -> Scope {
    let provided =
        [spawner.folder().parent(), spawner.temporary().link(), Some(Path::new(STABLE_ROOT))];
    let mut scope = Scope {
        provided: provided.into_iter().flatten().map(RawPath::of).collect(),
        ..Scope::default()
    };
    if spec.options.has_image {
        let mut shared = Vec::new();
        if let Start::InPlace(folder) = &spec.options.start {
            let folder = RawPath::from(folder.clone());
            shared.extend(folder.canonicalize().map(RawPath));
            shared.push(folder);
        }
        scope.only_below = Some(shared);
    }
    scope
}

/// Returns what counts for a command. `search_path` is the worker's `PATH`.
pub(crate) fn scope_of_command(
    spec: &JobSpec,
    spawner: &Spawner,
    search_path: Option<&OsString>,
) -> Scope {
    let mut scope = scope_of(spec, spawner);
    if !spec.options.has_image
        && spec.description.environment.iter().all(|(name, _)| name != "PATH")
    {
        scope.search_path = RawPath::of(search_path.cloned().unwrap_or_default());
    }
    scope
}

/// Returns what counts for calls. Their uploads count by the entries that they read, also in an image.
pub(crate) fn scope_of_calls(spec: &JobSpec, spawner: &Spawner) -> Scope {
    let mut scope = Scope { has_log: true, ..scope_of(spec, spawner) };
    if let Some(shared) = &mut scope.only_below {
        shared.extend(scope.provided.iter().cloned());
    }
    scope
}
