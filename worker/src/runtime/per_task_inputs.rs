//! Finds a task's per-task inputs, such as the file named by its line, and combines them with the
//! common inputs in one folder.
//!
//! See `inputs/trees.rs` for fetching them and `writable_inputs.rs` for making them writable.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use client::Selection;
use proto::description::{Input, PlaceholderValues, STDIN_INPUT, WORKDIR_INPUT, input_placeholder};
use proto::ids::TaskIndex;
use proto::tree::ModificationTime;
use rustix::process::geteuid;

use super::baseline::FOR_INPUTS;
use super::cancel::Cancel;
use super::copy::{copy, copy_attributes, give, is_small, make_folder};
use super::folder::TaskFolder;
use super::input_mounts::InputMounts;
use crate::inputs::dates::Dates;
use crate::inputs::placeholders::entry_path;
use crate::inputs::{InputError, Inputs, JobInputs, SharedUse, Shown, TaskResults, is_link};
use crate::logic::job::JobSpec;

/// The mode of a folder that all may read and none may write.
const READABLE_FOLDER: u32 = 0o555;

/// What a task holds of its inputs until its outputs are collected.
#[derive(Debug, Default)]
pub(super) struct HeldInputs {
    /// The inputs that are mounted for this task alone.
    pub(super) mounted: Vec<Shown>,
    /// Those that other tasks could change.
    pub(super) shared: Vec<SharedUse>,
}

/// The per-task inputs of one task.
#[derive(Debug, Default)]
pub(super) struct PerTaskInputs(Vec<Own>);

#[derive(Debug)]
struct Own {
    name: String,
    path: PathBuf,
    /// The path for its placeholder. It keeps the file's name, because programs look at the extension.
    shown: PathBuf,
    /// True if that path is the task's writable copy.
    is_writable: bool,
    /// True if it is a copy in the task's folder.
    is_copy: bool,
    /// See [`TaskResults`].
    own_folder: Option<Selection>,
}

impl PerTaskInputs {
    /// Returns true if the tasks of a job can have any.
    pub(super) fn exist(view: &JobInputs) -> bool {
        view.spec.per_task_inputs().next().is_some() || !view.results.is_empty()
    }

    /// Finds a task's inputs. Those that are not mounted are fetched into the task's folder.
    /// Adds remarks for the task's standard error to `notes`, and what it holds while it runs to `held`.
    pub(super) fn find(
        (provider, view): (&Inputs, &JobInputs),
        (origin, places): (TaskIndex, &PlaceholderValues),
        dates: Dates,
        folder: &TaskFolder,
        cancel: &Cancel,
        notes: &mut Vec<String>,
        held: &mut HeldInputs,
    ) -> Result<PerTaskInputs, InputError> {
        let HeldInputs { mounted, shared } = held;
        let mut found = Vec::new();
        let modified = dates.now();
        for (number, input) in view.spec.per_task_inputs().enumerate() {
            let at = folder.path().join(format!("input-{number}"));
            let path = entry_path(input, places);
            let entry = entry((provider, view), input, &path, at, modified, cancel, mounted)?;
            if let Some((path, shown)) = entry {
                found.push(Own {
                    name: input.name.clone(),
                    is_copy: path.starts_with(folder.path()),
                    path,
                    shown,
                    is_writable: false,
                    own_folder: None,
                });
            }
        }
        for (number, results) in view.results.iter().enumerate() {
            let own = folder.path().join(format!("results-{number}"));
            let TaskResults { name, mut path, own_folder } =
                results.for_task((origin, places), &own, modified, notes, (provider, mounted))?;
            if results.is_exposed && folder.user().is_none() && !runs_as_root(folder) {
                path = results.unchanged(path, &own, shared)?;
            }
            let needs_copy = match results.is_exposed {
                true => runs_as_root(folder),
                false => name != STDIN_INPUT && is_copied_for_links(&path, view, folder),
            };
            if needs_copy && !view.spec.description.writable_inputs {
                let private = own.join(path.file_name().unwrap_or_default());
                make_folder(&own)
                    .and_then(|()| copy(&path, &private, None, cancel))
                    .and_then(|()| copy_attributes(&path, &private))
                    .map_err(|error| cannot_copy(&name, &error, cancel))?;
                path = private;
            }
            found.push(Own {
                name,
                shown: path.clone(),
                is_copy: path.starts_with(folder.path()),
                path,
                is_writable: false,
                own_folder,
            });
        }
        if view.spec.description.writable_inputs && view.spec.options.fills_inputs {
            for (number, own) in found.iter_mut().enumerate() {
                let around = folder.path().join(format!("writable-{number}"));
                own.shown = around.join(own.shown.file_name().unwrap_or_default());
                own.is_writable = true;
                make_open_folder(&around)
                    .and_then(|()| copy(&own.path, &own.shown, folder.user(), cancel))
                    .and_then(|()| give(&around, folder.user()))
                    .map_err(|error| cannot_copy(&own.name, &error, cancel))?;
            }
        }
        let found = PerTaskInputs(found);
        for copy in found.paths().filter(|path| path.starts_with(folder.path())) {
            dates.backdate(copy).map_err(|error| {
                InputError::Trouble(format!("cannot set the time of an input: {error}"))
            })?;
        }
        Ok(found)
    }

    /// Lets a task of root change its `job:` inputs, as it could when they were copies. A checkpoint
    /// would not have those changes.
    pub(super) fn allow_changes(
        &mut self,
        view: &JobInputs,
        folder: &TaskFolder,
        mounts: &mut InputMounts,
    ) -> io::Result<()> {
        let options = &view.spec.options;
        if !runs_as_root(folder) || options.checkpoint.is_some() {
            return Ok(());
        }
        for (number, own) in self.0.iter_mut().enumerate() {
            let is_result = options.results.iter().any(|input| input.name == own.name);
            if is_result && !own.is_copy && own.name != STDIN_INPUT {
                own.path = mounts
                    .make_writable(&own.path, &folder.path().join(format!("layer-{number}")))?;
                own.shown.clone_from(&own.path);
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
                Some(own) => own.shown.clone(),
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
        self.0.iter().flat_map(|own| [&*own.path, &*own.shown])
    }

    /// Returns the name and path of each input that the task has a writable copy of already.
    pub(super) fn writable(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.0
            .iter()
            .filter(|own| own.is_writable)
            .map(|own| (Path::new(&own.name), own.shown.as_path()))
    }

    /// Shows all inputs in one folder of the mount, if the worker could otherwise give only a link to a
    /// folder of the task's own. Shared inputs stay links there, so that tasks share their cached pages.
    pub(super) fn in_mount(
        &self,
        provider: &Inputs,
        view: &JobInputs,
        dates: Dates,
    ) -> Result<Option<Shown>, InputError> {
        let has_mounted_folder = self.0.iter().any(|own| own.own_folder.is_some() && !own.is_copy);
        // A checkpoint's links into that folder would not find it again.
        if !has_mounted_folder || geteuid().is_root() || view.spec.options.checkpoint.is_some() {
            return Ok(None);
        }
        let common = view.common_names();
        let mut links =
            Vec::from_iter(common.iter().map(|name| (name.as_str(), view.inputs.join(name))));
        let mut folders = Vec::new();
        for own in &self.0 {
            match &own.own_folder {
                Some(content) => folders.push((own.name.as_str(), content)),
                None => links.push((&own.name, own.path.clone())),
            }
        }
        provider.show_alone(&Selection::of_entries(&folders, &links), dates.now())
    }

    /// Returns the folder with both the common and the per-task inputs. If the common folder
    /// lacks some, this is a new one. There, files are links, and folders are real
    /// if possible, because `find` and `tar` follow no link.
    pub(super) fn beside(
        &mut self,
        view: &JobInputs,
        folder: &TaskFolder,
        mounts: &mut InputMounts,
        dates: Dates,
        cancel: &Cancel,
    ) -> io::Result<PathBuf> {
        if self.0.iter().all(|own| own.path == view.inputs.join(&own.name)) {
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
        for name in &common {
            let input = view.inputs.join(name);
            // The task has its own layer of that folder.
            if name == WORKDIR_INPUT || !mounts.show_folder(&input, &links.join(name))? {
                symlink(input, links.join(name))?;
            }
        }
        for own in &mut self.0 {
            let at = links.join(&own.name);
            if own.is_copy && fs::symlink_metadata(&own.path).is_ok_and(|found| found.is_dir()) {
                // The path of a placeholder must stay a folder too.
                if !view.spec.options.fills_inputs && fs::rename(&own.path, &at).is_ok() {
                    own.shown.clone_from(&at);
                } else {
                    copy(&own.path, &at, None, cancel)?;
                    dates.backdate(&at)?;
                }
                own.path = at;
            } else if own.is_copy || !mounts.show_folder(&own.path, &at)? {
                symlink(&own.path, at)?;
            }
        }
        for around in names.iter().flat_map(|name| name.ancestors().skip(1)) {
            fs::set_permissions(links.join(around), Permissions::from_mode(READABLE_FOLDER))?;
        }
        Ok(links)
    }
}

/// Returns the path of a task's entry of an input and that for its placeholder, or `None` if its row
/// names none. Unless the entry is mounted, fetches it to `at`.
fn entry(
    (provider, view): (&Inputs, &JobInputs),
    input: &Input,
    path: &[u8],
    mut at: PathBuf,
    modified: ModificationTime,
    cancel: &Cancel,
    mounted: &mut Vec<Shown>,
) -> Result<Option<(PathBuf, PathBuf)>, InputError> {
    let trouble =
        |error| InputError::of_path(&error, format!("the input {:?}: {error}", input.name));
    if view.spec.options.row_inputs.contains(&input.name) {
        let only = fs::read_dir(view.entry(input, path, at, cancel)?).map_err(trouble)?.next();
        let Some(only) = only.transpose().map_err(trouble)? else { return Ok(None) };
        // Never follow a user's link: the worker may have more privileges than the task.
        if only.file_type().map_err(trouble)?.is_symlink() {
            return Err(is_link(&input.name, path));
        }
        return Ok(Some((only.path(), only.path())));
    }
    let name = Path::new(OsStr::from_bytes(path)).file_name();
    let Some(name) = name.filter(|_| view.spec.options.fills_inputs) else {
        return view.entry(input, path, at, cancel).map(|found| Some((found.clone(), found)));
    };
    make_open_folder(&at).map_err(trouble)?;
    at.push(name);
    let found = view.entry(input, path, at.clone(), cancel)?;
    if found.is_dir() {
        return Ok(Some((found.clone(), found)));
    } else if found != at {
        // Beside a mounted file are those of other tasks, which reuse does not compare. Programs such as
        // tar would not follow a link.
        if let Some(shown) = provider.show_entry(input, path, name, modified)? {
            at = shown.path.join(name);
            mounted.push(shown);
        } else {
            copy(&found, &at, None, cancel)
                .map_err(|error| cannot_copy(&input.name, &error, cancel))?;
        }
    }
    Ok(Some((found, at)))
}

/// Returns true if a task gets a copy of a mounted `job:` input, so that it can make hard links. Those
/// do not cross mounts, and Linux refuses them to the files of another user.
fn is_copied_for_links(input: &Path, view: &JobInputs, folder: &TaskFolder) -> bool {
    let is_in_its_place = input.starts_with(folder.path()) || input.starts_with(&view.inputs);
    let may_link = folder.user().is_none() || runs_as_root(folder);
    may_link && !is_in_its_place && view.spec.options.checkpoint.is_none() && is_small(input)
}

fn runs_as_root(folder: &TaskFolder) -> bool {
    folder.user().map_or(geteuid().is_root(), |user| user.uid == 0)
}

fn cannot_copy(name: &str, error: &io::Error, cancel: &Cancel) -> InputError {
    match cancel.is_cancelled() {
        true => InputError::Cancelled,
        false => InputError::of_path(error, format!("cannot copy the input {name:?}: {error}")),
    }
}

fn make_open_folder(at: &Path) -> io::Result<()> {
    fs::create_dir(at).and_then(|()| fs::set_permissions(at, Permissions::from_mode(0o755)))
}
