//! Prepares the data that a job's tasks need from storage: inputs, the program, the lines of
//! `--each-line`, and a description too long to send inline.
//!
//! One thread per job fetches the data (`fetch.rs`) while the slots that need it wait. All tasks of
//! the job share the result. Disk use is bounded, and the data is removed after the job has had no
//! task here for a while. Leftovers of earlier incarnations are removed at startup. `lines.rs` and
//! `trees.rs` provide per-task data, `ahead.rs` fetches it early, `results.rs` provides the outputs of
//! other jobs, and `locality.rs` finds the machines that store a task's inputs.
//!
//! Inputs are mounted if possible (`mounted.rs`), so that only the data that tasks read is fetched.
//! Otherwise they are materialised: fetched in full. Materialised files and folders are read-only
//! because tasks share them. See `own_copies.rs` for tasks that write to them nevertheless.

pub(crate) mod ahead;
mod change_watch;
pub(crate) mod dates;
mod error;
mod fetch;
mod file_events;
mod lines;
mod link_trees;
pub(crate) mod locality;
mod memory_files;
mod mounted;
mod omissions;
pub(crate) mod other_jobs;
mod own_copies;
pub(crate) mod placeholders;
mod prepared;
pub(crate) mod read_only;
mod results;
pub(crate) mod sharing;
mod shown;
mod snapshot;
pub(crate) mod step;
#[cfg(test)]
mod tests;
mod trees;
mod view;

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration as StdDuration;

use client::{Client, ResultTree};
use mount::{CacheAccess, FileOwner};
use node::clock::Clock;
use parking_lot::{Condvar, Mutex, MutexGuard};
use proto::access::OwnerId;
use proto::description::{Input, InputSource, JobDescription, Program, Runtime};
use proto::digest::Digest;
use proto::ids::{Incarnation, JobId};
use proto::name::Pointer;
use proto::status::BlockKind;
use proto::time::{Duration, Instant};

use self::change_watch::SharedUse;
pub(crate) use self::error::{InputError, is_link, is_outage, missing, unreadable};
use self::fetch::Fetch;
use self::file_events::FileEvents;
pub(crate) use self::lines::LineReader;
use self::lines::POLL_INTERVAL;
pub(crate) use self::link_trees::LinkTree;
pub(crate) use self::link_trees::NamedPath;
pub use self::mounted::clean;
use self::mounted::{Mounted, SHOWN};
pub(crate) use self::shown::Shown;
pub(crate) use self::view::JobInputs;
use crate::config::{InputsWay, MountWay, WorkerConfig};
use crate::disk_space::is_crowded_by;
use crate::logic::job::JobSpec;
use crate::runtime::{Cancel, remove_folder};
use crate::spawn::{OWNER, TaskUser};

pub(crate) use self::mounted::FOLDER;

/// The mode of folders that tasks of any user must be able to traverse.
const PASSABLE: u32 = 0o711;

/// How long a job's inputs stay after its last task here (estimated: longer than the gap between
/// two dispatches of a job, shorter than an acceptable wait for disk space).
const KEPT: Duration = Duration::from_secs(60);

/// How long a failure that is the job's fault, such as a missing input, is cached.
const MISSING_KNOWN: Duration = Duration::from_secs(10);

/// How long a failure of storage or of this machine is cached.
const TROUBLE_KNOWN: Duration = Duration::from_secs(1);

/// The maximum number of concurrent fetches. Fetches outnumber slots only if jobs were cancelled
/// during their fetch.
const FETCHES: usize = 64;

/// The interval between two checks for inputs to remove.
const SWEEP: StdDuration = StdDuration::from_secs(5);

/// The default limit for inputs, in percent of the space that is free at startup.
const FREE_PERCENT: u64 = 80;

/// It is asked, again and again, whether a task may wait for another one's copy of changed inputs. If not,
/// the task gets a further copy, as far as there is room.
pub(crate) type MayWait<'a> = &'a dyn Fn() -> bool;

/// Statistics about inputs, for telemetry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct InputsStatus {
    /// How inputs are provided: `erofs`, `mounted` or `materialised`.
    pub(crate) way: &'static str,
    /// The number of jobs whose inputs are present or being fetched.
    pub(crate) jobs: usize,
    /// The bytes that inputs occupy on disk.
    pub(crate) bytes: u64,
    /// The limit on `bytes`.
    pub(crate) limit: u64,
}

/// The inputs of all jobs on a worker. Clones share them, and dropping the last clone stops the
/// background work.
#[derive(Clone, Debug)]
pub struct Inputs {
    owner: Arc<Owner>,
    /// The only user who can read what this handle provides; `None` for the worker's own.
    user: Option<TaskUser>,
}

#[derive(Debug)]
struct Owner(Arc<Shared>);

impl Drop for Owner {
    fn drop(&mut self) {
        // Threads that fetch or remove inputs stop at their next check, or with the process.
        self.0.state().is_closed = true;
        self.0.changed.notify_all();
        self.0.mounted.iter().for_each(Mounted::end);
        read_only::unbind(&self.0.folder, 1);
    }
}

#[derive(Debug)]
struct Shared {
    clock: Clock,
    client: Arc<Client>,
    /// The mounts; `None` if inputs are materialised.
    mounted: Option<Mounted>,
    /// The folder of this incarnation.
    folder: PathBuf,
    limit: u64,
    state: Mutex<State>,
    changed: Condvar,
    can_bind: bool,
    slot_count: u32,
    /// The user of the worker's settings.
    common_user: Option<TaskUser>,
    /// `None` if tasks run as a user who cannot change fetched inputs.
    file_events: Option<FileEvents>,
}

#[derive(Debug, Default)]
struct State {
    /// The key is [`Shared::key_of`] the job, or a random one for a copy that tasks do not share.
    jobs: BTreeMap<JobId, Job>,
    /// Jobs whose inputs broke or changed while in use, by `Job::number`. They are moved out of `jobs` so that
    /// the same job can be prepared again.
    aside: BTreeMap<u64, (JobId, Job)>,
    fetch_count: usize,
    /// The bytes on disk, including those being fetched or removed.
    used: u64,
    /// Those of them that [`Shared::remove_old`] is removing.
    removed_bytes: u64,
    last_number: u64,
    is_closed: bool,
}

#[derive(Debug)]
struct Job {
    /// The key of the copy that the job's tasks share.
    owner: JobId,
    /// A unique part of the folder name, so that a job that returns during its removal gets a new
    /// folder.
    number: u64,
    bytes: u64,
    /// The number of slots that wait for these inputs or use them.
    user_count: usize,
    /// The time when the last slot released them.
    idle_since: Instant,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    Fetching,
    Here(Arc<JobInputs>),
    Missing {
        why: InputError,
        until: Instant,
    },
    /// A task has changed the shared inputs. Other entries have copies of this size.
    Changed {
        copy_bytes: u64,
    },
}

impl Inputs {
    /// Opens the inputs in a worker's data folder, with the method and limit given in `settings`.
    ///
    /// Inputs are kept in the subfolder `inputs`, or mounted at `mount` with a cache in `cache`.
    ///
    /// # Errors
    /// Fails if a folder cannot be created, a thread cannot be spawned, or the settings require a
    /// mount that is not possible.
    pub fn open(
        data: &Path,
        incarnation: Incarnation,
        settings: &WorkerConfig,
        clock: Clock,
        client: Arc<Client>,
    ) -> io::Result<Inputs> {
        let all = data.join(FOLDER);
        fs::create_dir_all(&all)?;
        let all = all.canonicalize()?;
        let folder = all.join(incarnation.0.to_string());
        // Incarnations are never reused, so the folder is new.
        fs::create_dir_all(&folder)?;
        for folder in [&all, &folder] {
            fs::set_permissions(folder, Permissions::from_mode(PASSABLE))?;
        }
        for error in clean(data) {
            let error = node::log::chain(&error);
            tracing::warn!(error, "a mount of an earlier start stays behind");
        }
        let limit = match settings.inputs_bytes {
            0 => {
                let free = crate::disk_space::free_bytes(&folder);
                free.ok_or_else(|| io::Error::other("its free space is unknown"))? / 100
                    * FREE_PERCENT
            }
            limit => limit,
        };
        let user = TaskUser::of_setting(&settings.user)?;
        let mount = || Mounted::start(data, limit, client.clone(), settings.mount_way);
        let mounted = match settings.inputs {
            InputsWay::Materialise if settings.mount_way == MountWay::Erofs => {
                return Err(io::Error::other(
                    "mount_way = \"erofs\" demands a mount and inputs = \"materialise\" none: \
                     change one of the two",
                ));
            }
            InputsWay::Materialise => None,
            InputsWay::Auto if settings.mount_way != MountWay::Erofs => mount()
                .inspect_err(|error| {
                    let error = node::log::chain(error);
                    tracing::info!(error, "inputs are materialised: they cannot be mounted here");
                })
                .ok(),
            InputsWay::Auto | InputsWay::Mount => Some(mount()?),
        };
        let may_change = user.is_none_or(|user| user.uid == 0) || settings.user == OWNER;
        let state = Mutex::default();
        let changed = Condvar::new();
        let shared = Shared {
            clock,
            client,
            mounted,
            can_bind: read_only::can_bind(&folder),
            slot_count: settings.slots,
            common_user: user,
            folder,
            limit,
            state,
            changed,
            file_events: may_change.then(FileEvents::open),
        };
        let shared = Arc::new(shared);
        let sweeper = std::thread::Builder::new().name("inputs".to_owned());
        let swept = shared.clone();
        sweeper.spawn(move || swept.sweep(&all))?;
        Ok(Inputs { owner: Arc::new(Owner(shared)), user })
    }

    /// Returns the handle for the tasks of another user. Users share only the cache of blocks.
    pub(crate) fn for_user(&self, user: Option<TaskUser>) -> Inputs {
        Inputs { owner: self.owner.clone(), user }
    }

    /// Blocks until the data that the job's tasks need is available.
    pub(crate) fn prepare(&self, spec: &JobSpec, cancel: &Cancel) -> Result<Prepared, InputError> {
        if !needs_anything(spec) {
            return Ok(Prepared::default());
        }
        self.owner.0.prepare_unchanged(spec, self.user, &|| true, cancel)
    }

    /// Returns true if this worker may show a file or folder at a second path.
    pub(crate) fn can_bind(&self) -> bool {
        self.owner.0.can_bind
    }

    /// Makes one stored file or tree available as data, and returns its path. All jobs of a user that
    /// request it share one copy.
    pub(crate) fn show(
        &self,
        pointer: Pointer,
        may_wait: MayWait<'_>,
        cancel: &Cancel,
    ) -> Result<(Prepared, PathBuf), InputError> {
        self.owner
            .0
            .prepare_unchanged(&job_with(pointer), self.user, may_wait, cancel)
            .map(with_shown_path)
    }

    /// Works like [`Inputs::show`], but does not watch for changes.
    pub(crate) fn show_software(
        &self,
        pointer: Pointer,
        cancel: &Cancel,
    ) -> Result<(Prepared, PathBuf), InputError> {
        self.owner.0.prepare(&job_with(pointer), self.user, &|| false, cancel).map(with_shown_path)
    }

    /// Remounts a broken mount. The breakage counts as a failure for every job.
    pub(crate) fn remount_if_broken(&self) {
        self.owner.0.mounted.iter().for_each(Mounted::remount_if_broken);
    }

    /// Does the same at far less cost, but only once the kernel has reported a change.
    pub(crate) fn remount_if_notified(&self) {
        self.owner.0.mounted.iter().for_each(Mounted::remount_if_notified);
    }

    /// Returns the cache of the mount, if there is one.
    pub(crate) fn cache(&self) -> Option<CacheAccess> {
        self.owner.0.mounted.as_ref()?.cache()
    }

    pub(crate) fn is_mounted(&self) -> bool {
        self.owner.0.mounted.is_some()
    }

    pub(crate) fn status(&self) -> InputsStatus {
        let shared = &self.owner.0;
        let state = shared.state();
        let way = shared.mounted.as_ref().map_or("materialised", Mounted::way);
        InputsStatus { way, jobs: state.jobs.len(), bytes: state.used, limit: shared.limit }
    }
}

/// Returns a made-up job with one input, under which that is tracked.
fn job_with(pointer: Pointer) -> JobSpec {
    let Pointer { is_tree, file, length } = pointer;
    let source = match is_tree {
        true => InputSource::Tree { tree: file, length },
        false => InputSource::File { file, length, is_executable: false },
    };
    let inputs = vec![Input::whole(SHOWN, source)];
    let description =
        JobDescription { inputs, ..JobDescription::new(Runtime::Noop(Default::default())) };
    JobSpec {
        may_hand_back: false,
        may_overlap: false,
        separates_people: false,
        owner: OwnerId::NONE,
        job: made_up_job(&pointer.encode()),
        task_count: 1,
        program: Vec::new(),
        input_files: Vec::new(),
        description,
        options: Default::default(),
    }
}

/// Returns an ID for a folder's name. Any account sees that in the table of mounts, so it must be no address.
fn made_up_job(content: &[u8]) -> JobId {
    JobId(Digest::of(BlockKind::Content, content).file_id().0)
}

pub(crate) fn file_owner(user: Option<TaskUser>) -> FileOwner {
    user.map_or_else(FileOwner::of_process, |TaskUser { uid, gid }| FileOwner { uid, gid })
}

fn with_shown_path(prepared: Prepared) -> (Prepared, PathBuf) {
    let path = prepared.view().map(|view| view.inputs.join(SHOWN)).unwrap_or_default();
    (prepared, path)
}

/// A task's handle to the prepared data, which is not removed while the handle exists.
#[derive(Debug, Default)]
pub(crate) struct Prepared {
    /// Set if a task could change the data.
    shared_use: Option<SharedUse>,
    /// `None` if the job needs nothing.
    view: Option<Arc<JobInputs>>,
    /// Must be dropped after `view`.
    used: Option<Use>,
}

/// A guard that counts a slot as waiting for a job's inputs or using them.
#[derive(Debug)]
struct Use {
    shared: Arc<Shared>,
    key: JobId,
    number: u64,
    /// True for a copy that the job's tasks do not share.
    is_own_copy: bool,
}

impl Drop for Use {
    fn drop(&mut self) {
        let now = self.shared.clock.now();
        let mut state = self.shared.state();
        if let Some(job) = state.find(self.key, self.number) {
            job.user_count -= 1;
            job.idle_since = now;
            if job.owner != self.key {
                // A slot may be waiting for this copy.
                self.shared.changed.notify_all();
            }
        }
    }
}

fn needs_anything(spec: &JobSpec) -> bool {
    let description = &spec.description;
    let is_program_here = matches!(
        description.runtime,
        Runtime::Command { program: Program::Path(_), .. } | Runtime::Noop(_)
    );
    !is_program_here
        || view::has_data(spec)
        || description.lines.is_some()
        || spec.options.is_step()
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        // A panic under the lock cannot leave the state inconsistent.
        self.state.lock()
    }

    /// Returns the key of a job's inputs. Its tasks change their user when a cluster gets its first member
    /// who is no admin, and those that run must keep their inputs.
    fn key_of(&self, job: JobId, user: Option<TaskUser>) -> JobId {
        match user {
            Some(user) if Some(user) != self.common_user => {
                made_up_job(&[&job.0.to_le_bytes()[..], &user.uid.to_le_bytes()].concat())
            }
            _ => job,
        }
    }

    fn prepare(
        self: &Arc<Shared>,
        spec: &JobSpec,
        user: Option<TaskUser>,
        may_wait: MayWait<'_>,
        cancel: &Cancel,
    ) -> Result<Prepared, InputError> {
        let shared_key = self.key_of(spec.job, user);
        let mut used: Option<Use> = None;
        // The rest is left to other jobs, and to outputs.
        let mut room_for_copies = self.limit / 2;
        let mut state = self.state();
        loop {
            let now = self.clock.now();
            if cancel.is_cancelled() || state.is_closed {
                drop(state);
                return Err(InputError::Cancelled);
            }
            let is_full = state.fetch_count >= FETCHES;
            // A slot stays with a copy of its own while that is being fetched.
            let own = used.as_ref().map(|used| used.key);
            let own = own.filter(|key| *key != shared_key && state.jobs.contains_key(key));
            let Some(key) = own.or_else(|| state.key_for(shared_key, room_for_copies)) else {
                drop(state);
                // The changed copy may be what takes the room, also through this slot.
                used = None;
                self.remove_old();
                if !may_wait() {
                    room_for_copies = u64::MAX;
                }
                state = self.state();
                self.changed.wait_for(&mut state, POLL_INTERVAL);
                continue;
            };
            match state.jobs.get_mut(&key) {
                Some(job) if used.as_ref().is_none_or(|used| used.number != job.number) => {
                    if let Phase::Missing { until, .. } = &job.phase
                        && *until <= now
                    {
                        state.jobs.remove(&key);
                        continue;
                    }
                    job.user_count += 1;
                    let shared = self.clone();
                    let number = job.number;
                    // Dropping the previous guard, if any, locks the state.
                    drop(state);
                    used = Some(Use { shared, key, number, is_own_copy: key != shared_key });
                    state = self.state();
                    continue;
                }
                Some(Job { phase: Phase::Here(view), number, .. }) => {
                    let view = view.clone();
                    let number = *number;
                    drop(state);
                    let is_shown = |mounted: &Mounted| mounted.is_shown(key, number);
                    if self.mounted.as_ref().is_none_or(is_shown) {
                        return Ok(Prepared { shared_use: None, view: Some(view), used });
                    }
                    state = self.state();
                    state.set_aside(key, number);
                    continue;
                }
                Some(Job { phase: Phase::Missing { why, .. }, .. }) => {
                    let why = why.clone();
                    drop(state);
                    return Err(why);
                }
                None if !is_full => {
                    let ended = self.begin(&mut state, key, shared_key);
                    drop(state);
                    used = Some(ended.used());
                    let thread = std::thread::Builder::new().name("inputs fetch".to_owned());
                    let spec = spec.clone();
                    // If the spawn fails, dropping `ended` reports the failure.
                    let _ = thread.spawn(move || ended.fetch(&spec, user));
                    state = self.state();
                    continue;
                }
                Some(Job { phase: Phase::Fetching | Phase::Changed { .. }, .. }) | None => {}
            }
            self.changed.wait_for(&mut state, POLL_INTERVAL);
        }
    }

    /// Registers a job that is about to be fetched, with the caller as its first user.
    fn begin(self: &Arc<Shared>, state: &mut State, job: JobId, owner: JobId) -> FetchGuard {
        state.last_number += 1;
        let number = state.last_number;
        state.fetch_count += 1;
        let idle_since = self.clock.now();
        let phase = Phase::Fetching;
        state.jobs.insert(job, Job { owner, number, bytes: 0, user_count: 1, idle_since, phase });
        let trouble = "this machine gave no thread to fetch the inputs, or the thread died";
        let result = Err(InputError::Trouble(trouble.to_owned()));
        FetchGuard { shared: self.clone(), job, number, is_own_copy: job != owner, result }
    }

    fn folder_of(&self, job: JobId, number: u64) -> PathBuf {
        self.folder.join(format!("{job}-{number}"))
    }

    /// Returns true if a slot still waits for this fetch.
    fn is_wanted(&self, job: JobId, number: u64) -> bool {
        let state = self.state();
        let job = state.jobs.get(&job).filter(|job| job.number == number);
        !state.is_closed && job.is_some_and(|job| job.user_count > 0)
    }

    /// Reserves disk space for a fetch, evicting the inputs of idle jobs if necessary.
    fn reserve(&self, job: JobId, number: u64, bytes: u64) -> Result<(), InputError> {
        loop {
            let mut state = self.state();
            if state.used.saturating_add(bytes) <= self.limit {
                state.used += bytes;
                if let Some(job) = state.jobs.get_mut(&job).filter(|job| job.number == number) {
                    job.bytes += bytes;
                }
                return Ok(());
            }
            let Some((oldest, removed)) = state.unmount_idle() else {
                if state.removed_bytes > 0 {
                    self.changed.wait_for(&mut state, POLL_INTERVAL);
                    continue;
                }
                return Err(InputError::Trouble(format!(
                    "inputs of {bytes} bytes more have no room: {} of {} bytes are in use, see \
                     inputs_bytes in the worker's settings",
                    state.used, self.limit
                )));
            };
            drop(state);
            self.remove(oldest, &removed);
        }
    }

    /// Evicts the inputs of the job that has been idle longest. Returns false if no job is idle.
    fn make_space(&self) -> bool {
        let idle = self.state().unmount_idle();
        idle.is_some_and(|(id, job)| {
            self.remove(id, &job);
            true
        })
    }

    /// Removes the inputs of a job that was already taken out of the state.
    fn remove(&self, id: JobId, job: &Job) {
        self.mounted.iter().for_each(|mounted| mounted.hide(id, job.number));
        let folder = self.folder_of(id, job.number);
        if let Err(error) = remove_if_there(&folder) {
            tracing::warn!(folder = %folder.display(), %error, "inputs cannot be removed");
        }
        self.state().used -= job.bytes;
    }

    /// Removes the inputs that no task will use again.
    fn remove_old(&self) {
        let now = self.clock.now();
        let mut state = self.state();
        state.renew_changed(now);
        let mut old = Vec::from_iter(state.jobs.extract_if(.., |_, job| job.is_over(now)));
        let unused = state.aside.extract_if(.., |_, (_, job)| job.user_count == 0);
        old.extend(unused.map(|(_, job)| job));
        let bytes: u64 = old.iter().map(|(_, job)| job.bytes).sum();
        state.removed_bytes += bytes;
        drop(state);
        old.iter().for_each(|(id, job)| self.remove(*id, job));
        self.state().removed_bytes -= bytes;
    }

    /// Removes the leftovers of earlier incarnations, then periodically removes idle inputs, and cached
    /// blocks whose room tasks need.
    fn sweep(&self, all: &Path) {
        if let Err(error) = remove_others(all, &self.folder) {
            tracing::warn!(folder = %all.display(), %error,
                "inputs that an earlier start left cannot be removed");
        }
        let mut state = self.state();
        while !state.is_closed {
            drop(state);
            self.remove_old();
            self.mounted.iter().for_each(Mounted::remount_if_broken);
            if let Some(cache) = self.mounted.as_ref().and_then(Mounted::cache) {
                while is_crowded_by(cache.bytes(), all) {
                    cache.shrink_to(cache.bytes() / 2);
                }
            }
            state = self.state();
            self.changed.wait_for(&mut state, SWEEP);
        }
    }
}

impl State {
    /// Finds the entry of `job` with this number, even if it was set aside.
    fn find(&mut self, job: JobId, number: u64) -> Option<&mut Job> {
        let listed = self.jobs.get_mut(&job).filter(|job| job.number == number);
        listed.or_else(|| self.aside.get_mut(&number).map(|(_, job)| job))
    }

    /// Moves a job to `aside` so that it can be prepared again. The old entry is removed once it is
    /// unused.
    fn set_aside(&mut self, id: JobId, number: u64) {
        let is_it = self.jobs.get(&id).is_some_and(|job| job.number == number);
        if is_it && let Some(job) = self.jobs.remove(&id) {
            self.aside.insert(number, (id, job));
        }
    }

    /// Removes and returns the job that has been idle longest.
    fn unmount_idle(&mut self) -> Option<(JobId, Job)> {
        let idle = self.jobs.iter().filter(|(_, it)| it.user_count == 0 && it.is_here());
        let (&oldest, _) = idle.min_by_key(|(_, it)| it.idle_since)?;
        self.jobs.remove_entry(&oldest)
    }
}

impl Job {
    fn is_here(&self) -> bool {
        matches!(self.phase, Phase::Here(_))
    }

    fn is_over(&self, now: Instant) -> bool {
        match &self.phase {
            Phase::Fetching => false,
            Phase::Here(_) | Phase::Changed { .. } => {
                self.user_count == 0 && self.idle_since + KEPT <= now
            }
            // The slots that have waited must learn of the failure first.
            Phase::Missing { until, .. } => self.user_count == 0 && *until <= now,
        }
    }
}

/// A running fetch. Dropping it publishes the result to the waiting slots.
struct FetchGuard {
    shared: Arc<Shared>,
    job: JobId,
    number: u64,
    is_own_copy: bool,
    result: Result<JobInputs, InputError>,
}

impl FetchGuard {
    fn used(&self) -> Use {
        let FetchGuard { job: key, number, is_own_copy, .. } = *self;
        Use { shared: self.shared.clone(), key, number, is_own_copy }
    }

    fn fetch(mut self, spec: &JobSpec, user: Option<TaskUser>) {
        let shared = &*self.shared;
        let job = self.job;
        let number = self.number;
        let folder = shared.folder_of(job, number);
        tracing::debug!(%job, "the job's inputs are being fetched");
        let reserve = |bytes| shared.reserve(job, number, bytes);
        let is_wanted = || shared.is_wanted(job, number);
        let make_space = || shared.make_space();
        let show = shared.mounted.as_ref();
        let show = show.map(|mounted| {
            |inputs, trees: &[Arc<ResultTree>]| {
                trees.iter().for_each(|it| mounted.results.add(it));
                mounted.show(job, number, inputs, file_owner(user), &make_space)
            }
        });
        let fetch = Fetch {
            client: &shared.client,
            folder,
            reserve: &reserve,
            is_wanted: &is_wanted,
            show: show.as_ref().map(|show| show as _),
        };
        let tree_count = if shared.mounted.is_some() || shared.can_bind {
            0
        } else if self.is_own_copy {
            1
        } else {
            shared.slot_count.into()
        };
        self.result = fetch.whole(spec, user, tree_count);
    }
}

impl Drop for FetchGuard {
    fn drop(&mut self) {
        let phase = match std::mem::replace(&mut self.result, Err(InputError::Cancelled)) {
            Ok(view) => Phase::Here(Arc::new(view)),
            Err(why) => {
                let known = match why {
                    InputError::Job(..) => MISSING_KNOWN,
                    InputError::Trouble(_) => TROUBLE_KNOWN,
                    InputError::Outage(_) | InputError::Cancelled => Duration::ZERO,
                };
                Phase::Missing { why, until: self.shared.clock.now() + known }
            }
        };
        let is_here = matches!(phase, Phase::Here(_));
        let mut is_known = true;
        if let Phase::Missing { why, .. } = &phase {
            self.shared.mounted.iter().for_each(|mounted| mounted.hide(self.job, self.number));
            // Do not cache a cancellation: a slot that joined after it starts a new fetch.
            is_known = *why != InputError::Cancelled;
            let folder = self.shared.folder_of(self.job, self.number);
            if let Err(error) = remove_if_there(&folder) {
                tracing::warn!(folder = %folder.display(), %error, "inputs cannot be removed");
            }
            tracing::debug!(job = %self.job, ?why, "the job's inputs are not here");
        }
        let mut state = self.shared.state();
        state.fetch_count -= 1;
        let found = state.jobs.get_mut(&self.job).filter(|job| job.number == self.number);
        if let Some(job) = found {
            job.phase = phase;
            job.idle_since = self.shared.clock.now();
            let bytes = if is_here { 0 } else { std::mem::take(&mut job.bytes) };
            if !is_known {
                state.jobs.remove(&self.job);
            }
            state.used -= bytes;
        }
        drop(state);
        self.shared.changed.notify_all();
    }
}

/// Removes every folder in `all` except `own`.
fn remove_others(all: &Path, own: &Path) -> io::Result<()> {
    for entry in fs::read_dir(all)? {
        let path = entry?.path();
        if path != own {
            remove_if_there(&path)?;
        }
    }
    Ok(())
}

fn remove_if_there(folder: &Path) -> io::Result<()> {
    read_only::unbind(folder, 0);
    match remove_folder(folder) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
