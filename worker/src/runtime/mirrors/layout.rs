//! Decides at which paths a task sees its caller's files, and the worker's.
//!
//! With a mount namespace, the caller's folders cover the worker's. Without one, they lie below the view's root.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};

use mount::mirror::WorkerEntries;
use proto::mirror::{Creation, LOCALES, MirrorPlan, RawPath, ZONES, is_language_variable};

use crate::runtime::error::RunError;
use crate::runtime::process::startup::Variables;
use crate::spawn::processes::{FOLDER_VARIABLE, OUTPUTS_VARIABLE};
use crate::spawn::{Command, Covering, Spawner, TaskUser, has_mount_namespaces, resolve};

/// The paths at which a task finds the root that the covers hide, and the worker's data folder.
const WORKER_ROOT: &str = "/remuda/worker";
const DATA: &str = "/remuda/data";

/// The facts of a worker that the tasks of one job depend on.
#[derive(Clone, Debug)]
pub(crate) struct Host {
    pub(crate) data: PathBuf,
    pub(crate) image: Option<PathBuf>,
    pub(crate) has_conda: bool,
    pub(crate) user: Option<TaskUser>,
    /// The folder whose hidden entries stand in for those of the caller's home.
    pub(crate) home: Option<PathBuf>,
}

#[derive(Clone, Debug)]
pub(super) struct Layout {
    pub(super) plan: MirrorPlan,
    pub(super) host: Host,
    /// The folder of the worker that stands for the caller's root.
    pub(super) root: PathBuf,
    /// The folders of locales and time zones that must be the caller's.
    borrowed: Vec<&'static str>,
}

impl Layout {
    /// Fails if tasks would find something else here than on the caller's machine.
    pub(super) fn new(
        plan: &MirrorPlan,
        host: Host,
        root: PathBuf,
        has_fuse: bool,
    ) -> Result<Layout, RunError> {
        let base = host.image.as_deref().unwrap_or(Path::new("/"));
        let has_zone = |zone: &String| {
            resolve(base, &Path::new(ZONES).join(zone)).is_some_and(|it| base.join(it).exists())
        };
        let locale = plan.locales.iter().find(|name| !node::locale::exists(name));
        let zone = plan.zone.iter().find(|zone| !has_zone(zone));
        let lacks = if has_fuse { "mount namespaces" } else { "FUSE" };
        let why = match locale.or(zone) {
            _ if has_fuse && has_mount_namespaces() => None,
            Some(name) => Some(format!(
                "it lacks {name}, and {lacks} to take yours; set LC_ALL and TZ to what it has"
            )),
            None if plan.needs_installation => Some(format!(
                "the program is of an installation of yours, and the worker has no {lacks}"
            )),
            None if plan.needs_paths && !has_mount_namespaces() => Some(
                "it has no mount namespaces to show your absolute paths; give relative ones".into(),
            ),
            None => None,
        };
        if let Some(why) = why {
            return Err(RunError::Unfit(format!("this worker cannot run the task: {why}")));
        }
        let borrowed = locale.map(|_| LOCALES).into_iter().chain(zone.map(|_| ZONES)).collect();
        Ok(Layout { plan: plan.clone(), host, root, borrowed })
    }

    /// Returns the root, if tasks see the caller's paths below that.
    pub(super) fn prefix(&self) -> Option<&Path> {
        (!has_mount_namespaces()).then_some(&self.root)
    }

    /// Returns the path at which tasks see one of the caller's.
    pub(super) fn of_caller(&self, path: &Path) -> PathBuf {
        match self.prefix() {
            Some(root) if self.is_covered(path) => below(root, path),
            _ => path.to_owned(),
        }
    }

    /// Returns the path at which tasks see one of the worker's.
    pub(super) fn of_worker(&self, path: &Path) -> PathBuf {
        match path.strip_prefix(&self.host.data) {
            _ if self.prefix().is_some() => path.to_owned(),
            Ok(inside) => Path::new(DATA).join(inside),
            Err(_) if self.is_covered(path) => {
                // An absolute link would lead back to the caller's folders.
                let real = self.host.image.is_none().then(|| path.canonicalize().ok()).flatten();
                below(Path::new(WORKER_ROOT), real.as_deref().unwrap_or(path))
            }
            Err(_) => path.to_owned(),
        }
    }

    /// Returns the target of the link that stands for the worker's own entry at a path of the caller.
    pub(super) fn worker_entry(&self, path: &Path, creation: Creation) -> Option<PathBuf> {
        let own = match self.plan.home.as_ref().and_then(|home| path.strip_prefix(home).ok()) {
            Some(hidden) if creation == Creation::Discarded => {
                self.host.home.as_ref()?.join(hidden)
            }
            _ => path.to_owned(),
        };
        // The mount's only thread would wait for itself.
        if own.starts_with(&self.host.data) {
            return None;
        }
        let real = self.host.image.as_ref().map_or(own.clone(), |image| below(image, &own));
        let folder = real.parent()?;
        let is_open = |user: TaskUser| user.closed(folder).is_ok_and(|closed| closed.is_none());
        let exists = real.symlink_metadata().is_ok();
        let is_usable = (exists || creation == Creation::OnWorker && folder.is_dir())
            && self.host.user.is_none_or(is_open);
        is_usable.then(|| self.of_worker(&own))
    }

    pub(super) fn worker_entries(&self) -> WorkerEntries {
        let layout = self.clone();
        Box::new(move |path, creation| layout.worker_entry(path, creation))
    }

    /// Turns the worker's variables into those of a task with these folders. The job's come afterwards.
    pub(super) fn set_variables(&self, all: &mut Variables, folder: &Path, temporary: &Path) {
        // As on the caller's machine, results go to the current folder.
        all.remove(&OsString::from(OUTPUTS_VARIABLE));
        all.insert(FOLDER_VARIABLE.into(), folder.join("").into());
        all.insert("TMPDIR".into(), self.of_worker(temporary).into());
        all.insert("PWD".into(), self.of_caller(&self.plan.typed_folder).into());
        for name in ["HOME", "LD_LIBRARY_PATH", "PATH", "REMUDA_PROGRESS"] {
            all.entry(name.into()).and_modify(|list| *list = mapped(list, |it| self.of_worker(it)));
        }
        if self.host.image.is_some() {
            return;
        }
        all.retain(|name, _| !is_language_variable(name) && name != "TZ");
        all.extend(self.plan.home.iter().map(|home| ("HOME".into(), self.of_caller(home).into())));
        if !self.host.has_conda && !self.plan.search_path.as_os_str().is_empty() {
            let mut path = mapped(self.plan.search_path.as_os_str(), |it| self.of_caller(it));
            path.extend(
                all.remove(&OsString::from("PATH")).iter().flat_map(|it| [":".as_ref(), &**it]),
            );
            all.insert("PATH".into(), path);
        }
    }

    /// Returns the spawner that provides these paths. `has` tells whether the view has a folder.
    pub(super) fn enclose(
        &self,
        command: &mut Command,
        spawner: &Spawner,
        has: impl Fn(&Path) -> bool,
    ) -> Spawner {
        if self.prefix().is_some() {
            return spawner.clone();
        }
        for path in [&mut command.stdout, &mut command.stderr, &mut command.pid_file] {
            let real = PathBuf::from(OsString::from_vec(std::mem::take(path)));
            *path = self.of_worker(&real).into_os_string().into_vec();
        }
        let folder =
            |path: &Path| (RawPath::of(path), Covering::Folder(RawPath(below(&self.root, path))));
        let covers = self.plan.covers.iter().filter_map(|cover| match &cover.target {
            Some(target) => Some((cover.path.clone(), Covering::Link(target.clone()))),
            None => has(&cover.path).then(|| folder(&cover.path)),
        });
        let borrowed = self.borrowed.iter().map(|path| folder(path.as_ref()));
        let base = self.host.image.clone().unwrap_or_else(|| "/".into());
        let bound = vec![(base, WORKER_ROOT.into()), (self.host.data.clone(), DATA.into())];
        spawner.with_bound(bound).with_covers(covers.chain(borrowed).collect())
    }

    fn is_covered(&self, path: &Path) -> bool {
        self.plan.covers.iter().any(|cover| path.starts_with(&cover.path))
    }
}

/// Returns an absolute path as one below another root.
pub(super) fn below(root: &Path, path: &Path) -> PathBuf {
    root.components().chain(path.strip_prefix("/").unwrap_or(path).components()).collect()
}

/// Changes each entry of a list such as `PATH`.
fn mapped(list: &std::ffi::OsStr, change: impl Fn(&Path) -> PathBuf) -> OsString {
    let entries = std::env::split_paths(list).map(|it| change(&it).as_os_str().as_bytes().to_vec());
    OsString::from_vec(Vec::from_iter(entries).join(&b':'))
}
