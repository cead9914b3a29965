//! Starts, owns and ends a mount, for `remuda mount` and for workers.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{RecvTimeoutError, Sender, channel};
use std::time::Duration;

use client::Client;
use fuser::{INodeNo, Notifier};
use proto::ids::JobId;

use crate::aliases::Aliases;
use crate::blocks::Blocks;
use crate::cache::{Cache, CacheLock};
use crate::cache_access::CacheAccess;
use crate::counters::MountCounters;
use crate::error::MountError;
use crate::files::Files;
use crate::fuse::Connection;
use crate::fuse_session::FuseSession;
use crate::images::{Images, ImagesError, clean_trees};
use crate::logic::failed_reads::FailedReads;
use crate::logic::inodes::Inode;
use crate::logic::inputs::{INPUTS, InvalidInput, ResolvedInput};
use crate::logic::tree::FileOwner;
use crate::mounting;
use crate::remote_store::{Cluster, RemoteStore};
use crate::result_trees::ResultTrees;
use crate::sharing::Sharing;
use crate::thread_pool::ThreadPool;
use crate::view::{Scope, View};

/// The default number of threads that receive kernel requests.
pub const THREADS: usize = 4;

/// The fewest threads that fetch blocks, estimated to keep several storage nodes busy.
const LEAST_FETCHERS: usize = 16;

/// The number of them for each thread that verifies blocks. They mostly wait, each for up to one large block.
const FETCHERS_PER_VERIFIER: usize = 4;

/// The number of threads that resolve lookups.
const RESOLVERS: usize = 8;

/// The maximum number of queued fetches, and of queued lookups. The kernel sends at most one
/// request per blocked thread, so this only guards against a faulty kernel.
const QUEUED: usize = 16_384;

/// The kernel's read-ahead for sequential readers in KiB, equal to its largest request.
pub(crate) const READ_AHEAD_KIB: u32 = 1_024;

/// The subfolder of the cache below which trees are mounted.
const TREES: &str = "trees";

/// The subfolder of the cache for the trees' image files.
const IMAGES: &str = "images";

/// The interval between checks for unused trees.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of a mount.
#[derive(Clone, Copy, Debug)]
pub struct MountConfig<'a> {
    /// The mount point, an empty folder. A dead Remuda mount there is removed first.
    pub at: &'a Path,
    /// The folder for cached blocks, created if missing. It must not be inside the mount or used by
    /// another process.
    pub cache: &'a Path,
    /// The size limit of the cache folder in bytes.
    pub cache_bytes: u64,
    /// The number of threads that receive kernel requests; see [`THREADS`].
    pub threads: usize,
}

/// A mounted file system.
///
/// Dropping it unmounts it. Processes inside keep their access until this process exits, and then
/// get errors for uncached data.
pub struct Mount {
    view: Arc<View>,
    /// The mounted trees, and a sender whose drop stops the thread that unmounts idle ones.
    trees: Option<(Arc<Images>, Sender<()>)>,
    /// Tells the kernel to forget folders of jobs. That blocks until all lookups in `jobs` are
    /// answered, so the threads that answer them must not do it.
    invalidations: ThreadPool,
    sharing: Arc<Sharing>,
    serving: FuseSession,
    /// The cache folder.
    cache: PathBuf,
    _cache_lock: CacheLock,
}

impl std::fmt::Debug for Mount {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Mount").field("serving", &self.serving).finish_non_exhaustive()
    }
}

impl Mount {
    /// Mounts the file system and starts serving it.
    ///
    /// # Errors
    /// [`MountError`]. Nothing is mounted on error.
    pub fn start(config: MountConfig<'_>, client: Arc<Client>) -> Result<Mount, MountError> {
        Mount::of_scope(config, client, Arc::default(), Scope::Cluster)
    }

    /// Works like [`Mount::start`], but shows only the jobs that are added. It also serves the blocks of `results`.
    pub fn for_tasks(
        config: MountConfig<'_>,
        client: Arc<Client>,
        results: Arc<ResultTrees>,
    ) -> Result<Mount, MountError> {
        Mount::of_scope(config, client, results, Scope::AddedJobs)
    }

    fn of_scope(
        config: MountConfig<'_>,
        client: Arc<Client>,
        results: Arc<ResultTrees>,
        scope: Scope,
    ) -> Result<Mount, MountError> {
        let at = mounting::prepare(config.at)?;
        if lies_inside(config.cache, &at) {
            return Err(MountError::CacheInside { path: config.cache.to_owned() });
        }
        let (cache, cache_lock, found) = Cache::open(config.cache)?;
        // A dead process may have left trees mounted in the cache folder.
        clean_trees(&config.cache.join(TREES));
        if let Err(error) = mounting::clean(&config.cache.join(IMAGES)) {
            let error = node::log::chain(&error);
            tracing::warn!(error, "a mount of a dead process stays behind");
        }
        let origin: Arc<dyn RemoteStore> = Arc::new(Cluster { client, results });
        let workers =
            |name, threads| ThreadPool::start(name, threads, QUEUED).map_err(MountError::Thread);
        let fetcher_count = LEAST_FETCHERS.max(FETCHERS_PER_VERIFIER * node::cores::threads());
        let fetchers = workers("mount-fetch", fetcher_count)?;
        let limit = config.cache_bytes;
        let blocks = Blocks::new(cache, found, limit, Arc::clone(&origin), fetchers);
        let files = Files::new(Arc::new(blocks), origin, workers("mount-lookup", RESOLVERS)?);
        let view = Arc::new(View::new(Arc::new(files), FileOwner::of_process(), scope));
        let invalidations = workers("mount-forget", 1)?;
        let blocks = Arc::clone(view.files().blocks());
        let sharing = Arc::new(Sharing { blocks, thread: workers("mount-share", 1)? });
        let connection = Connection::new(Arc::clone(&view));
        let visible = match scope {
            // Other accounts would read with the client's key.
            Scope::Cluster => mounting::Visible::ToOwner,
            Scope::AddedJobs => mounting::Visible::for_tasks(),
        };
        let serving = FuseSession::start(
            connection,
            at,
            config.threads,
            READ_AHEAD_KIB,
            (visible, mounting::Writing::Refused),
        )?;
        let cache = config.cache.to_owned();
        Ok(Mount {
            view,
            trees: None,
            invalidations,
            sharing,
            serving,
            cache,
            _cache_lock: cache_lock,
        })
    }

    /// Makes lookups in `trees` mount EROFS images in the cache folder. Without this call, `trees`
    /// links to the plain folders.
    ///
    /// # Errors
    /// [`ImagesError`] if this system does not allow it.
    pub fn mount_trees(&mut self) -> Result<(), ImagesError> {
        let hidden = self.cache.join(IMAGES);
        let folder = self.cache.join(TREES);
        let images = Arc::new(self.start_images(&hidden, &folder)?);
        let (end, ended) = channel();
        let lent = Arc::clone(&images);
        let thread = std::thread::Builder::new().name("mount-idle".to_owned());
        let looking = thread.spawn(move || {
            while ended.recv_timeout(IDLE_CHECK_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                lent.unmount_idle();
            }
        });
        looking.map_err(MountError::Thread)?;
        self.view.mount_trees(Arc::clone(&images)).map_err(MountError::Thread)?;
        self.trees = Some((images, end));
        Ok(())
    }

    /// Returns the mount points of the FUSE connections, for a [`Watchdog`](crate::Watchdog).
    #[must_use]
    pub fn connections(&self) -> Vec<PathBuf> {
        let trees = self.trees.iter().map(|(images, _)| images.connection());
        std::iter::once(self.at()).chain(trees).map(Path::to_owned).collect()
    }

    /// Returns the mount point.
    #[must_use]
    pub fn at(&self) -> &Path {
        self.serving.at()
    }

    /// Serves `inputs` at `jobs/<job>/inputs` until [`Mount::remove_job`], to `owner` alone.
    ///
    /// Another call with the same inputs has no effect; different inputs replace the folder. For a
    /// job that was not added, the mount gets the inputs from the masters.
    pub fn add_job(
        &self,
        job: JobId,
        inputs: &[(String, ResolvedInput)],
        owner: FileOwner,
    ) -> Result<(), InvalidInput> {
        if self.view.add_job(job, inputs, owner)? {
            forget_job(self.serving.notifier(), job);
        }
        Ok(())
    }

    /// Like [`Mount::add_job`], for a job that the mount has never had.
    ///
    /// # Errors
    /// Fails if a folder is not one of this mount.
    pub fn add_aliases(
        &self,
        job: JobId,
        aliases: &Aliases,
        owner: FileOwner,
    ) -> std::io::Result<()> {
        if !aliases.are_on(self.serving.device()) {
            return Err(std::io::Error::other("the mount that shows inputs was made again"));
        }
        self.view.add_tree(job, aliases.tree.clone(), owner);
        Ok(())
    }

    /// Undoes [`Mount::add_job`]. Processes inside the folder keep their access.
    pub fn remove_job(&self, job: JobId) {
        if self.view.remove_job(job) {
            // The kernel may have a request pending in that folder.
            let notifier = self.serving.notifier().clone();
            // If the queue is full, the kernel's entry expires after a second anyway.
            let _ = self.invalidations.submit(move |_| forget_job(&notifier, job));
        }
    }

    /// Returns how many reads of a job's inputs failed since [`Mount::add_job`], through no fault
    /// of the reader.
    #[must_use]
    pub fn failed_reads(&self, job: JobId) -> FailedReads {
        self.view.failed_reads(job)
    }

    #[must_use]
    pub fn path_of_inputs(&self, job: JobId) -> PathBuf {
        self.at().join("jobs").join(job.to_string()).join(INPUTS)
    }

    /// Returns the access of other workers to the cache. It ends with this mount.
    #[must_use]
    pub fn sharing(&self) -> std::sync::Weak<Sharing> {
        Arc::downgrade(&self.sharing)
    }

    /// Returns the access of the worker to the cache.
    #[must_use]
    pub fn cache_access(&self) -> CacheAccess {
        CacheAccess(Arc::clone(self.view.files()))
    }

    /// Returns true if the kernel has closed the connection. This does not read the table of mounts.
    #[must_use]
    pub fn is_closed(&self) -> bool {
        self.serving.is_closed()
    }

    /// Returns false once the mount is no longer served or was unmounted.
    #[must_use]
    pub fn is_alive(&self) -> bool {
        self.serving.is_alive()
    }

    /// Calls `run` when the kernel closes the connection, which happens once the mount is unmounted
    /// and no longer in use.
    pub fn on_end(&self, run: impl FnOnce() + Send + 'static) {
        self.serving.on_end(run);
    }

    /// Starts serving trees as images in `folder`, from a second mount at `hidden`.
    ///
    /// # Errors
    /// [`ImagesError`] if the kernel or this process's privileges do not allow it.
    pub fn start_images(&self, hidden: &Path, folder: &Path) -> Result<Images, ImagesError> {
        Images::start(self.view.files(), hidden, folder)
    }

    /// Returns the totals since the start.
    #[must_use]
    pub fn counters(&self) -> MountCounters {
        self.view.files().blocks().counters()
    }
}

/// Invalidates the kernel's cached entry for a job's folder after a change.
fn forget_job(notifier: &Notifier, job: JobId) {
    let name = job.to_string();
    if let Err(error) = notifier.inval_entry(INodeNo(Inode::JOBS.0), name.as_ref()) {
        // The entry expires after a second anyway.
        tracing::debug!(%job, %error, "the kernel does not forget a job's folder");
    }
}

/// Returns true if `path`, which need not exist, is inside the canonical path `folder`.
fn lies_inside(path: &Path, folder: &Path) -> bool {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    let there = absolute.ancestors().find_map(|it| it.canonicalize().ok());
    there.is_some_and(|it| it.starts_with(folder))
}

impl Drop for Mount {
    fn drop(&mut self) {
        if let Some((images, _)) = &self.trees {
            images.end();
        }
        // Processes still inside keep the view alive, but another mount may take over the cache
        // folder.
        self.view.files().blocks().detach_disk_cache();
    }
}
