//! Makes the views of a caller's files, and keeps them between the tasks of a job. Each serves one task at a time.

use std::collections::HashMap;
use std::fs::{self, DirBuilder};
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};

use client::Client;
use mount::CacheAccess;
use mount::mirror::{Facts, MirrorConfig, MirrorMount, Unanswered};
use node::clock::Clock;
use parking_lot::Mutex;
use proto::ids::JobId;
use proto::mirror::MirrorPlan;
use proto::status::Cause;
use proto::time::{Duration, Instant};

use super::copy::MirrorCopy;
pub(crate) use super::layout::Host;
use super::layout::Layout;
use crate::inputs::file_owner;
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::folders::removal::{PRIVATE, remove_folder};
use crate::spawn::restrict_to;

/// How long an unused view stays (estimated: longer than the gap between two tasks of a job).
const KEPT: Duration = Duration::from_secs(60);

/// The number of unused mounts from which a new one takes the place of the oldest.
const SPARE_MOUNTS: usize = 16;

/// How long the tasks of a job wait for a caller that is away.
const LONGEST_ABSENCE: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug)]
pub(crate) struct Views {
    client: Arc<Client>,
    clock: Clock,
    /// The folder of all tasks, which the worker clears at its start.
    folder: PathBuf,
    facts: Mutex<HashMap<JobId, Weak<Facts>>>,
    /// The views that no task has now, each with the end of its time, the oldest first.
    spares: Mutex<Vec<(Instant, View)>>,
}

#[derive(Debug)]
pub(super) struct View {
    pub(super) facts: Arc<Facts>,
    pub(super) layout: Layout,
    pub(super) way: Way,
    /// It must be dropped after the mount.
    _folder: ViewFolder,
}

#[derive(Debug)]
pub(super) enum Way {
    Mount(MirrorMount),
    Copy(MirrorCopy),
}

#[derive(Debug)]
struct ViewFolder {
    path: PathBuf,
    is_mount: bool,
}

impl Views {
    pub(crate) fn new(clock: Clock, client: Arc<Client>, folder: &Path) -> Views {
        let folder = folder.to_owned();
        Views { clock, client, folder, facts: Mutex::default(), spares: Mutex::default() }
    }

    /// Returns a spare view of a job, or a new one. Only a worker with FUSE has a `cache`.
    pub(super) fn take(
        &self,
        (job, plan): (JobId, &MirrorPlan),
        host: Host,
        cache: Option<CacheAccess>,
        cancel: &Cancel,
    ) -> Result<View, RunError> {
        let mut spares = self.spares.lock();
        let fits = |(_, view): &(Instant, View)| {
            let old = &view.layout.host;
            view.facts.job == job && old.user == host.user && old.image == host.image
        };
        if let Some(position) = spares.iter().rposition(fits) {
            return Ok(spares.remove(position).1);
        }
        // So there are never more copies than slots.
        let room = if cache.is_some() { SPARE_MOUNTS } else { 1 };
        let oldest = (spares.len() >= room).then(|| spares.remove(0));
        drop(spares);
        drop(oldest);

        let path = self.folder.join(format!("mirror-{:012x}", node::random::bits()? >> 80));
        let layout = Layout::new(plan, host, path.join("root"), cache.is_some())?;
        let facts = self.facts_of(job, plan, cancel)?;
        DirBuilder::new().mode(PRIVATE).create(&path)?;
        let folder = ViewFolder { path, is_mount: cache.is_some() };
        layout.host.user.map(|user| restrict_to(&folder.path, user)).transpose()?;
        fs::create_dir(&layout.root)?;
        let way = match cache {
            Some(cache) => {
                let config = MirrorConfig {
                    facts: Arc::clone(&facts),
                    owner: file_owner(layout.host.user),
                    cache: folder.path.join("cache"),
                    worker_entries: layout.worker_entries(),
                    prefix: layout.prefix().map(Path::to_owned),
                };
                DirBuilder::new().mode(PRIVATE).create(&config.cache)?;
                let mount = MirrorMount::start(layout.root.clone(), config, cache);
                Way::Mount(mount.map_err(|it| std::io::Error::other(node::log::chain(&it)))?)
            }
            None => Way::Copy(MirrorCopy::make(&facts, &layout, self.client.clone(), cancel)?),
        };
        Ok(View { facts, layout, way, _folder: folder })
    }

    pub(super) fn keep(&self, view: View) {
        self.spares.lock().push((self.clock.now() + KEPT, view));
    }

    /// Makes the next task of a job ask anew. So it does not start while its caller is away, and does not get
    /// the addresses of files that storage has dropped meanwhile.
    pub(super) fn forget(&self, job: JobId) {
        self.facts.lock().remove(&job);
        self.remove_spares(|(_, view)| view.facts.job == job);
    }

    pub(crate) fn remove_idle(&self, now: Instant) {
        self.remove_spares(|(kept_until, _)| *kept_until <= now);
    }

    /// It does not wait for the disk.
    fn remove_spares(&self, is_needless: impl FnMut(&mut (Instant, View)) -> bool) {
        let needless = Vec::from_iter(self.spares.lock().extract_if(.., is_needless));
        if !needless.is_empty() {
            _ = std::thread::Builder::new().spawn(move || drop(needless));
        }
    }

    fn facts_of(
        &self,
        job: JobId,
        plan: &MirrorPlan,
        cancel: &Cancel,
    ) -> Result<Arc<Facts>, RunError> {
        if let Some(known) = self.facts.lock().get(&job).and_then(Weak::upgrade) {
            return Ok(known);
        }
        let new = Arc::new(Facts::new(job, plan.clone(), Arc::clone(&self.client)));
        new.check_caller(&|| !cancel.is_cancelled())?;
        let mut all = self.facts.lock();
        all.retain(|_, facts| facts.strong_count() > 0);
        // Another slot may have been faster.
        Ok(all.entry(job).or_insert_with(|| Arc::downgrade(&new)).upgrade().unwrap_or(new))
    }
}

impl From<Unanswered> for RunError {
    fn from(why: Unanswered) -> RunError {
        match why {
            Unanswered::Unwanted => RunError::Cancelled,
            Unanswered::Away(time) if time < LONGEST_ABSENCE => RunError::CallerAway,
            Unanswered::Away(_) => RunError::Task(
                Cause::InputFailed,
                "the `remuda run` that has the task's files has been away for a day".to_owned(),
            ),
            Unanswered::Failed(why) => {
                RunError::Machine(Cause::InputFailed, std::io::Error::other(why))
            }
        }
    }
}

impl Drop for ViewFolder {
    fn drop(&mut self) {
        // This also ends the mount in the namespaces of helpers. If it is still here, nothing is removed through it.
        let unmounted = if self.is_mount { fs::remove_dir(self.path.join("root")) } else { Ok(()) };
        if let Err(error) = unmounted.and_then(|()| remove_folder(&self.path)) {
            tracing::debug!(%error, "a view of a caller's files stays until the worker's next start");
        }
    }
}
