//! The resources that all runtimes of a worker share.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use client::Client;
use node::clock::Clock;
use parking_lot::Mutex;
use proto::description::{MACHINE_CREDENTIALS_VARIABLE, TRANSFER_TIMEOUT_VARIABLE};
use proto::ids::{Incarnation, JobId, NodeId};
use proto::messages::part::JobTrouble;
use proto::status::Cause;
use proto::time::{Duration, Instant};

use super::attachment::Attachment;
use super::calls::pool::Pool;
use super::cancel::Cancel;
use super::error::RunError;
use super::mirrors::views::Views;
use super::outputs::delivery::Delivery;
use super::outputs::leftovers::WarnedJobs;
use super::outputs::storage_view::StorageView;
use super::outputs::uploads::Uploads;
use super::process::observation::Observations;
use super::process::overlap::Contact;
use super::process::secrets::SecretCache;
use super::process::software::{Software, Wish};
use super::process::startup::Startup;
use super::task::{Ending, Task};
use crate::disk_space::LastCensus;
use crate::inputs::Inputs;
use crate::inputs::other_jobs::ReadJobs;
use crate::logic::job::JobSpec;
use crate::running::Running;
use crate::secrets::Secrets;
use crate::spawn::Spawner;
use crate::spawn::people::{Identity, People};

/// The least time between two reports of a job's trouble. Each is an entry in the masters' log.
const TROUBLE_INTERVAL: Duration = Duration::from_secs(60);

/// The environment variables that tasks inherit from the worker. Programs from environment modules
/// need the fifth, and a batch system assigns GPUs through the rest.
pub(super) const INHERITED: [&str; 10] = [
    "PATH",
    "HOME",
    "LANG",
    "TZ",
    "LD_LIBRARY_PATH",
    "CUDA_DEVICE_ORDER",
    "CUDA_VISIBLE_DEVICES",
    "ROCR_VISIBLE_DEVICES",
    "HIP_VISIBLE_DEVICES",
    "GPU_DEVICE_ORDINAL",
];

fn usual_variables() -> impl Iterator<Item = (OsString, OsString)> {
    INHERITED.into_iter().filter_map(|name| Some((name.into(), std::env::var_os(name)?)))
}

/// The services that the runtimes of all slots share.
#[derive(Clone, Debug)]
pub struct RuntimeContext {
    /// The worker's clock.
    pub clock: Clock,
    /// The idle interpreters. They must be dropped before the fields below.
    pub interpreters: Pool,
    /// The folder of the worker's executable, which tasks may want to call.
    pub programs: Option<PathBuf>,
    /// A folder with a copy of that executable, if the user of tasks cannot run the original.
    pub(crate) program_copy: Option<PathBuf>,
    /// The environment variables that describe the user of tasks.
    pub account: Vec<(&'static str, OsString)>,
    /// The starter of processes.
    pub spawner: Spawner,
    /// The client for storage and the masters.
    pub client: Arc<Client>,
    /// The list of running tasks.
    pub running: Running,
    /// The uploads that go on behind the slots.
    pub(crate) uploads: Uploads,
    pub(crate) storage: Arc<StorageView>,
    pub(crate) contact: Arc<Contact>,
    pub(super) read_jobs: Arc<ReadJobs>,
    pub(super) census: Arc<LastCensus>,
    pub(super) warned_jobs: WarnedJobs,
    pub(crate) views: Arc<Views>,
    /// Set if the worker is a child of `remuda run`.
    pub(crate) attachment: Option<Arc<Attachment>>,
    /// The provider of the tasks' inputs.
    pub inputs: Inputs,
    /// The comma-separated addresses of the masters, for tasks that act as clients.
    cluster: Arc<Mutex<String>>,
    /// The worker's UUID and incarnation; zero if no requests are made in its name.
    pub worker: (NodeId, Incarnation),
    /// The time at which the worker stops by itself.
    pub(crate) leaves_at: Option<Instant>,
    pub(crate) people: People,
    /// True if tasks run as their owner's system user, who has a home.
    pub(super) is_system_user: bool,
    /// The worker's environment variables that tasks get in addition to the usual ones.
    pub inherited: Vec<(OsString, OsString)>,
    pub(super) observations: Arc<Observations>,
    /// The further variables for the tasks of transfers.
    pub(super) for_transfers: Vec<(OsString, OsString)>,
    secrets: SecretCache,
    /// The reason why the current owner's tasks cannot run here.
    user_fault: Option<String>,
    /// The low bits of the last job that could not start here.
    last_unfit: Arc<AtomicU64>,
    /// The jobs whose trouble the masters were told lately, and when.
    told: Arc<Mutex<BTreeMap<JobId, Instant>>>,
}

impl RuntimeContext {
    /// Creates the shared services for a cluster with masters at these addresses.
    #[must_use]
    pub fn new(
        clock: Clock,
        spawner: Spawner,
        client: Arc<Client>,
        inputs: Inputs,
        masters: &[String],
    ) -> RuntimeContext {
        let running = Running::default();
        let cluster = Arc::new(Mutex::new(masters.join(",")));
        let worker = (NodeId(0), Incarnation(0));
        let program = std::env::current_exe().ok();
        let programs = program.and_then(|program| Some(program.parent()?.to_owned()));
        let interpreters = Pool::default();
        RuntimeContext {
            clock,
            interpreters,
            programs,
            program_copy: None,
            account: crate::spawn::account::variables(spawner.user().map(|user| user.uid)),
            leaves_at: None,
            people: People::default(),
            is_system_user: false,
            inherited: Vec::new(),
            observations: Arc::new(Observations::new(usual_variables())),
            for_transfers: Vec::new(),
            secrets: SecretCache::default(),
            user_fault: None,
            last_unfit: Arc::default(),
            told: Arc::default(),
            contact: Arc::default(),
            read_jobs: Arc::default(),
            census: Arc::default(),
            views: Arc::new(Views::new(clock, client.clone(), spawner.folder())),
            warned_jobs: WarnedJobs::default(),
            attachment: None,
            storage: Arc::new(StorageView::new(clock, &client)),
            spawner,
            client,
            running,
            uploads: Uploads::new(0, std::task::Waker::noop().clone()),
            inputs,
            cluster,
            worker,
        }
    }

    /// Returns true if an attempt was cancelled, and the worker has the time to store its outputs. Nobody
    /// reads the half of a transfer.
    pub(super) fn stores_remains(&self, ending: &Ending, task: &Task<'_>, cancel: &Cancel) -> bool {
        let is_soon = |end| end <= self.clock.now() + task.spec.options.warning_time();
        ending.cause == Cause::Cancelled
            && !task.spec.options.is_transfer
            && !cancel.is_stopping()
            && !self.leaves_at.is_some_and(is_soon)
    }

    /// Returns an empty delivery for the outputs of a task.
    pub(super) fn delivery(&self, task: &Task<'_>) -> Delivery {
        Delivery::new(self.storage.clone(), task.id(), task.spec.description.output_replicas())
    }

    /// Returns the home folder of the user of tasks, if they have one of their own.
    pub(super) fn home(&self) -> Option<PathBuf> {
        let of_account = self.account.iter().find(|(name, _)| *name == "HOME");
        let of_account = of_account.map(|(_, home)| PathBuf::from(home));
        match self.spawner.user() {
            None => std::env::var_os("HOME").map(PathBuf::from).or(of_account),
            Some(_) if self.is_system_user => of_account,
            // The worker's home belongs to another user.
            Some(_) => None,
        }
    }

    pub(super) fn cluster(&self) -> String {
        self.cluster.lock().clone()
    }

    /// Gives later tasks and the worker's client these masters. Another order of the same ones changes nothing.
    pub(crate) fn learn_masters(&self, masters: &[String]) {
        let mut known = self.cluster.lock();
        if !masters.iter().all(|new| known.split(',').any(|address| address == new)) {
            *known = masters.join(",");
            self.client.learn_masters(&known);
        }
    }

    /// Tells the users of the tasks that have had most of the worker's time, which now ends.
    pub(crate) fn tell_of_long_tasks(&self, worker_time: Duration) {
        for task in self.running.list() {
            let ran = Duration(node::clock::time_of_day().0.saturating_sub(task.start_unix_us));
            if ran.times(2) > worker_time && !task.has_checkpoints {
                self.tell_trouble(
                    task.job,
                    &format!(
                        "a task had run for {} when its worker's time ran out; it starts anew, \
                         and may need --checkpoint, or a longer --time of the pool",
                        node::display::span(ran)
                    ),
                );
            }
        }
    }

    /// Gives tasks all variables of this process but Remuda's own.
    pub(crate) fn inherit_variables(&mut self) {
        let is_own = |name: &[u8]| name.starts_with(b"REMUDA_") || name.starts_with(b"_REMUDA_");
        self.inherited =
            std::env::vars_os().filter(|(name, _)| !is_own(name.as_encoded_bytes())).collect();
        self.observations = Arc::new(Observations::new(self.inherited.iter().cloned()));
    }

    /// Gives transfers this machine's proxies and certificates, and the worker's settings.
    pub(crate) fn allow_transfers(&mut self, has_machine_credentials: bool, timeout_s: u32) {
        let is_passed = |name: &str| {
            name.to_uppercase().ends_with("_PROXY")
                || name.starts_with("SSL_CERT_")
                || name.ends_with("_CA_BUNDLE")
                || has_machine_credentials && name.starts_with("AWS_")
        };
        let settings = [
            (MACHINE_CREDENTIALS_VARIABLE.into(), has_machine_credentials.to_string().into()),
            (TRANSFER_TIMEOUT_VARIABLE.into(), timeout_s.to_string().into()),
        ];
        let passed = std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_passed));
        self.for_transfers = passed.chain(settings).collect();
    }

    /// Returns the context for the tasks of one user.
    pub(super) fn for_user(&self, identity: &Identity) -> RuntimeContext {
        let person = identity.user().and_then(|person| {
            let admitted = person.iter().try_for_each(|(user, _)| self.spawner.admit(*user));
            admitted.map(|()| person).map_err(|error| {
                format!("cannot add a user to the access list of the worker's data folder: {error}")
            })
        });
        let spawner = self.spawner.for_person(person.clone().unwrap_or_default());
        RuntimeContext {
            account: crate::spawn::account::variables(spawner.user().map(|user| user.uid)),
            inputs: self.inputs.for_user(spawner.user()),
            spawner,
            is_system_user: matches!(identity, Identity::SystemUser(_)),
            user_fault: person.err(),
            ..self.clone()
        }
    }

    /// Fails if this worker cannot run the current owner's tasks as the right user.
    pub(super) fn check_user(&self) -> Result<(), RunError> {
        self.user_fault.clone().map_or(Ok(()), |text| Err(RunError::Unfit(text)))
    }

    /// Returns the secrets of a job. Fails if this worker cannot run it as the right user.
    pub(super) fn admit(&self, spec: &JobSpec, cancel: &Cancel) -> Result<Secrets, RunError> {
        self.check_user()?;
        self.secrets.of(spec, self.spawner.is_personal(), &self.client, self.clock.now(), cancel)
    }

    pub(super) fn provide(
        &self,
        wish: &Wish,
        last: &mut Arc<Startup>,
        cancel: &Cancel,
    ) -> Result<Software, RunError> {
        wish.provide(&self.inputs, &self.spawner, &self.cluster(), last, cancel)
    }

    /// Logs why a task cannot start here, unless the last such task was of the same job.
    pub(super) fn note_unfit(&self, job: JobId, reason: &str) {
        let low_bits = job.0 as u64;
        if self.last_unfit.swap(low_bits, Ordering::Relaxed) != low_bits {
            tracing::warn!(%job, reason, "this worker cannot start a task");
        }
    }

    pub(crate) fn tell_of_lost_outputs(&self, job: JobId, why: &str) {
        tracing::warn!(%job, why, "cannot keep a task's outputs; the attempt is lost");
        self.tell_trouble(job, why);
    }

    /// Tells the masters why an attempt is lost, for the job's user. It does not wait for them.
    pub(crate) fn tell_trouble(&self, job: JobId, reason: &str) {
        let mut told = self.told.lock();
        let now = self.clock.now();
        told.retain(|_, at| now < *at + TROUBLE_INTERVAL);
        told.entry(job).or_insert_with(|| {
            let trouble = JobTrouble { job_uuid: job.to_wire(), ..JobTrouble::default() };
            drop(self.client.begin_ask(&trouble, &[format!("{reason:.256}").as_bytes()]));
            now
        });
    }

    /// Sets the identity of the registered worker, in whose name merges are reported.
    #[must_use]
    pub fn of_worker(self, node: NodeId, incarnation: Incarnation) -> RuntimeContext {
        RuntimeContext { worker: (node, incarnation), ..self }
    }
}
