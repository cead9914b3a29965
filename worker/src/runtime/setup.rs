//! Prepares all that the program of a task finds when it starts, on a worker or under `remuda debug`.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use client::{Code, Notes};
use proto::flow::INPUTS_FOLDER;
use proto::status::Cause;
use template::PlaceholderValues;

use super::attachment::Attachment;
use super::cancel::Cancel;
use super::checkpoints::{Resumed, Surroundings};
use super::context::RuntimeContext;
use super::error::RunError;
use super::folders::folder::TaskFolder;
use super::folders::stable_paths::{StablePaths, UNSTABLE};
use super::inputs::input_search::InputSearch;
use super::inputs::per_task_inputs::PerTaskInputs;
use super::mirrors::mirror::Mirror;
use super::mirrors::views::Host;
use super::process::invocation::Invocation;
use super::process::software::{Software, Wish};
use super::process::startup::Startup;
use super::stage::Stage;
use super::task::Task;
use crate::inputs::dates::Dates;
use crate::inputs::placeholders::{origin, values};
use crate::inputs::{JobInputs, Prepared};

/// The surroundings of one attempt.
pub(super) struct Setup {
    places: PlaceholderValues,
    /// Set for the task of a flow.
    arguments: Option<Vec<Vec<u8>>>,
    inputs: PathBuf,
    pub(super) start: PathBuf,
    /// The newest mount that the program must see.
    mount: PathBuf,
    pub(super) software: Option<Software>,
    /// Set for a job with `--checkpoint`.
    pub(super) resumed: Option<Resumed>,
    pub(super) stable_paths: Option<StablePaths>,
    /// Remarks for the task's standard error.
    pub(super) notes: Notes,
}

impl Setup {
    /// Fills a task's folder, and provides its inputs and software. `startup` is that of the slot's last task.
    pub(super) fn make(
        context: &RuntimeContext,
        task: &Task<'_>,
        folder: &mut TaskFolder,
        prepared: &Prepared,
        stage: &mut Stage,
        startup: &mut Arc<Startup>,
        cancel: &Cancel,
    ) -> Result<Setup, RunError> {
        let description = &task.spec.description;
        let options = &task.spec.options;
        if options.sent_folder.is_some() {
            let text =
                "this job is of a `remuda run` of 0.5.0: upgrade that program, and run it again";
            return Err(RunError::Task(Cause::NotStarted, text.to_owned()));
        }
        folder.keeps_whole_stderr = options.mirror.is_some() || description.is_of_local_run();
        let origin = origin(description, task.index)?;
        let mut places = values(description, options, origin, prepared.line(origin, cancel)?)?;
        stage.find_step(task, prepared.view())?;
        stage.fill_patterns(task.spec, &places)?;
        let view = prepared.view();
        let mut input_gaps = Vec::new();
        // A retry may have another program, or be meant to start fresh.
        let inherited = if description.retry.is_none() {
            stage.sources.step.as_ref().and_then(|step| step.checkpoint)
        } else {
            None
        };
        let mut checkpoint = match options.checkpoint {
            Some(_) => Some(Resumed::fresh(task, surroundings(folder, view), inherited)?),
            None => None,
        };
        if let Some(checkpoint) = &mut checkpoint {
            checkpoint.skips_last_save = stage.skips_last_save;
        }
        let mut dates = Dates { latest: None };
        // A program such as make must not find its inputs newer than the files of its checkpoint.
        if let Some(checkpoint) = &mut checkpoint
            && view.is_some_and(PerTaskInputs::exist)
        {
            dates.latest = Some(checkpoint.find_inputs_time(&context.client, cancel)?);
        }
        let mut own = PerTaskInputs::default();
        let mut inputs = folder.inputs();
        let mut arguments = None;
        if let Some(step) = &mut stage.sources.step {
            stage.mounted.extend(step.provide(&context.inputs, &context.client, folder, dates)?);
            stage.sources.inputs.push(step.root.clone());
            arguments = Some(step.arguments(description, folder)?);
            inputs = folder.scratch().join(INPUTS_FOLDER);
        } else if let Some(view) = view {
            let search = InputSearch {
                provider: &context.inputs,
                view,
                origin,
                placeholders: &places,
                folder,
                cancel,
                notes: &mut input_gaps,
                mounted: &mut stage.mounted,
            };
            own = search.find_all(dates)?;
            inputs = stage.set_inputs(&context.inputs, view, &own, folder, cancel)?;
        }
        stage.sources.is_tree = options.is_transfer;
        if description.writable_inputs {
            let copies = own.writable().filter_map(|(_, copy)| copy.parent());
            stage.sources.written_inputs = copies.chain([&*inputs]).map(PathBuf::from).collect();
        }
        if options.fills_inputs {
            own.add_paths(task.spec, &inputs, &mut places);
        }
        let mut stable_paths = None;
        let mut resumed = None;
        if let Some(mut checkpoint) = checkpoint {
            folder.allow_checkpoints()?;
            checkpoint.surroundings.add_places(own.paths());
            checkpoint.surroundings.add_places(stage.sources.step.iter().map(|step| &*step.root));
            checkpoint.surroundings.add_places([&*inputs]);
            let paths = StablePaths::of(folder, &inputs, view, &own);
            checkpoint.surroundings.add_places(paths.paths());
            stable_paths = paths.provided();
            resumed = Some(checkpoint.restore(&context.client, folder, cancel)?);
        }
        stage.show_step_inputs(task.spec, folder, cancel)?;
        let mut notes = Notes::default();
        notes.push(Code::IncompleteInput, input_gaps);
        notes.push(Code::Checkpoint, resumed.as_ref().and_then(|resumed| resumed.note.clone()));
        if options.autosaves && stable_paths.is_none() {
            notes.push(Code::Checkpoint, [UNSTABLE.to_owned()]);
        }
        let is_attached = description.is_of_local_run() && context.attachment.is_some();
        let start = if is_attached { &Attachment::start()? } else { &options.start };
        stage.set_start(start, view, folder, cancel)?;
        let wish = Wish::of(task.spec, start)?;
        let software = wish.map(|wish| context.provide(&wish, startup, cancel)).transpose()?;
        let mut start = stage.sources.start.clone().unwrap_or_else(|| folder.scratch());
        if let Some(plan) = &options.mirror {
            let worker = (host_of(context, software.as_ref()), context.inputs.cache());
            let job = (task.spec.job, &**plan);
            let mirror = Mirror::provide(&context.views, job, worker, folder, cancel)?;
            start = mirror.start();
            inputs = mirror.seen(&inputs);
            stage.sources.mirror = Some(mirror);
        }
        stage.watch_leftovers(task.spec, &places, view, folder, &context.warned_jobs);
        if options.keeps_only_changed {
            stage.record_old_files(folder, context.clock, cancel)?;
        }
        if let (Some(old), Some(Resumed { unchanged: Some(unchanged), .. })) =
            (&mut stage.sources.old, &resumed)
        {
            old.retain(|name, _| unchanged.contains(name));
        }
        let mount = stage.has_mount().then(|| folder.path()).or(view.map(|view| &*view.inputs));
        Ok(Setup {
            places,
            arguments,
            inputs,
            start,
            mount: mount.map(Path::to_owned).unwrap_or_default(),
            software,
            resumed,
            stable_paths,
            notes,
        })
    }

    pub(super) fn invocation<'a>(
        &'a self,
        context: &'a RuntimeContext,
        task: &'a Task<'a>,
        folder: &'a TaskFolder,
        view: Option<&'a JobInputs>,
    ) -> Invocation<'a> {
        let Setup { places, inputs, start, mount, software, .. } = self;
        // Only a process in an image or a mirror sees the folders of its PATH.
        let looks_up = software.is_none() && task.spec.options.mirror.is_none();
        let software = software.as_ref();
        let step_arguments = self.arguments.as_deref();
        Invocation {
            task,
            places,
            step_arguments,
            folder,
            view,
            inputs,
            start,
            mount,
            context,
            software,
            mirror: None,
            looks_up,
        }
    }
}

fn host_of(context: &RuntimeContext, software: Option<&Software>) -> Host {
    let root = software.map(|software| &software.startup.root);
    let image = root.and_then(|root| root.image.clone());
    let tasks = context.spawner.folder();
    Host {
        data: tasks.parent().unwrap_or(tasks).to_owned(),
        home: if image.is_none() { context.home() } else { None },
        image,
        has_conda: root.is_some_and(|root| root.conda.is_some()),
        user: context.spawner.user(),
    }
}

fn surroundings(folder: &TaskFolder, view: Option<&JobInputs>) -> Surroundings {
    let of_job = view.map(|view| {
        [&*view.inputs, &*view.parts, view.program.as_deref().unwrap_or(Path::new(""))]
    });
    let places = folder.places().into_iter().chain(of_job.into_iter().flatten());
    let mut around = Surroundings::new(places);
    for input in view.iter().flat_map(|view| &view.results) {
        around.add_source(&input.reader.whole(), input.gap.clone());
    }
    around
}
