//! Sets up the task of a flow: shows its inputs in its working folder, and fills its command.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::fs::{self, Permissions};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use client::{Client, Selection};
use proto::description::{ALL_CPUS, JobDescription};
use proto::flow::{INPUTS_FOLDER, InputKind, Outcome, StepRules, words_of_value};
use proto::ids::FileId;
use proto::ids::TaskIndex;
use proto::limits::ARGUMENT_BYTES;
use proto::reads::{FileState, State};
use proto::segment::{Output, OutputContent};
use proto::status::{Cause, OutputKind};
use proto::time::Duration;
use template::command::fill_arguments;

use super::included::Included;
use super::step_folder::{self, Form};
use super::step_layout::{StepLayout, lay_out};
use super::step_times;
use crate::inputs::dates::{Dates, time_ago};
use crate::inputs::step::{StepInputs, invalid};
use crate::inputs::{InputError, Inputs, Shown, missing, unreadable};
use crate::logic::verdict::End;
use crate::runtime::cancel::Cancel;
use crate::runtime::folders::folder::TaskFolder;
use crate::runtime::inputs::input_mounts::InputMounts;
use crate::runtime::inputs::shown_inputs::{Contents, ShownInputs};

#[derive(Debug, Default)]
pub(crate) struct StepTask {
    pub(crate) outcome: Outcome,
    pub(crate) rules: StepRules,
    pub(crate) checkpoint: Option<FileId>,
    pub(crate) included: Included,
    /// The values of its placeholders.
    values: BTreeMap<String, Vec<Vec<u8>>>,
    layout: StepLayout,
    /// The names in the working folder under which it sees its inputs.
    given_names: BTreeSet<Vec<u8>>,
    contents: Contents,
    /// The folder in which they are mounted, or to which they are fetched.
    pub(crate) root: PathBuf,
}

impl StepTask {
    pub(crate) fn find(step: &StepInputs, origin: TaskIndex) -> Result<StepTask, InputError> {
        let (task, files) = step.find(origin)?;
        let words = |(name, value): (String, String)| {
            (name, words_of_value(&value).into_iter().map(Vec::from).collect())
        };
        let mut found = StepTask {
            rules: step.plan.rules.clone(),
            checkpoint: task.checkpoint,
            values: task.values.into_iter().map(words).collect(),
            ..StepTask::default()
        };
        for input in files.iter().flatten() {
            let is_incomplete = |output: &Output| {
                output.is_cut || output.kind == OutputKind::Link && output.name.is_empty()
            };
            if input.file.outputs.iter().any(is_incomplete) {
                let path = String::from_utf8_lossy(&input.file.path);
                return Err(invalid(format!(
                    "the input {path} lacks its middle, or is a link whose target was not kept"
                )));
            }
        }
        let mut layout = lay_out(&found.rules.inputs, &files).map_err(invalid)?;
        for (rule, paths) in found.rules.inputs.iter().zip(std::mem::take(&mut layout.paths)) {
            let form = if rule.kind == InputKind::List { "inputs" } else { "input" };
            found.values.insert(format!("{form}:{}", rule.name), paths);
        }
        let first_parts =
            layout.outputs.iter().filter_map(|file| file.name.split(|byte| *byte == b'/').next());
        found.given_names = first_parts.map(<[u8]>::to_vec).collect();
        for file in layout.outputs.iter().filter(|file| file.kind == OutputKind::File) {
            let content =
                client::content_id(file).map_err(|error| unreadable("an input", &error))?;
            found.contents.insert(file.name.clone(), content);
        }
        let is_included = |output: &&Output| {
            !Path::new(OsStr::from_bytes(&output.name)).starts_with(INPUTS_FOLDER)
        };
        let entries = layout.outputs.iter().filter(is_included).map(|output| {
            let state = match (output.kind, &output.content) {
                (OutputKind::Link, OutputContent::Packed(target)) => {
                    State::Link { target: target.clone().into(), state: State::Opaque.into() }
                }
                (OutputKind::Folder, _) => State::Folder,
                _ => State::File(FileState {
                    length: client::output_length(output),
                    is_executable: output.mode & 0o111 != 0,
                    content: found.contents.get(&output.name).copied(),
                    stamp: None,
                }),
            };
            (output.name.clone().into(), state)
        });
        found.included =
            Included::new(step.plan.name.clone(), entries.collect(), step.plan.project.clone());
        found.layout = layout;
        Ok(found)
    }

    /// Adds `{cpus}` and `{mem}`, unless columns have these names.
    pub(crate) fn add_resources(&mut self, cpu_milli: u32, memory_bytes: u64) {
        let cpus = if cpu_milli == ALL_CPUS {
            std::thread::available_parallelism().map_or(1, usize::from) as u64
        } else {
            cpu_milli.div_ceil(1_000).into()
        };
        for (name, amount) in [("cpus", cpus), ("mem", memory_bytes >> 20)] {
            self.values.entry(name.to_owned()).or_insert_with(|| vec![amount.to_string().into()]);
        }
    }

    pub(crate) fn is_skipped(&self) -> bool {
        self.outcome != Outcome::Ran
    }

    /// Returns the values for the patterns of outputs. A task's number and its whole row do not reach it.
    pub(crate) fn placeholders(&self) -> Vec<(String, Vec<u8>)> {
        self.values
            .iter()
            .filter_map(|(name, values)| Some((format!("{{{name}}}"), values.first()?.clone())))
            .collect()
    }

    /// Mounts its files, or else fetches them.
    pub(crate) fn provide(
        &mut self,
        inputs: &Inputs,
        client: &Client,
        folder: &TaskFolder,
        dates: Dates,
    ) -> Result<Option<Shown>, InputError> {
        // The clock of files lags a little.
        let time = dates.latest.unwrap_or_else(|| time_ago(Duration::from_secs(1)));
        let layout = std::mem::take(&mut self.layout);
        let mut times = step_times::moved_before(layout.times, time);
        step_times::tell_apart(&mut times, &layout.folders, time);
        let selection = Selection::of_outputs(layout.outputs, times.clone());
        if selection.stored_files().next().is_some()
            && let Some(mounted) = inputs.show_alone(&selection, time)?
        {
            self.root.clone_from(&mounted.path);
            return Ok(Some(mounted));
        }
        let trouble = |error| InputError::Trouble(format!("cannot write the inputs: {error}"));
        self.root = folder.path().join("step");
        fs::create_dir(&self.root).map_err(trouble)?;
        selection.write(client, &self.root).map_err(|error| missing(client, "an input", &error))?;
        Dates { latest: Some(time) }.backdate(&self.root).map_err(trouble)?;
        for (path, time) in times {
            let path = self.root.join(OsStr::from_bytes(&path));
            Dates { latest: Some(time) }.backdate(&path).map_err(trouble)?;
        }
        Ok(None)
    }

    /// Makes its files appear in the working folder.
    pub(crate) fn show(
        &self,
        folder: &TaskFolder,
        is_writable: bool,
        mounts: &mut InputMounts,
        cancel: &Cancel,
    ) -> io::Result<ShownInputs> {
        let form = match (is_writable, self.rules.links_inputs) {
            (true, _) => Form::Writable,
            (false, true) => Form::Linked,
            (false, false) => Form::ReadOnly,
        };
        step_folder::show(
            &self.root,
            &self.given_names,
            &self.contents,
            form,
            folder,
            mounts,
            cancel,
        )
    }

    pub(crate) fn arguments(
        &self,
        job: &JobDescription,
        folder: &TaskFolder,
    ) -> Result<Vec<Vec<u8>>, InputError> {
        let words = job.runtime.words();
        let lookup = |name: &str| Some(self.values.get(name)?.iter().map(Vec::as_slice).collect());
        let mut filled = fill_arguments(&words, &lookup).map_err(invalid)?;
        // With the paths of many rows, the text for a shell outgrows what Linux takes as one argument.
        if let [.., flag, text] = &mut filled[..]
            && words[0] == b"bash"
            && flag == b"-c"
            && text.len() > ARGUMENT_BYTES
        {
            let path = folder.path().join("step.sh");
            fs::write(&path, &text)
                .and_then(|()| fs::set_permissions(&path, Permissions::from_mode(0o444)))
                .map_err(|error| {
                    InputError::Trouble(format!("cannot write the command: {error}"))
                })?;
            *text = template::shell::line_of(&[
                b".".to_vec(),
                path.into_os_string().into_encoded_bytes(),
            ]);
        }
        Ok(filled)
    }

    /// Turns an exit code that skips the row into a success.
    pub(crate) fn judge(&mut self, end: End) -> End {
        match end {
            End::Failed { exit_code, cause: Cause::None }
                if self.rules.skip_codes.contains(&exit_code) =>
            {
                self.outcome = Outcome::Skipped { reason: format!("exit code {exit_code}") };
                End::Succeeded
            }
            end => end,
        }
    }
}
