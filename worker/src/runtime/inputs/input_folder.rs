//! Puts a task's own inputs and the shared ones into one folder, as real and read-only files and folders.
//!
//! No entry is a symbolic link, which `find` and `tar` would not follow. A shared file stays one file for all
//! tasks, so that its locks hold.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use super::input_mounts::{InputMounts, make_mount_point};
use super::per_task_inputs::{PerTaskInputs, runs_as_root};
use crate::inputs::{Inputs, JobInputs, LinkTree, NamedPath, Shown};
use crate::runtime::error::RunError;
use crate::runtime::folders::baseline::FOR_INPUTS;
use crate::runtime::folders::folder::TaskFolder;

/// The mode of a folder that all may read and none may write.
const READABLE_FOLDER: u32 = 0o555;

/// What must last as long as the task may read its inputs.
pub(crate) struct InputFolder<'a> {
    pub(crate) mounts: &'a mut InputMounts,
    pub(crate) mounted: &'a mut Vec<Shown>,
    pub(crate) link_tree: &'a mut Option<LinkTree>,
}

impl InputFolder<'_> {
    /// Returns the task's `$REMUDA_INPUTS`.
    pub(crate) fn make(
        self,
        provider: &Inputs,
        view: &JobInputs,
        own: &PerTaskInputs,
        folder: &TaskFolder,
    ) -> Result<PathBuf, RunError> {
        let is_own = |input: &NamedPath| view.shared.iter().all(|shared| shared.name != input.name);
        let own_inputs = Vec::from_iter(own.named_paths().filter(is_own));
        let all = Vec::from_iter(view.shared.iter().chain(&own_inputs));
        if all.iter().all(|input| input.path == view.inputs.join(&input.name)) {
            return Ok(view.inputs.clone());
        }
        // The worker owns this folder, so that no other task can redirect what is in it.
        let on_disk = folder.path().join(FOR_INPUTS[0]);
        let path = if all.iter().all(|input| provider.is_in_mount(&input.path)) {
            let aliases = provider.show_aliases(&all, self.mounted)?;
            let path = aliases.path.clone();
            self.mounted.push(aliases);
            path
        } else if provider.can_bind() {
            if runs_as_root(folder) {
                own.fetched_folders(folder).try_for_each(|fetched| self.mounts.protect(fetched))?;
            }
            bind_all(&all, &on_disk, self.mounts, runs_as_root(folder))?;
            return Ok(on_disk);
        } else {
            let tree = view.link_trees.take(&own_inputs).map_err(RunError::of_copying)?;
            self.link_tree.insert(tree).path().to_owned()
        };
        // The links in a checkpoint from another kind of worker may lead there.
        if view.spec.options.checkpoint.is_some() {
            fill(&on_disk, &all, |input, at| symlink(path.join(&input.name), at))?;
        }
        Ok(path)
    }
}

fn bind_all(
    inputs: &[&NamedPath],
    folder: &Path,
    mounts: &mut InputMounts,
    needs_protection: bool,
) -> io::Result<()> {
    fill(folder, inputs, |input, at| make_mount_point(&input.path, at))?;
    if needs_protection {
        mounts.protect(folder)?;
    }
    inputs.iter().try_for_each(|input| mounts.bind(&input.path, &folder.join(&input.name)))
}

/// Makes an entry for each input in an empty folder, and leaves that read-only.
fn fill(
    folder: &Path,
    inputs: &[&NamedPath],
    make_entry: impl Fn(&NamedPath, &Path) -> io::Result<()>,
) -> io::Result<()> {
    for input in inputs {
        let at = folder.join(&input.name);
        fs::create_dir_all(at.parent().unwrap_or(folder))?;
        make_entry(input, &at)?;
    }
    for above in inputs.iter().flat_map(|input| Path::new(&input.name).ancestors().skip(1)) {
        fs::set_permissions(folder.join(above), Permissions::from_mode(READABLE_FOLDER))?;
    }
    Ok(())
}
