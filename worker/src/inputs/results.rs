//! Fetches the outputs of other jobs that a job uses as inputs.
//!
//! An input that is the same for all tasks is fetched once per worker. An input with a placeholder
//! in its path is fetched for each task.

use std::path::{Path, PathBuf};

use client::logic::session::CallFailure;
use client::{ClientError, CutStreams};
use proto::description::ResultsInput;
use proto::ids::TaskIndex;
use proto::status::{Cause, ErrorCode};

use super::error::{InputError, missing};
use super::fetch::Fetch;
use super::placeholders::{PATH_BYTES, PlaceholderValues};
use super::view::JobOutputsInput;
use crate::logic::job::JobSpec;

impl JobOutputsInput {
    /// Resolves all such inputs of a job and fetches the shared ones.
    pub(super) fn prepare(
        spec: &JobSpec,
        fetch: &Fetch<'_>,
    ) -> Result<Vec<JobOutputsInput>, InputError> {
        let client = fetch.client;
        let mut all = Vec::new();
        for input in &spec.options.results {
            let failed = |error| refused(input, &error);
            let chosen = match &spec.description.retry {
                Some(retry) if !retry.job.is_nil() && input.path.contains("{task}") => {
                    client.chosen_tasks(retry.job).map_err(failed)?
                }
                retry => retry.clone().filter(|it| it.job.is_nil()),
            };
            let lineage = client.lineage(input.job).map_err(failed)?;
            let mut shared = None;
            if !input.path.contains('{') {
                let to = fetch.folder.join(format!("results-{}", all.len()));
                let (path, mut cut) = (input.path.as_bytes(), CutStreams::default());
                let (at, size) =
                    client.get_results_with(&lineage, path, &to, &mut cut).map_err(failed)?;
                (fetch.reserve)(size.bytes)?;
                shared = Some((at, cut.note()));
            }
            all.push(JobOutputsInput {
                input: input.clone(),
                client: client.clone(),
                lineage,
                shared,
                chosen,
            });
        }
        Ok(all)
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
            note => notes.extend(note),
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
        let fetched = self.client.get_results_with(&self.lineage, &path, to, &mut cut);
        Ok((fetched.map_err(|error| refused(&self.input, &error))?.0, cut.note()))
    }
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
