//! Combines a task's per-task inputs, such as the file named by its line, with the common inputs in one
//! folder.
//!
//! See `input_search.rs` for finding them and `writable_inputs.rs` for making them writable.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStringExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use client::Selection;
use mount::Alias;
use node::input_walks::{Input, Need, Target};
use proto::description::{PlaceholderValues, STDIN_INPUT, WORKDIR_INPUT, input_placeholder};
use rustix::process::geteuid;

use super::baseline::FOR_INPUTS;
use super::cancel::Cancel;
use super::copy::{Folders, OWN_FOLDER, copy, copy_attributes, has_like_copy, is_small};
use super::folder::TaskFolder;
use super::input_mounts::{InputMounts, is_folder};
use crate::inputs::dates::Dates;
use crate::inputs::{InputError, Inputs, JobInputs, Shown};
use crate::logic::job::JobSpec;

/// The mode of a folder that all may read and none may write.
const READABLE_FOLDER: u32 = 0o555;

/// The per-task inputs of one task.
#[derive(Debug, Default)]
pub(super) struct PerTaskInputs(pub(super) Vec<TaskInput>);

#[derive(Debug)]
pub(super) struct TaskInput {
    pub(super) name: String,
    pub(super) path: PathBuf,
    /// It keeps the file's name, because programs look at the extension.
    pub(super) placeholder_path: PathBuf,
    /// True if that path is the task's writable copy.
    pub(super) is_writable: bool,
    /// True if it is a copy in the task's folder.
    pub(super) is_copy: bool,
    /// True if `path` ends with the name that the entry has in its stored folder, such as that of a sample.
    pub(super) has_own_name: bool,
    /// See [`crate::inputs::TaskResults`].
    pub(super) content: Option<Selection>,
}

impl TaskInput {
    fn need(&self, view: &JobInputs) -> Need {
        need_of(view, &self.name, &self.path, self.has_own_name)
    }
}

impl PerTaskInputs {
    /// Returns true if the tasks of a job can have any.
    pub(super) fn exist(view: &JobInputs) -> bool {
        view.spec.per_task_inputs().next().is_some()
            || !view.results.is_empty()
            || view.step.is_some()
    }

    /// Lets a task of root change its `job:` inputs, as it could when they were copies.
    pub(super) fn allow_changes(
        &mut self,
        view: &JobInputs,
        folder: &TaskFolder,
        mounts: &mut InputMounts,
    ) -> io::Result<()> {
        let options = &view.spec.options;
        if !may_change_inputs(view, folder) {
            return Ok(());
        }
        for (number, own) in self.0.iter_mut().enumerate() {
            let is_result = options.results.iter().any(|input| input.name == own.name);
            if is_result && !own.is_copy && own.name != STDIN_INPUT && !view.walks.locks(&own.name)
            {
                own.path = mounts
                    .make_writable(&own.path, &folder.path().join(format!("layer-{number}")))?;
                own.placeholder_path.clone_from(&own.path);
            }
        }
        Ok(())
    }

    /// Adds the path of each input to a task's placeholders. An input that its row does not name has an
    /// empty path.
    pub(super) fn add_paths(&self, spec: &JobSpec, inputs: &Path, places: &mut PlaceholderValues) {
        let results = spec.options.results.iter().map(|input| &input.name);
        for name in spec.description.inputs.iter().map(|input| &input.name).chain(results) {
            let path = match self.0.iter().find(|own| own.name == *name) {
                Some(own) => own.placeholder_path.clone(),
                None if spec.options.row_inputs.contains(name) => PathBuf::new(),
                None => inputs.join(name),
            };
            places.add(input_placeholder(name), path.into_os_string().into_vec());
        }
    }

    /// Returns the name and path of each input.
    pub(super) fn iter(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.0.iter().map(|own| (Path::new(&own.name), own.path.as_path()))
    }

    /// Returns all paths under which a task may read these inputs.
    pub(super) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().flat_map(|own| [&*own.path, &*own.placeholder_path])
    }

    /// Returns the name and path of each input that the task has a writable copy of already.
    pub(super) fn writable(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.0
            .iter()
            .filter(|own| own.is_writable)
            .map(|own| (Path::new(&own.name), own.placeholder_path.as_path()))
    }

    /// Returns the name of an input that the command walks, but that is a link in the folder `inputs`.
    pub(super) fn missed_link(&self, view: &JobInputs, inputs: &Path) -> Option<&str> {
        let is_missed = |own: &&TaskInput| {
            let target = target_of(view, &own.name, &own.path);
            view.walks.reach(&own.name, target) && inputs.join(&own.name).is_symlink()
        };
        self.0.iter().find(is_missed).map(|own| own.name.as_str())
    }

    /// Returns true if the folder of the common inputs has these too.
    fn are_among_common(&self, view: &JobInputs) -> bool {
        let is_common = |own: &TaskInput| own.path == view.inputs.join(&own.name);
        !view.walks.removes_copy
            && self.0.iter().all(|own| is_common(own) && own.need(view) != Need::Link)
    }

    /// Shows all inputs in one folder of the mount, and returns its path, if [`PerTaskInputs::beside`] can give
    /// only a link or a copy there.
    pub(super) fn in_mount(
        &self,
        provider: &Inputs,
        view: &JobInputs,
        dates: Dates,
        mounted: &mut Vec<Shown>,
    ) -> Result<Option<PathBuf>, InputError> {
        let links_to_copy =
            view.needs_hard_links() && self.0.iter().any(|own| own.is_copy && is_folder(&own.path));
        if geteuid().is_root() || self.are_among_common(view) || links_to_copy {
            return Ok(None);
        }
        let common = view.common_names().into_iter().map(|name| {
            let path = view.inputs.join(&name);
            let need = need_of_common(view, &name);
            Candidate::of(name, path, None, need, provider)
        });
        let own = self.0.iter().map(|own| {
            let need = own.need(view);
            Candidate::of(own.name.clone(), own.path.clone(), own.content.as_ref(), need, provider)
        });
        let all = Vec::from_iter(common.chain(own));
        let needs_copy = |it: &Candidate| it.is_walked && !it.is_mounted && it.content.is_none();
        // Released scripts change a copied folder and make hard links from it, which no mount allows. Only a
        // command that would go wrong with the links loses that.
        let has_copy = all.iter().any(|it| it.is_folder && !it.is_mounted);
        let gains = |it: &Candidate| it.is_mounted && (it.is_walked || it.is_folder && !has_copy);
        if all.iter().any(needs_copy) || !all.iter().any(gains) {
            return Ok(None);
        }
        let mut entries = Vec::new();
        for input in all {
            let should_be_real = input.is_folder || input.is_walked;
            let alias = if should_be_real && input.is_mounted {
                Alias::Real(input.path)
            } else if let Some(content) = input.content.filter(|_| should_be_real)
                && let Some(shown) = provider.show_alone(content, dates.now())?
            {
                let path = content.path_in(&shown.path);
                mounted.push(shown);
                Alias::Real(path)
            } else {
                Alias::Link(input.path)
            };
            entries.push((input.name, alias));
        }
        let shown = provider.show_aliases(&entries)?;
        let path = shown.path.clone();
        mounted.push(shown);
        Ok(Some(path))
    }

    /// Returns the folder with both the common and the per-task inputs. If the common folder
    /// lacks some, this is a new one. There, files are links unless the command walks them, and folders
    /// are real if possible, because `find` and `tar` follow no link.
    pub(super) fn beside(
        &mut self,
        view: &JobInputs,
        folder: &TaskFolder,
        mounts: &mut InputMounts,
        dates: Dates,
        cancel: &Cancel,
    ) -> io::Result<PathBuf> {
        if self.are_among_common(view) {
            return Ok(view.inputs.clone());
        }
        // The worker owns this folder, so that no other task can redirect the links.
        let links = folder.path().join(FOR_INPUTS[0]);
        let common = view.common_names();
        let names = Vec::from_iter(
            common.iter().chain(self.0.iter().map(|own| &own.name)).map(PathBuf::from),
        );
        for around in names.iter().filter_map(|name| name.parent()).filter(|around| *around != "") {
            fs::create_dir_all(links.join(around))?;
        }
        let mut show = |name: &str, input: &Path, need: Need| {
            let at = links.join(name);
            if need == Need::Link {
                return symlink(input, at);
            }
            let is_cheap = || is_folder(input) && has_like_copy(input, folder.path());
            // Such a task may move its inputs, but no mount.
            let may_move = may_change_inputs(view, folder) && view.walks.replaces(name);
            if !may_move && mounts.show_folder(input, &at)? {
                return Ok(());
            }
            let needs_copy = view.walks.makes_hard_links || view.walks.replaces(name);
            let may_mount = need == Need::Real && !needs_copy && !is_small(input);
            if may_mount && mounts.show_file(input, &at)? {
                return Ok(());
            }
            // A large copy for each task costs too much unless the command needs it.
            if need != Need::Real && !is_cheap() {
                return symlink(input, at);
            }
            copy(input, &at, None, cancel)
                .and_then(|()| copy_attributes(input, &at, Folders::Writable))
        };
        for name in &common {
            show(name, &view.inputs.join(name), need_of_common(view, name))?;
        }
        for own in &mut self.0 {
            let at = links.join(&own.name);
            let need = own.need(view);
            if need != Need::Link && own.is_copy && is_folder(&own.path) {
                // The path of a placeholder must stay a folder too.
                if !view.spec.options.fills_inputs && move_folder(&own.path, &at).is_ok() {
                    own.placeholder_path.clone_from(&at);
                } else {
                    copy(&own.path, &at, None, cancel)?;
                    copy_attributes(&own.path, &at, Folders::Writable)?;
                    dates.backdate(&at)?;
                }
                own.path = at;
            } else {
                show(&own.name, &own.path, need)?;
            }
        }
        for around in names.iter().flat_map(|name| name.ancestors().skip(1)) {
            fs::set_permissions(links.join(around), Permissions::from_mode(READABLE_FOLDER))?;
        }
        Ok(links)
    }
}

/// An input that may get an alias.
struct Candidate<'a> {
    name: String,
    path: PathBuf,
    content: Option<&'a Selection>,
    is_mounted: bool,
    is_folder: bool,
    is_walked: bool,
}

impl<'a> Candidate<'a> {
    fn of(
        name: String,
        path: PathBuf,
        content: Option<&'a Selection>,
        need: Need,
        provider: &Inputs,
    ) -> Candidate<'a> {
        Candidate {
            is_mounted: provider.is_in_mount(&path),
            is_folder: need != Need::Link && is_folder(&path),
            is_walked: need == Need::Real,
            name,
            path,
            content,
        }
    }
}

/// Moves a folder, even if it and the one around it are read-only.
fn move_folder(from: &Path, to: &Path) -> io::Result<()> {
    let permissions = from.metadata()?.permissions();
    // A move changes the folder around it, and the folder's entry for its parent.
    for changed in from.ancestors().take(2) {
        fs::set_permissions(
            changed,
            Permissions::from_mode(changed.metadata()?.mode() | OWN_FOLDER),
        )?;
    }
    fs::rename(from, to)?;
    fs::set_permissions(to, permissions)
}

fn need_of(view: &JobInputs, name: &str, path: &Path, has_own_name: bool) -> Need {
    let is_read_only = || path.metadata().is_ok_and(|found| found.permissions().readonly());
    match view.walks.need_of(Input { name, target: target_of(view, name, path), has_own_name }) {
        Need::Either if view.walks.removes_copy && is_read_only() => Need::Link,
        need => need,
    }
}

fn target_of(view: &JobInputs, name: &str, path: &Path) -> Target {
    // Only a walk makes the kind matter, so other tasks are spared the system call.
    if !view.walks.may_reach(name) {
        return Target::Other;
    }
    match path.symlink_metadata() {
        Ok(found) if found.is_dir() => Target::Folder,
        Ok(found) if found.is_file() => Target::File,
        _ => Target::Other,
    }
}

fn need_of_common(view: &JobInputs, name: &str) -> Need {
    // The task has its own layer of that folder.
    if name == WORKDIR_INPUT {
        return Need::Link;
    }
    need_of(view, name, &view.inputs.join(name), false)
}

/// Returns true for a task of root, unless a checkpoint would lack its changes.
fn may_change_inputs(view: &JobInputs, folder: &TaskFolder) -> bool {
    runs_as_root(folder) && view.spec.options.checkpoint.is_none()
}

pub(super) fn runs_as_root(folder: &TaskFolder) -> bool {
    folder.user().map_or(geteuid().is_root(), |user| user.uid == 0)
}
