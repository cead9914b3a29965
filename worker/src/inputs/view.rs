//! The inputs that all tasks of a job share.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Client, ResultReader, ResultTree};
use parking_lot::Mutex;
use proto::description::{Input, InputSource, ResultsInput, Retry, WORKDIR_INPUT};
use proto::ids::FileId;

use super::change_watch::ChangeWatch;
use super::error::InputError;
use super::lines::LineReader;
use super::link_trees::{LinkTrees, NamedPath};
use super::snapshot::Snapshot;
use super::step::StepInputs;
use crate::logic::job::JobSpec;
use crate::runtime::Cancel;

/// The prepared data that all tasks of a job share.
#[derive(Debug)]
pub(crate) struct JobInputs {
    /// The job, merged with its stored description if it has one.
    pub(crate) spec: JobSpec,
    /// The folder that all tasks see as `$REMUDA_INPUTS`.
    pub(crate) inputs: PathBuf,
    /// The trees that per-task inputs come from.
    pub(super) trees: Trees,
    /// The path of the program, if the job supplies it.
    pub(crate) program: Option<PathBuf>,
    /// The inputs that all tasks have, without the folder of `--workdir`.
    pub(crate) shared: Vec<NamedPath>,
    pub(crate) link_trees: Arc<LinkTrees>,
    pub(super) lines: Option<LineReader>,
    /// The inputs that are outputs of other jobs.
    pub(crate) results: Vec<JobOutputsInput>,
    /// The folder that tasks with such inputs see as `$REMUDA_PARTS`.
    pub(crate) parts: PathBuf,
    /// Set for a step of a flow.
    pub(crate) step: Option<StepInputs>,
    /// The folders with shared inputs on this worker's disk.
    pub(super) copied_folders: Vec<PathBuf>,
    /// Begins with the first task that could change them.
    pub(super) watched: Mutex<Option<Watched>>,
}

#[derive(Debug)]
pub(super) struct Watched {
    pub(super) watch: Arc<ChangeWatch>,
    /// Set if the changes can be undone.
    pub(super) snapshot: Option<Snapshot>,
}

impl JobInputs {
    /// Returns false if the job has only a program or lines, which no task reads through the mount.
    pub(crate) fn has_data(&self) -> bool {
        has_data(&self.spec) || self.step.is_some()
    }

    pub(crate) fn has_read_only_inputs(&self) -> bool {
        let has_inputs = !self.shared.is_empty()
            || self.spec.per_task_inputs().next().is_some()
            || !self.results.is_empty()
            || self.step.is_some();
        has_inputs && !self.spec.description.writable_inputs
    }

    /// Returns the path of a task's entry of a per-task input. Unless the tree is mounted, fetches
    /// the entry to `at`, which must not exist yet.
    pub(crate) fn entry(
        &self,
        input: &Input,
        path: &[u8],
        at: PathBuf,
        cancel: &Cancel,
    ) -> Result<PathBuf, InputError> {
        self.trees.entry(input, path, at, cancel)
    }
}

/// The location of a job's trees.
#[derive(Debug)]
pub(super) enum Trees {
    /// Mounted in this folder, each under the name of its input.
    Shown(PathBuf),
    /// Only in storage.
    Stored(Arc<Client>),
}

/// An input that consists of the outputs of another job.
#[derive(Debug)]
pub(crate) struct JobOutputsInput {
    pub(super) input: ResultsInput,
    pub(super) client: Arc<Client>,
    pub(crate) reader: Arc<ResultReader>,
    /// The folder in the job's mount and its content, if all tasks share the input through that.
    pub(super) tree: Option<(String, Arc<ResultTree>)>,
    /// Says how many tasks are missing from a folder of all results.
    pub(crate) gap: Option<String>,
    /// The notice for its first task on results that the job passes over.
    pub(super) omission: Option<String>,
    /// The local path and the note on cut streams, if all tasks share the input.
    pub(super) shared: Option<(PathBuf, Option<String>)>,
    /// The task indices selected for the reading job, or for its original if it is a retry.
    pub(super) chosen: Option<Retry>,
}

/// Returns the input files that a dispatch lists but the description does not name. A dispatch
/// lists all input files, for locality.
pub(super) fn unnamed(spec: &JobSpec) -> BTreeSet<FileId> {
    let inputs = spec.description.inputs.iter();
    let named: BTreeSet<FileId> = inputs
        .filter_map(|input| match &input.source {
            InputSource::File { file, .. } => Some(*file),
            InputSource::Tree { tree, .. } => Some(*tree),
            InputSource::Name(_) => None,
        })
        .collect();
    let listed = spec.input_files.iter().copied();
    listed.filter(|file| !file.is_nil() && !named.contains(file)).collect()
}

/// Returns [`JobInputs::shared`]. `folder` has those that are no results.
pub(super) fn shared_inputs(
    spec: &JobSpec,
    folder: &Path,
    results: &[JobOutputsInput],
) -> Vec<NamedPath> {
    let named =
        spec.data_inputs().filter(|input| input.entry.is_empty() && input.name != WORKDIR_INPUT);
    let unnamed = unnamed(spec).into_iter().map(|file| file.to_string());
    let names = named.map(|input| input.name.clone()).chain(unnamed);
    let in_folder = names.map(|name| NamedPath { path: folder.join(&name), name });
    in_folder.chain(results.iter().filter_map(JobOutputsInput::shared_path)).collect()
}

pub(super) fn has_data(spec: &JobSpec) -> bool {
    spec.data_inputs().next().is_some()
        || !unnamed(spec).is_empty()
        || !spec.options.results.is_empty()
}
