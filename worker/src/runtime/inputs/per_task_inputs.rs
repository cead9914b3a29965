//! The inputs that differ between the tasks of a job, such as the file that a row names.
//!
//! `input_search.rs` finds them, and `input_folder.rs` or `writable_inputs.rs` puts them beside the shared ones.

use std::os::unix::ffi::OsStringExt;
use std::path::{Path, PathBuf};

use rustix::process::geteuid;
use template::PlaceholderValues;

use crate::inputs::{JobInputs, NamedPath};
use crate::logic::job::JobSpec;
use crate::runtime::folders::folder::TaskFolder;

/// The per-task inputs of one task.
#[derive(Debug, Default)]
pub(crate) struct PerTaskInputs(pub(crate) Vec<TaskInput>);

#[derive(Debug)]
pub(crate) struct TaskInput {
    pub(crate) name: String,
    pub(crate) path: PathBuf,
    /// It keeps the file's name, because programs look at the extension.
    pub(crate) placeholder_path: PathBuf,
    /// True if that path is the task's writable copy.
    pub(crate) is_writable: bool,
}

impl PerTaskInputs {
    /// Returns true if the tasks of a job can have any.
    pub(crate) fn exist(view: &JobInputs) -> bool {
        view.spec.per_task_inputs().next().is_some()
            || !view.results.is_empty()
            || view.step.is_some()
    }

    /// Adds the path of each input to a task's placeholders. An input that its row does not name has an
    /// empty path.
    pub(crate) fn add_paths(&self, spec: &JobSpec, inputs: &Path, places: &mut PlaceholderValues) {
        let results = spec.options.results.iter().map(|input| &input.name);
        for name in spec.description.inputs.iter().map(|input| &input.name).chain(results) {
            let path = match self.0.iter().find(|own| own.name == *name) {
                Some(own) => own.placeholder_path.clone(),
                None if spec.options.row_inputs.contains(name) => PathBuf::new(),
                None => inputs.join(name),
            };
            places.add(format!("input:{name}"), path.into_os_string().into_vec());
        }
    }

    /// Returns the name and path of each input.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.0.iter().map(|own| (Path::new(&own.name), own.path.as_path()))
    }

    /// Returns all paths under which a task may read these inputs.
    pub(crate) fn paths(&self) -> impl Iterator<Item = &Path> {
        self.0.iter().flat_map(|own| [&*own.path, &*own.placeholder_path])
    }

    /// Returns the name and path of each input that the task has a writable copy of already.
    pub(crate) fn writable(&self) -> impl Iterator<Item = (&Path, &Path)> {
        self.0
            .iter()
            .filter(|own| own.is_writable)
            .map(|own| (Path::new(&own.name), own.placeholder_path.as_path()))
    }

    pub(crate) fn named_paths(&self) -> impl Iterator<Item = NamedPath> {
        self.0.iter().map(|own| NamedPath { name: own.name.clone(), path: own.path.clone() })
    }

    /// Returns the entries of the task's folder into which inputs were fetched.
    pub(crate) fn fetched_folders(&self, folder: &TaskFolder) -> impl Iterator<Item = &Path> {
        let is_entry = |path: &&Path| path.parent() == Some(folder.path());
        self.0.iter().filter_map(move |own| own.placeholder_path.ancestors().find(is_entry))
    }
}

pub(crate) fn runs_as_root(folder: &TaskFolder) -> bool {
    folder.user().map_or(geteuid().is_root(), |user| user.uid == 0)
}
