//! Sets up the folders that one task sees: its inputs and its working folder.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use node::clock::{Clock, time_of_day};
use proto::description::{STDIN_INPUT, Start, WORKDIR_INPUT};
use proto::mirror::RawPath;
use proto::reads::Trace;
use proto::status::Cause;
use template::PlaceholderValues;

use super::cancel::Cancel;
use super::error::RunError;
use super::folders::folder::TaskFolder;
use super::inputs::input_folder::InputFolder;
use super::inputs::input_mounts::InputMounts;
use super::inputs::per_task_inputs::PerTaskInputs;
use super::inputs::writable_inputs::WritableInputs;
use super::outputs::leftovers::{Leftovers, WarnedJobs};
use super::outputs::listing::{Listing, Sources};
use super::outputs::pattern;
use super::process::observation::Observations;
use super::steps::step::StepTask;
use super::task::Task;
use crate::inputs::placeholders::origin;
use crate::inputs::{Inputs, JobInputs, LinkTree, Shown};
use crate::logic::job::JobSpec;
use crate::spawn::{Command, Seen, TaskUser};

/// The folders of one task. They must exist until its outputs are collected.
#[derive(Debug)]
pub(super) struct Stage {
    pub(super) sources: Sources,
    layer: Option<WritableInputs>,
    mounts: InputMounts,
    /// The inputs that are mounted for this task alone.
    pub(super) mounted: Vec<Shown>,
    link_tree: Option<LinkTree>,
    /// True if the task starts from the save before its last one.
    pub(super) skips_last_save: bool,
    /// True if it has failed right after going on from a save that its worker made unasked.
    pub(super) doubts_last_save: bool,
    /// What keeps the task from running under an observer.
    pub(super) obstacle: Option<String>,
    /// True if that has shown only now.
    pub(super) must_begin_again: bool,
}

impl Stage {
    pub(super) fn new(patterns: &[String]) -> Stage {
        Stage {
            sources: Sources {
                given: patterns.into(),
                patterns: patterns.into(),
                ..Sources::default()
            },
            layer: None,
            mounts: InputMounts::default(),
            mounted: Vec::new(),
            link_tree: None,
            skips_last_save: false,
            doubts_last_save: false,
            obstacle: None,
            must_begin_again: false,
        }
    }

    /// Finds the inputs of a flow's task, once.
    pub(super) fn find_step(
        &mut self,
        task: &Task<'_>,
        view: Option<&JobInputs>,
    ) -> Result<(), RunError> {
        if self.sources.step.is_none()
            && let Some(step) = view.and_then(|view| view.step.as_ref())
        {
            let mut found = StepTask::find(step, origin(&task.spec.description, task.index)?)?;
            found.add_resources(task.spec.description.cpu_milli, task.memory_bytes);
            self.sources.step = Some(found);
        }
        Ok(())
    }

    /// Puts the inputs of a flow's task into its working folder.
    pub(super) fn show_step_inputs(
        &mut self,
        spec: &JobSpec,
        folder: &mut TaskFolder,
        cancel: &Cancel,
    ) -> Result<(), RunError> {
        let Some(step) = &self.sources.step else { return Ok(()) };
        let shown = step.show(folder, spec.description.writable_inputs, &mut self.mounts, cancel);
        folder.step_inputs = Arc::new(shown.map_err(RunError::of_copying)?);
        Ok(())
    }

    /// Puts the task's values into the patterns of its outputs.
    pub(super) fn fill_patterns(
        &mut self,
        spec: &JobSpec,
        values: &PlaceholderValues,
    ) -> Result<(), RunError> {
        let of_step = self.sources.step.as_ref().map(StepTask::placeholders);
        if of_step.is_none() && !spec.options.fills_outputs {
            return Ok(());
        }
        let fill = |given: &String| match &of_step {
            Some(places) => pattern::fill(given, places),
            None => pattern::fill(given, &values.places_in(given.as_bytes())),
        };
        let filled: Result<_, _> = self.sources.given.iter().map(fill).collect();
        self.sources.patterns =
            filled.map_err(|error| RunError::Task(Cause::OutputFailed, error))?;
        Ok(())
    }

    /// Tells the observer of a command where the project's files are, or leaves it out.
    pub(super) fn complete_scope(&self, command: &mut Command) {
        if self.obstacle.is_some() {
            command.scope = None;
        }
        if let (Some(scope), Some(step)) = (&mut command.scope, &self.sources.step) {
            scope.project_roots = vec![command.folder.clone().into(), RawPath::of(&step.root)];
            scope.included = step.included.tops();
        }
    }

    /// Returns the trace of a task that has run, and the files of the project that it has missed.
    pub(super) fn trace_of(
        &self,
        observations: &Observations,
        spec: &JobSpec,
        seen: Option<Box<Seen>>,
        is_resumed: bool,
    ) -> (Trace, Vec<String>) {
        let is_complete =
            !is_resumed && seen.as_ref().is_some_and(|seen| seen.trace.gaps.is_empty());
        let mut seen = *seen.unwrap_or_default();
        let mut trace = std::mem::take(&mut seen.trace);
        trace.reads.insert(observations.read_of_variables(spec));
        trace.gaps.extend(
            self.obstacle.as_ref().map(|it| format!("what tasks have read, because of {it}")),
        );
        if is_resumed {
            trace.gaps.insert("what a task has read before its checkpoint".to_owned());
        }
        let Some(step) = &self.sources.step else { return (trace, Vec::new()) };
        if !is_complete {
            seen.taken_whole.insert(RawPath::default());
        }
        // The worker reads an included file that is an output.
        let is_output =
            |top: &RawPath| self.sources.patterns.iter().any(|it| Path::new(it).starts_with(top));
        seen.taken_whole.extend(step.included.tops().into_iter().filter(is_output));
        trace.reads.extend(step.included.reads(&seen));
        (trace, step.included.missed(&seen))
    }

    /// Returns true if the task may have a mount of its own.
    pub(super) fn has_mount(&self) -> bool {
        self.has_layer() || !self.mounts.is_empty()
    }

    /// Returns true if the task may write into an overlay. Other mounts leave only their empty mount points.
    pub(super) fn has_layer(&self) -> bool {
        self.layer.is_some()
    }

    /// Records what matches the patterns before the task starts, for `--only-changed`.
    pub(super) fn record_old_files(
        &mut self,
        folder: &TaskFolder,
        clock: Clock,
        cancel: &Cancel,
    ) -> Result<(), RunError> {
        self.sources.old = Some(BTreeMap::new());
        let old = Listing::of(folder, &self.sources, cancel).map_err(RunError::of_copying)?.stamps;
        let now = time_of_day();
        if let Some(pause) = old.values().map(|stamp| stamp.rest_of_tick(now)).max() {
            cancel.wait(clock, clock.now() + pause);
        }
        self.sources.old = Some(old);
        Ok(())
    }

    /// Records what matches the patterns in place, before the slot lets a retry write there.
    pub(super) fn record_files_at_end(&self, folder: &TaskFolder, cancel: &Cancel) {
        let sources = &self.sources;
        if sources.is_in_place && !sources.patterns.is_empty() && sources.at_end.get().is_none() {
            let _ = Listing::after_end(folder, sources, cancel);
            // If that has failed, no match counts as the attempt's.
            sources.at_end.get_or_init(BTreeMap::new);
        }
    }

    /// Prepares to find the files that the task leaves in a folder which is deleted after it.
    pub(super) fn watch_leftovers(
        &mut self,
        spec: &JobSpec,
        values: &PlaceholderValues,
        view: Option<&JobInputs>,
        folder: &TaskFolder,
        warned: &WarnedJobs,
    ) {
        if matches!(spec.options.start, Start::InPlace(_))
            || spec.options.is_transfer
            || self.sources.mirror.is_some()
            || self.sources.step.is_some()
        {
            return;
        }
        let original = if spec.options.start == Start::Workdir {
            view.map(|view| view.inputs.join(WORKDIR_INPUT))
        } else {
            None
        };
        let changes = self.layer.as_ref().and_then(WritableInputs::changes);
        let searched = match (&self.sources.start, changes) {
            (None, _) => folder.scratch(),
            (Some(start), None) => start.clone(),
            (Some(_), Some(changes)) if spec.description.writable_inputs => {
                changes.join(WORKDIR_INPUT)
            }
            (Some(_), Some(changes)) => changes.to_owned(),
        };
        self.sources.leftovers = Some(Leftovers::new(
            spec,
            values,
            searched,
            original,
            changes.is_some(),
            warned.clone(),
        ));
    }

    /// Provides the inputs, and returns `$REMUDA_INPUTS`.
    pub(super) fn set_inputs(
        &mut self,
        provider: &Inputs,
        view: &JobInputs,
        own: &PerTaskInputs,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> Result<PathBuf, RunError> {
        let spec = &view.spec;
        let mut inputs = folder.inputs();
        if spec.description.writable_inputs {
            let layer = WritableInputs::over(&view.inputs, own, folder, cancel);
            self.layer = Some(layer.map_err(RunError::of_copying)?);
        } else {
            let Stage { mounts, mounted, link_tree, .. } = self;
            inputs =
                InputFolder { mounts, mounted, link_tree }.make(provider, view, own, folder)?;
            self.sources.inputs.extend([view.inputs.clone(), inputs.clone()]);
            self.sources.inputs.extend(own.paths().map(PathBuf::from));
        }
        if spec.options.has_stdin && inputs.join(STDIN_INPUT).is_dir() {
            return Err(RunError::Task(
                Cause::InputFailed,
                "--stdin names a folder, not a file".into(),
            ));
        }
        Ok(inputs)
    }

    /// Provides the folder in which the task starts, unless a checkpoint has brought it.
    pub(super) fn set_start(
        &mut self,
        start: &Start,
        view: Option<&JobInputs>,
        folder: &TaskFolder,
        cancel: &Cancel,
    ) -> Result<(), RunError> {
        self.sources.is_in_place = matches!(start, Start::InPlace(_));
        self.sources.start = match (start, view) {
            (Start::Scratch, _) => None,
            (Start::Workdir, _) if folder.has_checkpoints && folder.work().exists() => {
                Some(folder.work())
            }
            (Start::Workdir, Some(view)) if view.inputs.join(WORKDIR_INPUT).is_dir() => {
                if self.layer.is_some() {
                    Some(folder.inputs().join(WORKDIR_INPUT))
                } else {
                    let from = view.inputs.join(WORKDIR_INPUT);
                    let at = folder.work();
                    fs::create_dir(&at)?;
                    let layer =
                        WritableInputs::at(&at, &from, &PerTaskInputs::default(), folder, cancel);
                    self.layer = Some(layer.map_err(RunError::of_copying)?);
                    Some(at)
                }
            }
            (Start::Workdir, _) => {
                return Err(RunError::Task(Cause::InputFailed, "--workdir names no folder".into()));
            }
            (Start::InPlace(path), _) => Some(folder_in_place(path, folder.user())?),
        };
        Ok(())
    }
}

/// Returns the folder of `--in-place`, if this worker sees it and the task's user may enter it.
pub(super) fn folder_in_place(path: &[u8], user: Option<TaskUser>) -> Result<PathBuf, RunError> {
    let path = PathBuf::from(OsStr::from_bytes(path));
    let found =
        Some(path.canonicalize().unwrap_or_else(|_| path.clone())).filter(|real| real.is_dir());
    let found = found.ok_or(RunError::NoFolder(path))?;
    if let Some(closed) = user.map(|user| user.closed(&found)).transpose()?.flatten() {
        let text = format!(
            "tasks run as another user on this worker, who may not enter {}: use --workdir",
            closed.display()
        );
        return Err(RunError::Unfit(text));
    }
    Ok(found)
}
