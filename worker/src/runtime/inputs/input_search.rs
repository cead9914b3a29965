//! Finds a task's per-task inputs. Those that are not mounted are fetched into the task's folder.

use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use proto::description::Input;
use proto::ids::TaskIndex;
use proto::tree::ModificationTime;
use template::PlaceholderValues;

use super::copy::{copy, give};
use super::per_task_inputs::{PerTaskInputs, TaskInput};
use crate::inputs::dates::Dates;
use crate::inputs::placeholders::entry_path;
use crate::inputs::{InputError, Inputs, JobInputs, NamedPath, Shown, is_link};
use crate::runtime::cancel::Cancel;
use crate::runtime::folders::folder::TaskFolder;

/// The search for the inputs of one task.
pub(crate) struct InputSearch<'a> {
    pub(crate) provider: &'a Inputs,
    pub(crate) view: &'a JobInputs,
    /// The task's position in the job that a retry repeats, or else in its own.
    pub(crate) origin: TaskIndex,
    pub(crate) placeholders: &'a PlaceholderValues,
    pub(crate) folder: &'a TaskFolder,
    pub(crate) cancel: &'a Cancel,
    /// Receives remarks for the task's standard error.
    pub(crate) notes: &'a mut Vec<String>,
    /// Receives the inputs that are mounted for this task alone.
    pub(crate) mounted: &'a mut Vec<Shown>,
}

impl InputSearch<'_> {
    pub(crate) fn find_all(mut self, dates: Dates) -> Result<PerTaskInputs, InputError> {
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
            return Ok(Some(input_at(&input.name, only.path())));
        }
        let file_name = Path::new(OsStr::from_bytes(path)).file_name();
        let file_name = if view.spec.options.fills_inputs { file_name } else { None };
        let Some(file_name) = file_name else {
            let found = view.entry(input, path, destination, cancel)?;
            return Ok(Some(input_at(&input.name, found)));
        };
        make_open_folder(&destination).map_err(unreadable)?;
        destination.push(file_name);
        let mut found =
            input_at(&input.name, view.entry(input, path, destination.clone(), cancel)?);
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
        let InputSearch { view, folder, .. } = *self;
        let results = &view.results[number];
        let destination = folder.path().join(format!("results-{number}"));
        let NamedPath { name, path } = results.for_task(
            (self.origin, self.placeholders),
            &destination,
            modified,
            self.notes,
            self.provider,
            self.mounted,
        )?;
        Ok(input_at(&name, path))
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
}

fn input_at(name: &str, path: PathBuf) -> TaskInput {
    TaskInput { name: name.to_owned(), placeholder_path: path.clone(), path, is_writable: false }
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
