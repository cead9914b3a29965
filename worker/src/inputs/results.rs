//! Fetches the outputs of other jobs that a job uses as inputs.
//!
//! An input that is the same for all tasks is fetched once per worker. An input with a placeholder
//! in its path is fetched for each task.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use client::logic::session::CallFailure;
use client::{ClientError, CutStreams, ResultReader};
use proto::description::{PATH_BYTES, PlaceholderValues, ResultsInput};
use proto::ids::TaskIndex;
use proto::status::{Cause, ErrorCode};

use super::error::{InputError, missing};
use super::fetch::Fetch;
use super::read_only;
use super::view::JobOutputsInput;
use crate::logic::job::JobSpec;

impl JobOutputsInput {
    /// Resolves all such inputs of a job and fetches the shared ones. Also returns the folder with
    /// the ordered lists of their parts.
    pub(super) fn prepare(
        spec: &JobSpec,
        fetch: &Fetch<'_>,
    ) -> Result<(Vec<JobOutputsInput>, PathBuf), InputError> {
        let client = fetch.client;
        let mut all = Vec::new();
        let folder = fetch.folder.join(read_only::RESULTS);
        let (parts, trouble) = (folder.join("parts"), |error| fetch.trouble(&error));
        for input in &spec.options.results {
            let failed = |error| refused(input, &error);
            let chosen = match &spec.description.retry {
                Some(retry) if !retry.job.is_nil() && input.path.contains("{task}") => {
                    client.chosen_tasks(retry.job).map_err(failed)?
                }
                retry => retry.clone().filter(|it| it.job.is_nil()),
            };
            let whole = client.lineage(input.job).map_err(failed)?;
            let (done, count) = (whole.summary().done_count, whole.task_count());
            let gap = (input.path.is_empty() && done < count).then(|| {
                format!(
                    "the input {:?} has the results of only {done} of {count} tasks",
                    input.name
                )
            });
            let (reader, mut shared) = (ResultReader::new(whole), None);
            if !input.path.contains('{') {
                make_folders(&parts).map_err(trouble)?;
                let to = folder.join(all.len().to_string());
                let (path, mut cut) = (input.path.as_bytes(), CutStreams::default());
                let (at, size) =
                    client.get_results_from(&reader, path, &to, &mut cut).map_err(failed)?;
                (fetch.reserve)(size.bytes)?;
                if path.is_empty() {
                    list_parts(&at, &parts.join(&input.name)).map_err(trouble)?;
                }
                shared = Some((at, cut.note()));
            }
            let (input, client, is_exposed) = (input.clone(), client.clone(), shared.is_some());
            all.push(JobOutputsInput { input, client, reader, gap, is_exposed, shared, chosen });
        }
        if all.iter().any(|it| it.is_exposed) && read_only::bind(&folder) {
            all.iter_mut().for_each(|it| it.is_exposed = false);
        }
        Ok((all, parts))
    }

    /// Returns the name and path of the input for one task. Unless the input is shared, fetches it
    /// into the new folder `to`. Fails if it is a standard output that lacks its middle, and adds a
    /// remark to `notes` for any other such stream.
    pub(crate) fn for_task(
        &self,
        origin: TaskIndex,
        places: &PlaceholderValues,
        to: &Path,
        notes: &mut Vec<String>,
    ) -> Result<(String, PathBuf), InputError> {
        let (at, cut) = self.shared.clone().map_or_else(|| self.fetch(origin, places, to), Ok)?;
        let name = self.input.name.clone();
        match cut.map(|it| format!("in the input {name:?}, {it}")) {
            Some(text) if at.ends_with("stdout") => {
                return Err(InputError::Job(Cause::InputFailed, text));
            }
            note => notes.extend(note.into_iter().chain(self.gap.clone())),
        }
        Ok((name, at))
    }

    fn fetch(
        &self,
        origin: TaskIndex,
        places: &PlaceholderValues,
        to: &Path,
    ) -> Result<(PathBuf, Option<String>), InputError> {
        let task = self.chosen.as_ref().and_then(|it| it.position(origin)).unwrap_or(origin);
        let path = self.input.path.replace("{task}", &task.to_string());
        let path = places.fill(path.as_bytes(), PATH_BYTES).unwrap_or_else(|| path.into_bytes());
        let mut cut = CutStreams::default();
        let fetched = self.client.get_results_from(&self.reader, &path, to, &mut cut);
        Ok((fetched.map_err(|error| refused(&self.input, &error))?.0, cut.note()))
    }
}

/// Writes the numbers of the tasks in a folder of results, in order, one on each line.
fn list_parts(results: &Path, list: &Path) -> io::Result<()> {
    let mut tasks: Vec<u64> = Vec::new();
    for entry in fs::read_dir(results)? {
        tasks.extend(entry?.file_name().to_str().and_then(|it| it.parse::<u64>().ok()));
    }
    tasks.sort_unstable();
    list.parent().map(make_folders).transpose()?;
    fs::write(list, String::from_iter(tasks.iter().map(|task| format!("{task}\n"))))?;
    fs::set_permissions(list, Permissions::from_mode(0o444))
}

/// Creates folders that the tasks' user can read, with any umask.
fn make_folders(path: &Path) -> io::Result<()> {
    let new: Vec<&Path> = path.ancestors().take_while(|it| !it.exists()).collect();
    fs::create_dir_all(path)?;
    new.iter().try_for_each(|it| fs::set_permissions(it, Permissions::from_mode(0o755)))
}

fn refused(input: &ResultsInput, error: &ClientError) -> InputError {
    let whose = format!("the input {:?} from job {}", input.name, input.job);
    match error {
        ClientError::NotEnded { task, state } => InputError::Job(
            Cause::InputFailed,
            format!("{whose} needs task {task}, which is {state}"),
        ),
        ClientError::NoTask { .. }
        | ClientError::NoOutput { .. }
        | ClientError::NoEntry { .. }
        | ClientError::IsLink { .. }
        | ClientError::Call(CallFailure::Refused {
            code: ErrorCode::NotFound | ErrorCode::Forgotten,
            ..
        }) => InputError::Job(Cause::InputFailed, format!("{whose} is missing: {error}")),
        _ => missing(&whose, error),
    }
}
