//! Provides the container image and the conda environment of a job. See `spawn/root.rs` for how a
//! process enters them.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mount::FailedReads;
use proto::description::{CONDA_INPUT, IMAGE_INPUT, InputSource, Start};
use proto::name::Pointer;
use proto::status::Cause;

use super::startup::{DEFAULT_PATH, Startup, Variables};
use crate::inputs::{Inputs, Prepared};
use crate::logic::job::JobSpec;
use crate::runtime::cancel::Cancel;
use crate::runtime::error::RunError;
use crate::runtime::stage::folder_in_place;
use crate::spawn::host_files::host_files;
use crate::spawn::{Command, Root, Spawner};

/// The software that a job asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Wish {
    image: Option<Pointer>,
    conda: Option<Pointer>,
    start: Start,
    /// The device and the inode of the folder of `--in-place`.
    place: Option<[u64; 2]>,
}

/// The software of a job on this worker. It stays as long as this value.
#[derive(Debug)]
pub(crate) struct Software {
    trees: Vec<Prepared>,
    pub(crate) startup: Arc<Startup>,
    failed_before: FailedReads,
}

impl Wish {
    /// Returns `None` for a job that uses the worker's software.
    pub(crate) fn of(spec: &JobSpec, start: &Start) -> Result<Option<Wish>, RunError> {
        let tree = |name: &str| match spec
            .description
            .inputs
            .iter()
            .find(|input| input.name == name)
            .map(|input| &input.source)
        {
            _ if !spec.options.is_software(name) => Ok(None),
            Some(&InputSource::Tree { tree, length }) => {
                Ok(Some(Pointer { is_tree: true, file: tree, length }))
            }
            _ => Err(RunError::Task(
                Cause::InputFailed,
                format!(
                    "--{0} names no stored folder: store it with `remuda put --{0}`",
                    &name[1..]
                ),
            )),
        };
        let image = tree(IMAGE_INPUT)?;
        let conda = tree(CONDA_INPUT)?;
        let place = || match start {
            Start::InPlace(path) => Path::new(OsStr::from_bytes(path))
                .metadata()
                .ok()
                .map(|found| [found.dev(), found.ino()]),
            _ => None,
        };
        Ok(image.or(conda).map(|_| Wish { image, conda, start: start.clone(), place: place() }))
    }

    pub(crate) fn has_conda(&self) -> bool {
        self.conda.is_some()
    }

    /// Mounts or fetches the software. `cluster` has the addresses of the masters.
    pub(crate) fn provide(
        &self,
        inputs: &Inputs,
        spawner: &Spawner,
        cluster: &str,
        last: &mut Arc<Startup>,
        cancel: &Cancel,
    ) -> Result<Software, RunError> {
        let mut trees = Vec::new();
        let mut root = Root::default();
        for (tree, path) in [(self.image, &mut root.image), (self.conda, &mut root.conda)] {
            if let Some((prepared, at)) =
                tree.map(|tree| inputs.show_software(tree, cancel)).transpose()?
            {
                trees.push(prepared);
                *path = Some(at);
            }
        }
        let numbers = trees.iter().map(Prepared::number);
        root.identities = numbers.chain(self.place.into_iter().flatten()).collect();
        // Software that was unmounted would seem to have no variables.
        inputs.remount_if_notified();
        let failed_before = failed_reads(&trees);
        root.failure_count = failed_before.retryable + failed_before.lasting;
        if root.image.is_some() {
            root.folders = self.folders(spawner, cluster)?;
            root.has_gpu = host_files().has_gpu();
        }
        if last.root != root {
            *last = Arc::new(Startup::read(root)?);
        }
        Ok(Software { trees, startup: last.clone(), failed_before })
    }

    /// Returns the folders of this machine that tasks in an image need.
    fn folders(&self, spawner: &Spawner, cluster: &str) -> Result<Vec<PathBuf>, RunError> {
        let sockets = cluster
            .strip_prefix("ipc://")
            .and_then(|paths| Path::new(paths.split(',').next()?).parent());
        let own = [spawner.folder().parent(), spawner.temporary().link(), sockets];
        let mut folders: Vec<_> = own.into_iter().flatten().map(Path::to_owned).collect();
        if let Start::InPlace(path) = &self.start {
            let found = folder_in_place(path, spawner.user())?;
            if std::env::split_paths(DEFAULT_PATH).any(|folder| folder.starts_with(&found)) {
                let text =
                    format!("--in-place in {} would cover the image's programs", found.display());
                return Err(RunError::Task(Cause::NotStarted, text));
            }
            folders.extend([found, OsStr::from_bytes(path).into()]);
        }
        Ok(folders)
    }
}

fn failed_reads(trees: &[Prepared]) -> FailedReads {
    trees.iter().map(Prepared::failed_reads).sum()
}

impl Software {
    /// Returns the failed reads of the software since it was provided.
    pub(crate) fn failed_reads(&self) -> FailedReads {
        failed_reads(&self.trees) - self.failed_before
    }

    /// Puts the software's start scripts before a command, and returns the spawner for it. `mount` is
    /// the newest mount that the process must see.
    pub(crate) fn enclose(
        &self,
        command: &mut Command,
        of_job: &Variables,
        spawner: &Spawner,
        mount: &Path,
    ) -> Spawner {
        self.startup.complete(command, of_job);
        spawner.in_root(Root {
            newest_mount: mount.to_owned(),
            home: self.startup.home.clone(),
            ..self.startup.root.clone()
        })
    }
}
