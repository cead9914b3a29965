//! Mounts the inputs of jobs, so that only the data that tasks read is fetched.
//!
//! One plain FUSE mount contains all jobs. If the kernel allows it, each job's inputs are also
//! mounted as an EROFS image. If a FUSE connection breaks, its mount is recreated with the same
//! jobs at the same paths. Mounts left by a dead incarnation are cleaned up before mounting. See
//! the crate `mount` for the file systems.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use client::{Client, ResultTree};
use mount::{
    Aliases, CacheAccess, FailedReads, FileOwner, ImageMountError, Images, Mount, MountConfig,
    MountError, MountingError, ResolvedInput, ResultTrees, Sharing, THREADS, Watchdog,
};
use parking_lot::{Mutex, MutexGuard};
use proto::ids::{BlockId, JobId};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use crate::config::MountWay;
use crate::spawn::TASKS;

/// The inputs of a job, each with its name.
pub(super) type NamedInputs = Vec<(String, ResolvedInput)>;

/// The mount point of the plain mount, in the worker's data folder.
const MOUNT: &str = "mount";

/// The folder under which images are mounted.
const TREES: &str = "trees";

/// The folder of materialised inputs, in the data folder.
pub(crate) const FOLDER: &str = "inputs";

/// The number of inputs that are never mounted as an image. All others have higher ones.
pub(super) const NO_IMAGE: u64 = 0;

/// The name of a file or tree that is shown by itself, and not as an input of a job.
pub(super) const SHOWN: &str = "stored";

/// The largest such file for which an image costs more than it saves.
const PLAIN_BYTES: u64 = 32 << 20;

/// The folder that contains the image files.
const IMAGES: &str = "images";

pub(super) fn input_of(tree: &ResultTree) -> ResolvedInput {
    let (tree, length) = tree.root();
    ResolvedInput::Tree { tree, length }
}

/// Unmounts everything that a dead worker left in its data folder, for any kind of mount. Returns
/// an error for each mount that remains.
pub fn clean(data: &Path) -> Vec<MountingError> {
    // The order matters: the overlays of tasks use the trees, and the trees use the FUSE
    // connections.
    if let Ok(data) = data.canonicalize() {
        mount::clean_overlays(&data.join(TASKS));
    }
    super::read_only::unbind(&data.join(FOLDER), 2);
    mount::clean_trees(&data.join(TREES));
    let connections = [IMAGES, MOUNT].map(|name| data.join(name));
    connections.iter().filter_map(|at| mount::clean(at).err()).collect()
}

/// The mounts of a worker, which last as long as the worker.
#[derive(Debug)]
pub(super) struct Mounted {
    /// The worker's data folder.
    data: PathBuf,
    cache_bytes: u64,
    client: Arc<Client>,
    /// The trees of the results that are mounted.
    pub(super) results: Arc<ResultTrees>,
    /// True if inputs are mounted as images.
    has_images: bool,
    state: Mutex<State>,
    mount_table: File,
    /// Apart from `state`, which stays locked while the table of mounts is read.
    sharing: Mutex<Weak<Sharing>>,
    _watchdog: Watchdog,
}

#[derive(Debug)]
struct State {
    /// Must be dropped before `mount`, which it uses. `None` if images are not used, if remounting
    /// failed, or after shutdown.
    images: Option<Arc<Images>>,
    /// `None` if remounting failed, or after shutdown.
    mount: Option<Mount>,
    jobs: BTreeMap<JobId, MountedJob>,
    has_ended: bool,
}

#[derive(Debug)]
struct MountedJob {
    /// The number under which the job was last mounted.
    number: u64,
    inputs: NamedInputs,
    owner: FileOwner,
    /// The number of broken connections plus the job's read failures on earlier mounts.
    failed_before: FailedReads,
    /// True if the job's tasks read from an image.
    is_image: bool,
    /// True if the job could not be remounted at its old path.
    is_away: bool,
}

impl Mounted {
    /// Creates the mounts in a worker's data folder, with a cache of at most `cache_bytes`.
    pub(super) fn start(
        data: &Path,
        cache_bytes: u64,
        client: Arc<Client>,
        way: MountWay,
    ) -> io::Result<Mounted> {
        let data = data.canonicalize()?;
        // A dead mount of an earlier incarnation exists but does not look like a folder, so accept
        // anything that exists.
        match std::fs::create_dir(data.join(MOUNT)) {
            Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
            _ => {}
        }
        let watchdog = Watchdog::start([MOUNT, IMAGES].map(|name| data.join(name)).into())?;
        let jobs = BTreeMap::new();
        let state = Mutex::new(State { images: None, mount: None, jobs, has_ended: false });
        let has_images = way != MountWay::Plain;
        let _watchdog = watchdog;
        let mut mounted = Mounted {
            data,
            cache_bytes,
            client,
            results: Arc::default(),
            has_images,
            state,
            mount_table: File::open("/proc/self/mountinfo")?,
            sharing: Mutex::default(),
            _watchdog,
        };
        let mount = mounted.mount().map_err(io::Error::other)?;
        if has_images {
            match mounted.images(&mount) {
                Ok(images) => mounted.state().images = Some(images),
                Err(error) if way == MountWay::Erofs => {
                    let error = node::log::chain(&error);
                    return Err(io::Error::other(format!(
                        "mount_way = \"erofs\" is not possible here: {error}"
                    )));
                }
                Err(error) => {
                    let error = node::log::chain(&error);
                    tracing::info!(error, "inputs are not mounted as EROFS");
                    mounted.has_images = false;
                }
            }
        }
        let at = mounted.data.join(if mounted.has_images { TREES } else { MOUNT });
        let way = mounted.way();
        tracing::info!(at = %at.display(), way, "inputs are shown through a mount");
        mounted.state().mount = Some(mount);
        Ok(mounted)
    }

    /// See [`Sharing::share`]. The event loop calls this, so it does not wait for a remount.
    pub(super) fn share(
        &self,
        block: BlockId,
        then: impl FnOnce(Option<&[u8]>) + Clone + Send + 'static,
    ) {
        let sharing = self.sharing.lock().upgrade();
        match sharing {
            Some(sharing) => sharing.share(block, then),
            None => then(None),
        }
    }

    /// Returns the name of the kind of mount.
    pub(super) fn way(&self) -> &'static str {
        if self.has_images { "erofs" } else { "mounted" }
    }

    fn mount(&self) -> Result<Mount, MountError> {
        let at = self.data.join(MOUNT);
        let cache = self.data.join("cache");
        let at = &*at;
        let cache = &*cache;
        let cache_bytes = self.cache_bytes;
        let config = MountConfig { at, cache, cache_bytes, threads: THREADS };
        let mount = Mount::for_tasks(config, self.client.clone(), self.results.clone())?;
        *self.sharing.lock() = mount.sharing();
        Ok(mount)
    }

    fn images(&self, mount: &Mount) -> Result<Arc<Images>, mount::ImagesError> {
        let hidden = self.data.join(IMAGES);
        let folder = self.data.join(TREES);
        mount.start_images(&hidden, &folder).map(Arc::new)
    }

    /// Mounts a job's inputs under `number` and returns their path. `make_space` evicts an idle job,
    /// or returns false if none is idle.
    pub(super) fn show(
        &self,
        job: JobId,
        number: u64,
        inputs: NamedInputs,
        owner: FileOwner,
        make_space: &dyn Fn() -> bool,
    ) -> Result<PathBuf, String> {
        let is_small = |input| matches!(input, &ResolvedInput::File { length: ..=PLAIN_BYTES, .. });
        if matches!(&inputs[..], [(name, input)] if name == SHOWN && is_small(input)) {
            self.remount_if_notified();
            return self.add(job, number, inputs, owner, None);
        }
        self.remount_if_broken();
        let images = self.state().images.clone();
        // Do not hold the lock here: this may fetch trees from storage.
        let image = images.as_ref().and_then(|images| {
            let shown = show_image(images, number, &inputs, owner, make_space);
            let reported = |error| {
                let error = node::log::chain(&error);
                tracing::warn!(%job, error, "a job's inputs are not mounted as EROFS");
            };
            shown.map_err(reported).ok()
        });
        self.add(job, number, inputs, owner, images.zip(image))
    }

    /// Shows inputs only in the plain mount, under [`NO_IMAGE`].
    pub(super) fn show_plain(
        &self,
        job: JobId,
        inputs: NamedInputs,
        owner: FileOwner,
    ) -> Result<PathBuf, String> {
        self.add(job, NO_IMAGE, inputs, owner, None)
    }

    /// Like [`Mounted::show_plain`], for paths that the plain mount shows already.
    pub(super) fn show_aliases(
        &self,
        job: JobId,
        aliases: &Aliases,
        owner: FileOwner,
    ) -> io::Result<PathBuf> {
        let mut state = self.state();
        let mount = state.mount.as_ref().ok_or_else(|| io::Error::other("the mount is gone"))?;
        mount.add_aliases(job, aliases, owner)?;
        let path = mount.path_of_inputs(job);
        // A repair need not show them again: the task that has them loses its attempt.
        let shown = MountedJob {
            number: NO_IMAGE,
            inputs: Vec::new(),
            owner,
            failed_before: FailedReads::default(),
            is_image: false,
            is_away: false,
        };
        state.jobs.insert(job, shown);
        Ok(path)
    }

    /// Returns true for a path in the plain mount.
    pub(super) fn contains(&self, path: &Path) -> bool {
        path.starts_with(self.data.join(MOUNT))
    }

    /// Adds inputs to the plain mount. Returns their path there, unless they have an image.
    fn add(
        &self,
        job: JobId,
        number: u64,
        inputs: NamedInputs,
        owner: FileOwner,
        image: Option<(Arc<Images>, PathBuf)>,
    ) -> Result<PathBuf, String> {
        let mut state = self.state();
        let Some(mount) = &state.mount else {
            return Err("the mount that shows inputs is gone".to_owned());
        };
        mount.add_job(job, &inputs, owner).map_err(|error| error.to_string())?;
        // If the connection broke in the meantime, the image is no longer mounted.
        let is_current = |images| state.images.as_ref().is_some_and(|it| Arc::ptr_eq(it, &images));
        let image = image.and_then(|(images, path)| is_current(images).then_some(path));
        let is_image = image.is_some();
        let path = image.unwrap_or_else(|| mount.path_of_inputs(job));
        // Keep the old count: running tasks compare it with the value that they read earlier.
        let before = state.jobs.get(&job);
        let failed_before = before
            .map_or_else(FailedReads::default, |it| it.failed_before + state.image_failures(it));
        let shown = MountedJob { number, inputs, owner, failed_before, is_image, is_away: false };
        state.jobs.insert(job, shown);
        Ok(path)
    }

    pub(super) fn cache(&self) -> Option<CacheAccess> {
        self.state().mount.as_ref().map(Mount::cache_access)
    }

    pub(super) fn plain_path(&self, job: JobId) -> Option<PathBuf> {
        self.state().mount.as_ref().map(|mount| mount.path_of_inputs(job))
    }

    /// Returns true if the job is still mounted under `number`. Otherwise it must be mounted again,
    /// possibly at another path.
    pub(super) fn is_shown(&self, job: JobId, number: u64) -> bool {
        let state = self.state();
        let stands = |shown: &MountedJob| shown.number == number && !shown.is_away;
        state.mount.is_some() && state.jobs.get(&job).is_some_and(stands)
    }

    /// Unmounts the inputs mounted under `number`. A later mount of the job under another number
    /// stays.
    pub(super) fn hide(&self, job: JobId, number: u64) {
        let mut state = self.state();
        if state.jobs.get(&job).is_some_and(|shown| shown.number == number) {
            state.jobs.remove(&job);
            if let Some(mount) = &state.mount {
                mount.remove_job(job);
            }
        }
        if let Some(images) = &state.images {
            images.hide(number);
        }
    }

    /// Remounts if a connection broke. Tasks that were reading got errors; later tasks find the
    /// same paths as before.
    pub(super) fn remount_if_broken(&self) {
        self.repair(&mut self.state());
    }

    pub(super) fn remount_if_notified(&self) {
        // The kernel reports a change once, so other slots must wait until it is counted.
        let mut state = self.state();
        let mut table = [PollFd::new(&self.mount_table, PollFlags::PRI)];
        if poll(&mut table, Some(&Timespec::default())) != Ok(0)
            || state.mount.as_ref().is_some_and(Mount::is_closed)
            || state.images.as_ref().is_some_and(|it| it.is_closed())
        {
            self.repair(&mut state);
        }
    }

    fn repair(&self, state: &mut State) {
        if state.has_ended {
            return;
        }
        let is_mounted = state.mount.as_ref().is_some_and(Mount::is_alive);
        if !is_mounted {
            state.count_broken_connection(|_| true);
            state.end();
            match self.mount() {
                Ok(mount) => {
                    tracing::warn!(at = %mount.at().display(), "the mount was gone and is made again");
                    for (job, shown) in &mut state.jobs {
                        let added = mount.add_job(*job, &shown.inputs, shown.owner);
                        shown.is_away = added.is_err();
                        if let Err(error) = added {
                            tracing::warn!(%job, %error, "inputs are not shown any more");
                        }
                    }
                    state.mount = Some(mount);
                }
                Err(error) => {
                    let error = node::log::chain(&error);
                    tracing::warn!(error, "the mount cannot be made again");
                }
            }
        }
        self.remount_images(state);
    }

    /// Remounts the images if their connection broke. Needs a working plain mount.
    fn remount_images(&self, state: &mut State) {
        let is_whole = state.images.as_ref().is_some_and(|images| images.is_alive());
        if is_whole || !self.has_images {
            return;
        }
        state.count_broken_connection(|shown| shown.is_image);
        state.end_images();
        state.jobs.values_mut().filter(|it| it.is_image).for_each(|it| it.is_away = true);
        let Some(mount) = &state.mount else { return };
        let images = match self.images(mount) {
            Ok(images) => images,
            Err(error) => {
                let error = node::log::chain(&error);
                return tracing::warn!(error, "images of inputs cannot be mounted again");
            }
        };
        tracing::warn!("the connection with images was gone and is made again");
        for (job, shown) in state.jobs.iter_mut().filter(|(_, shown)| shown.is_image) {
            match images.show(shown.number, &shown.inputs, shown.owner) {
                Ok(_) => shown.is_away = false,
                Err(error) => {
                    let error = node::log::chain(&error);
                    tracing::warn!(%job, error, "inputs are not shown any more");
                }
            }
        }
        state.images = Some(images);
    }

    /// Returns how often the mount has failed a reader of the job's inputs since they were mounted.
    /// A broken connection counts for every job once it is repaired.
    pub(super) fn failed_reads(&self, job: JobId) -> FailedReads {
        let state = self.state();
        state.jobs.get(&job).map_or_else(FailedReads::default, |shown| {
            shown.failed_before + state.failed_reads(job, shown)
        })
    }

    /// Unmounts everything for good.
    pub(super) fn end(&self) {
        let mut state = self.state();
        state.has_ended = true;
        state.end();
    }

    fn state(&self) -> MutexGuard<'_, State> {
        // A panic under the lock cannot leave the state inconsistent.
        self.state.lock()
    }
}

impl State {
    /// Unmounts everything.
    fn end(&mut self) {
        self.end_images();
        self.mount = None;
    }

    /// Unmounts the images. Dropping them is not enough, because a concurrent `show` may hold
    /// another reference.
    fn end_images(&mut self) {
        if let Some(images) = self.images.take() {
            images.end();
        }
    }

    /// Like [`Mounted::failed_reads`], but only for the current mounts.
    fn failed_reads(&self, job: JobId, shown: &MountedJob) -> FailedReads {
        let plain =
            self.mount.as_ref().map_or_else(FailedReads::default, |mount| mount.failed_reads(job));
        plain + self.image_failures(shown)
    }

    fn image_failures(&self, shown: &MountedJob) -> FailedReads {
        let images = if shown.is_image { self.images.as_ref() } else { None };
        images.map_or_else(FailedReads::default, |images| images.failed_reads(shown.number))
    }

    /// Counts a broken connection as a failure for each affected job.
    fn count_broken_connection(&mut self, is_concerned: impl Fn(&MountedJob) -> bool) {
        let mut jobs = std::mem::take(&mut self.jobs);
        for (job, shown) in &mut jobs {
            if is_concerned(shown) {
                shown.failed_before = shown.failed_before + self.failed_reads(*job, shown);
                shown.failed_before.retryable += 1;
            }
        }
        self.jobs = jobs;
    }
}

/// Mounts inputs as an image, evicting unused images if necessary.
fn show_image(
    images: &Images,
    number: u64,
    inputs: &NamedInputs,
    owner: FileOwner,
    make_space: &dyn Fn() -> bool,
) -> Result<PathBuf, ImageMountError> {
    loop {
        match images.show(number, inputs, owner) {
            Err(ImageMountError::Full) if make_space() => {}
            shown => return shown,
        }
    }
}
