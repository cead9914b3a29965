//! Finds a task's per-task inputs. Those that are not mounted are fetched into the task's folder.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use proto::description::{Input, PlaceholderValues, STDIN_INPUT};
use proto::ids::TaskIndex;
use proto::tree::ModificationTime;

use super::cancel::Cancel;
use super::copy::{Folders, copy, copy_attributes, give, has_like_copy, is_small, make_folder};
use super::folder::TaskFolder;
use super::input_mounts::is_folder;
use super::per_task_inputs::{PerTaskInputs, TaskInput, runs_as_root};
use crate::inputs::dates::Dates;
use crate::inputs::placeholders::entry_path;
use crate::inputs::{InputError, Inputs, JobInputs, Shown, TaskResults, is_link};

/// The search for the inputs of one task.
pub(super) struct InputSearch<'a> {
    pub(super) provider: &'a Inputs,
    pub(super) view: &'a JobInputs,
    /// The task's position in the job that a retry repeats, or else in its own.
    pub(super) origin: TaskIndex,
    pub(super) placeholders: &'a PlaceholderValues,
    pub(super) folder: &'a TaskFolder,
    pub(super) cancel: &'a Cancel,
    /// Receives remarks for the task's standard error.
    pub(super) notes: &'a mut Vec<String>,
    /// Receives the inputs that are mounted for this task alone.
    pub(super) mounted: &'a mut Vec<Shown>,
}

impl InputSearch<'_> {
    pub(super) fn find_all(mut self, dates: Dates) -> Result<PerTaskInputs, InputError> {
        let spec = &self.view.spec;
        let modified = dates.now();
        let mut found = Vec::new();
        for (number, input) in spec.per_task_inputs().enumerate() {
            let destination = self.folder.path().join(format!("input-{number}"));
            found.extend(self.find_entry(input, destination, modified)?);
        }
        for number in 0..self.view.results.len() {
            found.push(self.find_results(number, modified)?);
        }
        if spec.description.writable_inputs && spec.options.fills_inputs {
            for (number, input) in found.iter_mut().enumerate() {
                self.make_writable(number, input)
                    .map_err(|error| cannot_copy(&input.name, &error, self.cancel))?;
            }
        }
        let found = PerTaskInputs(found);
        for copy in found.paths().filter(|path| path.starts_with(self.folder.path())) {
            dates.backdate(copy).map_err(|error| {
                InputError::Trouble(format!("cannot set the time of an input: {error}"))
            })?;
        }
        Ok(found)
    }

    /// Returns the task's entry of a stored folder, or `None` if its row names none.
    fn find_entry(
        &mut self,
        input: &Input,
        mut destination: PathBuf,
        modified: ModificationTime,
    ) -> Result<Option<TaskInput>, InputError> {
        let InputSearch { view, cancel, .. } = *self;
        let path = &entry_path(input, self.placeholders);
        let unreadable =
            |error| InputError::of_path(&error, format!("the input {:?}: {error}", input.name));
        if view.spec.options.row_inputs.contains(&input.name) {
            // Each row has a folder, with its one file under that file's own name.
            let of_row = view.entry(input, path, destination, cancel)?;
            let Some(only) = fs::read_dir(of_row).map_err(unreadable)?.next() else {
                return Ok(None);
            };
            let only = only.map_err(unreadable)?;
            // Never follow a user's link: the worker may have more privileges than the task.
            if only.file_type().map_err(unreadable)?.is_symlink() {
                return Err(is_link(&input.name, path));
            }
            let found = self.input_at(&input.name, only.path());
            return Ok(Some(TaskInput { has_own_name: true, ..found }));
        }
        let file_name = Path::new(OsStr::from_bytes(path)).file_name();
        let Some(file_name) = file_name.filter(|_| view.spec.options.fills_inputs) else {
            let found = view.entry(input, path, destination, cancel)?;
            let has_own_name = found.file_name() == file_name;
            return Ok(Some(TaskInput { has_own_name, ..self.input_at(&input.name, found) }));
        };
        make_open_folder(&destination).map_err(unreadable)?;
        destination.push(file_name);
        let mut found =
            self.input_at(&input.name, view.entry(input, path, destination.clone(), cancel)?);
        found.has_own_name = true;
        if found.path.is_dir() || found.path == destination {
            return Ok(Some(found));
        }
        // Beside a mounted file are those of other tasks, which reuse does not compare. Programs such as
        // tar would not follow a link.
        if let Some(mounted) = self.provider.show_entry(input, path, file_name, modified)? {
            found.placeholder_path = mounted.path.join(file_name);
            self.mounted.push(mounted);
        } else {
            copy(&found.path, &destination, None, cancel)
                .map_err(|error| cannot_copy(&input.name, &error, cancel))?;
            found.placeholder_path = destination;
        }
        Ok(Some(found))
    }

    /// Returns one of the `job:` inputs.
    fn find_results(
        &mut self,
        number: usize,
        modified: ModificationTime,
    ) -> Result<TaskInput, InputError> {
        let InputSearch { view, folder, cancel, .. } = *self;
        let results = &view.results[number];
        let destination = folder.path().join(format!("results-{number}"));
        let TaskResults { name, mut path, content } = results.for_task(
            (self.origin, self.placeholders),
            &destination,
            modified,
            self.notes,
            self.provider,
            self.mounted,
        )?;
        let needs_copy = if results.is_exposed {
            // No mode keeps root from writing to it.
            runs_as_root(folder)
        } else {
            name != STDIN_INPUT && self.is_copied_for_links(&path)
        };
        if needs_copy && !view.spec.description.writable_inputs && !view.walks.locks(&name) {
            let private = destination.join(path.file_name().unwrap_or_default());
            make_folder(&destination)
                .and_then(|()| copy(&path, &private, None, cancel))
                .and_then(|()| copy_attributes(&path, &private, Folders::Writable))
                .map_err(|error| cannot_copy(&name, &error, cancel))?;
            path = private;
        }
        let has_own_name = !is_folder(&path);
        Ok(TaskInput { content, has_own_name, ..self.input_at(&name, path) })
    }

    /// Returns true if a task gets a copy of a mounted `job:` input, so that it can make hard links. Those
    /// do not cross mounts, and Linux refuses them to the files of another user.
    fn is_copied_for_links(&self, input: &Path) -> bool {
        let InputSearch { provider, view, folder, .. } = *self;
        // One among the common inputs spares the task a folder of its own.
        let stays_common = !(view.walks.makes_hard_links && provider.is_in_mount(input));
        let is_in_its_place =
            input.starts_with(folder.path()) || input.starts_with(&view.inputs) && stays_common;
        let may_link = folder.user().is_none() || runs_as_root(folder);
        let is_harmless = || has_like_copy(input, folder.path());
        may_link
            && !is_in_its_place
            && view.spec.options.checkpoint.is_none()
            && if view.walks.may_make_hard_links { is_small(input) } else { is_harmless() }
    }

    /// Points an input's placeholder to a copy that belongs to the task.
    fn make_writable(&self, number: usize, input: &mut TaskInput) -> io::Result<()> {
        let parent = self.folder.path().join(format!("writable-{number}"));
        input.placeholder_path =
            parent.join(input.placeholder_path.file_name().unwrap_or_default());
        input.is_writable = true;
        make_open_folder(&parent)?;
        copy(&input.path, &input.placeholder_path, self.folder.user(), self.cancel)?;
        give(&parent, self.folder.user())
    }

    fn input_at(&self, name: &str, path: PathBuf) -> TaskInput {
        TaskInput {
            name: name.to_owned(),
            is_copy: path.starts_with(self.folder.path()),
            placeholder_path: path.clone(),
            path,
            is_writable: false,
            has_own_name: false,
            content: None,
        }
    }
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
