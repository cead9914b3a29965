//! Gives a task with checkpoints the same paths in each attempt. Programs such as GROMACS keep them in
//! their restart files.
//!
//! The task's root gets a second path for each of its folders. The worker goes on using the first.

use std::cmp::Reverse;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::path::{Component, Path, PathBuf};

use proto::limits::TREE_DEPTH;

use super::folder::TaskFolder;
use crate::inputs::JobInputs;
use crate::runtime::inputs::copy::give;
use crate::runtime::inputs::per_task_inputs::PerTaskInputs;
use crate::spawn::{Command, Spawner, has_mount_namespaces};

const ROOT: &str = "/remuda";
const TASK: &str = "task";

pub(crate) const UNSTABLE: &str = "this worker has no mount namespaces, so the task's folder has \
    another path in each attempt: give the program relative paths";

/// Pairs of a path of the worker and its stable path, in the same order for each attempt.
#[derive(Debug)]
pub(crate) struct StablePaths(Vec<(PathBuf, PathBuf)>);

impl StablePaths {
    pub(crate) fn of_folder(folder: &TaskFolder) -> StablePaths {
        StablePaths(vec![pair(folder.path(), TASK), pair(folder.short_temporary(), "tmp")])
    }

    /// Returns `None` for an interpreter without checkpoints, and if this worker cannot provide the paths.
    pub(crate) fn of_call(folder: &TaskFolder) -> Option<StablePaths> {
        if folder.has_checkpoints { StablePaths::of_folder(folder).provided() } else { None }
    }

    /// `inputs` is the task's `$REMUDA_INPUTS`.
    pub(crate) fn of(
        folder: &TaskFolder,
        inputs: &Path,
        view: Option<&JobInputs>,
        own: &PerTaskInputs,
    ) -> StablePaths {
        let StablePaths(mut pairs) = StablePaths::of_folder(folder);
        // Those of a flow's task lie in its working folder.
        pairs.extend((!inputs.starts_with(folder.scratch())).then(|| pair(inputs, "inputs")));
        pairs.extend(view.filter(|it| !it.results.is_empty()).map(|it| pair(&it.parts, "parts")));
        if let Some(program) = view.and_then(|view| view.program.as_ref()) {
            let (real, stable) = pair(program, "program");
            pairs.push((real, stable.join(program.file_name().unwrap_or_default())));
        }
        for (number, input) in own.0.iter().enumerate() {
            let (real, stable) = pair(&input.placeholder_path, &format!("input-{number}"));
            // Programs look at the extension.
            let stable = stable.join(real.file_name().unwrap_or_default());
            pairs.push((real, stable));
        }
        StablePaths(pairs)
    }

    /// Returns `None` if this worker cannot provide the paths.
    pub(crate) fn provided(self) -> Option<StablePaths> {
        has_mount_namespaces().then_some(self)
    }

    /// Returns the paths that the task sees. Its attempts may run on workers of both kinds.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().map(|(real, stable)| if has_mount_namespaces() { &**stable } else { &**real })
    }

    /// Puts the stable paths into a command, and returns the spawner that provides them.
    pub(crate) fn enclose(&self, command: &mut Command, spawner: &Spawner) -> Spawner {
        let mut pairs = self.0.clone();
        pairs.retain(|(real, _)| real.exists());
        // Some lie inside others.
        pairs.sort_by_key(|(real, _)| Reverse(real.as_os_str().len()));
        let values = command.environment.iter_mut();
        // After a crash of the worker, this variable shows whose a process is.
        let values = values.filter(|(name, _)| name != crate::checkpoint::VARIABLE.as_bytes());
        let texts = values.map(|(_, value)| value).chain(&mut command.arguments);
        for text in texts.chain([&mut command.folder, &mut command.program, &mut command.name]) {
            *text = replaced(text, &pairs);
        }
        spawner.with_bound(pairs)
    }

    /// Points the links that a task has left at the worker's paths, for the collection of its outputs.
    pub(crate) fn correct_links(&self, folder: &TaskFolder) -> io::Result<()> {
        let mut open = vec![(folder.scratch(), 0), (folder.work(), 0)];
        while let Some((path, depth)) = open.pop() {
            let Ok(state) = path.symlink_metadata() else { continue };
            if state.is_dir() && depth < TREE_DEPTH && !folder.step_inputs.is_untouched(&path) {
                let entries = fs::read_dir(&path).into_iter().flatten().flatten();
                open.extend(entries.map(|entry| (entry.path(), depth + 1)));
            } else if state.is_symlink()
                && let Some(target) = self.corrected(folder.path(), &path)?
            {
                fs::remove_file(&path)?;
                symlink(target, &path)?;
                give(&path, folder.user())?;
            }
        }
        Ok(())
    }

    /// Returns the target that a link needs outside of the task's root, if that is another one.
    fn corrected(&self, folder: &Path, link: &Path) -> io::Result<Option<PathBuf>> {
        let target = fs::read_link(link)?;
        let inside = link.strip_prefix(folder).unwrap_or(link).as_os_str().as_bytes();
        let seen =
            outside_target(&seen_folder(folder), inside, target.as_os_str().as_bytes().to_vec());
        let seen = Path::new(OsStr::from_bytes(&seen));
        Ok(self.real(seen).or_else(|| (seen != target).then(|| seen.to_owned())))
    }

    fn real(&self, path: &Path) -> Option<PathBuf> {
        self.0.iter().find_map(|(real, stable)| {
            Some(real.components().chain(path.strip_prefix(stable).ok()?.components()).collect())
        })
    }
}

/// Returns the path at which a task with checkpoints sees its folder.
pub(crate) fn seen_folder(real: &Path) -> PathBuf {
    if has_mount_namespaces() { pair(real, TASK).1 } else { real.to_owned() }
}

/// Returns the target of the link at `path` of a task's folder. A relative one that leaves the folders
/// in there becomes absolute, because it depends on the place of `folder`.
pub(crate) fn outside_target(folder: &Path, path: &[u8], target: Vec<u8>) -> Vec<u8> {
    let mut reached: PathBuf = folder.join(OsStr::from_bytes(path));
    reached.pop();
    let mut parts = Path::new(OsStr::from_bytes(&target)).components().peekable();
    while parts.next_if_eq(&Component::ParentDir).is_some() {
        reached.pop();
    }
    if reached.starts_with(folder) && reached != folder {
        return target;
    }
    reached.extend(parts);
    reached.into_os_string().into_encoded_bytes()
}

fn pair(real: &Path, name: &str) -> (PathBuf, PathBuf) {
    (real.to_owned(), Path::new(ROOT).join(name))
}

/// Returns a text in which each first path of the pairs has become the second.
fn replaced(mut text: &[u8], pairs: &[(PathBuf, PathBuf)]) -> Vec<u8> {
    let mut new = Vec::with_capacity(text.len());
    while let Some((first, others)) = text.split_first() {
        let found = pairs.iter().find_map(|(real, stable)| {
            let rest = text.strip_prefix(real.as_os_str().as_bytes())?;
            // Otherwise it is only the beginning of another name.
            (!rest.first().is_some_and(u8::is_ascii_alphanumeric))
                .then_some((stable.as_os_str(), rest))
        });
        let (piece, rest) =
            found.unwrap_or((OsStr::from_bytes(std::slice::from_ref(first)), others));
        new.extend(piece.as_bytes());
        text = rest;
    }
    new
}
