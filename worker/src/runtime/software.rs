//! Provides the container image and the conda environment of a job. See `spawn/root.rs` for how a
//! process enters them.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mount::FailedReads;
use proto::description::{
    CONDA_INPUT, CONDA_PREFIX, CONDA_STARTER, IMAGE_INPUT, InputSource, Start, VARIABLES_FILE,
};
use proto::name::Pointer;
use proto::status::Cause;

use super::cancel::Cancel;
use super::error::RunError;
use super::stage::folder_in_place;
use crate::inputs::{Inputs, Prepared};
use crate::logic::job::JobSpec;
use crate::spawn::host_files::{GPU_FOLDER, PROGRAMS_FOLDER, host_files};
use crate::spawn::{Command, Root, Spawner};

/// The script of an Apptainer image that sets its variables, and then runs its arguments.
const SIF_STARTER: &str = ".singularity.d/actions/exec";

const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The most bytes of an image's variables. Linux starts no program with more.
const VARIABLES_BYTES: u64 = 8 << 20;

/// The software that a job asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Wish {
    image: Option<Pointer>,
    conda: Option<Pointer>,
    start: Start,
    /// The device and the inode of the folder of `--in-place`.
    place: Option<[u64; 2]>,
}

/// The software of a job on this worker. It stays as long as this value.
#[derive(Debug)]
pub(super) struct Software {
    trees: Vec<Prepared>,
    startup: Arc<Startup>,
    failed_before: FailedReads,
}

/// The variables and start scripts of some software. A slot keeps them for its next task.
#[derive(Debug, Default)]
pub(super) struct Startup {
    /// The root from which they were read.
    root: Root,
    image_variables: Vec<u8>,
    conda_variables: Vec<u8>,
    /// The paths as a task sees them, from the innermost script on.
    scripts: Vec<Vec<u8>>,
}

impl Wish {
    /// Returns `None` for a job that uses the worker's software.
    pub(super) fn of(spec: &JobSpec) -> Result<Option<Wish>, RunError> {
        let tree = |name: &str| match spec
            .description
            .inputs
            .iter()
            .find(|it| it.name == name)
            .map(|it| &it.source)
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
        let (image, conda) = (tree(IMAGE_INPUT)?, tree(CONDA_INPUT)?);
        let start = &spec.options.start;
        let place = || match start {
            Start::InPlace(path) => {
                Path::new(OsStr::from_bytes(path)).metadata().ok().map(|it| [it.dev(), it.ino()])
            }
            _ => None,
        };
        Ok(image.or(conda).map(|_| Wish { image, conda, start: start.clone(), place: place() }))
    }

    pub(super) fn has_conda(&self) -> bool {
        self.conda.is_some()
    }

    /// Mounts or fetches the software. `cluster` has the addresses of the masters.
    pub(super) fn provide(
        &self,
        inputs: &Inputs,
        spawner: &Spawner,
        cluster: &str,
        last: &mut Arc<Startup>,
        cancel: &Cancel,
    ) -> Result<Software, RunError> {
        let (mut trees, mut root) = (Vec::new(), Root::default());
        for (tree, path) in [(self.image, &mut root.image), (self.conda, &mut root.conda)] {
            if let Some((prepared, at)) = tree.map(|it| inputs.show(it, cancel)).transpose()? {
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
        }
        if last.root != root {
            *last = Arc::new(Startup::read(root)?);
        }
        Ok(Software { trees, startup: last.clone(), failed_before })
    }

    /// Returns the folders of this machine that tasks in an image need.
    fn folders(&self, spawner: &Spawner, cluster: &str) -> Result<Vec<PathBuf>, RunError> {
        let sockets =
            cluster.strip_prefix("ipc://").and_then(|it| Path::new(it.split(',').next()?).parent());
        let own = [spawner.folder().parent(), spawner.temporary().link(), sockets];
        let mut folders: Vec<_> = own.into_iter().flatten().map(Path::to_owned).collect();
        if let Start::InPlace(path) = &self.start {
            let found = folder_in_place(path, spawner.user())?;
            if std::env::split_paths(DEFAULT_PATH).any(|it| it.starts_with(&found)) {
                let text =
                    format!("--in-place in {} would cover the image's programs", found.display());
                return Err(RunError::Task(Cause::NotStarted, text));
            }
            folders.extend([found, OsStr::from_bytes(path).into()]);
        }
        Ok(folders)
    }
}

impl Startup {
    fn read(root: Root) -> Result<Startup, RunError> {
        if root
            .conda
            .as_ref()
            .is_some_and(|it| matches!(it.join("conda-meta").try_exists(), Ok(false)))
        {
            let text = "--conda names no conda environment: store one with `remuda put --conda`";
            return Err(RunError::Task(Cause::InputFailed, text.into()));
        }
        let mut startup = Startup::default();
        for (tree, variables, prefix, script) in [
            (&root.conda, &mut startup.conda_variables, CONDA_PREFIX, CONDA_STARTER),
            (&root.image, &mut startup.image_variables, "", SIF_STARTER),
        ] {
            let Some(tree) = tree else { continue };
            *variables = variables_of(tree)?;
            if tree.join(script).symlink_metadata().is_ok() {
                startup.scripts.push(format!("{prefix}/{script}").into());
            }
        }
        Ok(Startup { root, ..startup })
    }
}

fn failed_reads(trees: &[Prepared]) -> FailedReads {
    trees.iter().map(Prepared::failed_reads).sum()
}

fn variables_of(tree: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    // A link could lead to a file that only the worker may read.
    let file =
        File::options().read(true).custom_flags(libc::O_NOFOLLOW).open(tree.join(VARIABLES_FILE));
    match file.and_then(|it| it.take(VARIABLES_BYTES).read_to_end(&mut bytes)) {
        Err(error)
            if !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ELOOP | libc::EISDIR)) =>
        {
            Err(error)
        }
        _ => Ok(bytes),
    }
}

fn pairs(variables: &[u8]) -> impl Iterator<Item = (OsString, OsString)> {
    variables.split(|it| *it == 0).filter_map(|pair| {
        let mut halves =
            pair.splitn(2, |it| *it == b'=').map(|it| OsStr::from_bytes(it).to_owned());
        halves.next().zip(halves.next())
    })
}

impl Software {
    /// Returns the failed reads of the software since it was provided.
    pub(super) fn failed_reads(&self) -> FailedReads {
        failed_reads(&self.trees) - self.failed_before
    }

    /// Turns the worker's variables into those of the software.
    pub(super) fn set_variables(&self, all: &mut BTreeMap<OsString, OsString>, home: PathBuf) {
        if self.startup.root.image.is_some() {
            // The others describe this machine's software.
            let kept = ["USER", "LOGNAME", "TZ", "CUDA_DEVICE_ORDER"];
            all.retain(|name, _| {
                kept.iter().any(|it| name == it) || name.as_bytes().ends_with(b"_VISIBLE_DEVICES")
            });
            let defaults = [("PATH", DEFAULT_PATH), ("LANG", "C.UTF-8"), ("SHELL", "/bin/sh")];
            all.extend(defaults.map(|(name, value)| (name.into(), value.into())));
            all.insert("HOME".into(), home.into());
            all.extend(pairs(&self.startup.image_variables));
            let mut append = |name: &str, folder: &str| {
                let list = all.entry(name.into()).or_default();
                list.push(if list.is_empty() { folder.to_owned() } else { format!(":{folder}") });
            };
            append("PATH", PROGRAMS_FOLDER);
            if host_files().has_gpu() {
                append("LD_LIBRARY_PATH", GPU_FOLDER);
            }
        }
        if self.startup.root.conda.is_some() {
            all.retain(|name, _| name != "PYTHONPATH" && name != "PYTHONHOME");
            all.extend(pairs(&self.startup.conda_variables));
            let mut path = OsString::from(format!("{CONDA_PREFIX}/bin:"));
            path.extend(all.remove(OsStr::new("PATH")));
            let own = [
                ("PATH", path),
                ("CONDA_PREFIX", CONDA_PREFIX.into()),
                ("PYTHONNOUSERSITE", "1".into()),
            ];
            all.extend(own.map(|(name, value)| (name.into(), value)));
        }
    }

    /// Puts the software's start scripts before a command, and returns the spawner for it. `mount` is
    /// the newest mount that the process must see.
    pub(super) fn enclose(
        &self,
        command: &mut Command,
        spawner: &Spawner,
        mount: &Path,
    ) -> Spawner {
        for script in &self.startup.scripts {
            command.name = script.clone();
            command.arguments.insert(0, std::mem::replace(&mut command.program, script.clone()));
        }
        spawner.in_root(Root { newest_mount: mount.to_owned(), ..self.startup.root.clone() })
    }
}
