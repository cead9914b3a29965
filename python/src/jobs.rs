//! Submits and queries jobs.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;
use std::path::PathBuf;

use client::logic::answers::JobSummary;
use client::logic::jobs::JobSelector;
use client::{
    Client, Draft, DraftInput, DraftProgram, Extras, InputFrom, LinesFrom, Portion, Tasks, Work,
};
use node::text::tidy_path;
use proto::description::{
    After, Array, Calls, IN_START_FOLDER, Input, InputSource, JobDescription, Lines, PYTHON, Retry,
    Runtime, Start, WORKDIR_INPUT,
};
use proto::ids::{JobId, LogIndex};
use proto::secret;
use proto::status::{ErrorCode, Role, TaskState};
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;

use crate::files::{PointerTuple, pointer};
use crate::link::{Connection, Link, draft_exception, id, seconds};
use crate::live::{self, Stream};
use crate::records::{Outcome, Summary};

/// Runs of tasks as `(start, end)` pairs.
type Runs = Vec<(u64, u64)>;

/// The first task, the count and the first item of each run for which a part counts.
type Pieces = Vec<(u64, u64, u64)>;

/// Returns the user and the machine of this process.
#[pyfunction]
pub(crate) fn owner() -> String {
    client::owner::of_this_process()
}

/// Parses a size in the syntax of `--mem` and returns bytes.
#[pyfunction]
pub(crate) fn parse_size(text: &str) -> PyResult<u64> {
    node::units::bytes(text).map_err(PyValueError::new_err)
}

/// Parses a duration in the syntax of `--time-limit` and returns seconds.
#[pyfunction]
pub(crate) fn parse_duration(text: &str) -> PyResult<f64> {
    node::units::duration(text).map(|it| it.as_secs_f64()).map_err(PyValueError::new_err)
}

/// The attributes of `remuda._options.Options` that every job has.
#[derive(Debug, FromPyObject)]
struct Options {
    owner: String,
    cpu_milli: u32,
    resources: Vec<(String, u64)>,
    memory_bytes: u64,
    time_limit: Option<f64>,
    retries: u32,
    duplicate_after: u32,
    secrets: Vec<String>,
    access: bool,
    image: Option<OsString>,
    conda: Option<OsString>,
    max_fails: Option<u64>,
    priority: i32,
    env: Vec<(String, String)>,
    replicas: u8,
    in_place: Option<OsString>,
    workdir: Option<PathBuf>,
}

impl Options {
    fn add_to(&self, options: &mut proto::description::Options) {
        options.start =
            self.in_place.clone().map_or(Start::Scratch, |path| Start::InPlace(path.into_vec()));
        options.duplicate_after = self.duplicate_after;
        options.secrets = self.secrets.iter().cloned().collect();
        options.has_access = self.access;
        (options.has_image, options.has_conda) = (self.image.is_some(), self.conda.is_some());
    }

    fn description(self, name: String, runtime: Runtime) -> JobDescription {
        JobDescription {
            name,
            owner: self.owner,
            cpu_milli: self.cpu_milli,
            resources: self.resources.into_iter().collect(),
            memory_bytes: self.memory_bytes,
            time_limit: self.time_limit.map(seconds),
            retries: self.retries,
            max_fails: self.max_fails,
            priority: self.priority,
            environment: self.env,
            replica_count: self.replicas,
            ..JobDescription::new(runtime)
        }
    }
}

/// The attributes of `remuda._submission.CallsJob`.
#[derive(Debug, FromPyObject)]
struct CallsJob {
    id: String,
    name: String,
    count: u64,
    options: Options,
    version: String,
    interpreter: String,
    client_interpreter: String,
    fresh: bool,
    program: Vec<u8>,
    code: Vec<PointerTuple>,
    files: Vec<PointerTuple>,
    /// The image and the conda environment, by the names of their inputs.
    software: BTreeMap<String, PointerTuple>,
    items: Option<(PointerTuple, PointerTuple)>,
    retry: Option<(String, Runs)>,
    /// True if the retry has another function than the newest part.
    is_repair: bool,
    /// The jobs whose results the calls read.
    after: Vec<String>,
    round: u64,
}

/// The attributes of `remuda._commands.CommandJob`.
#[derive(Debug, FromPyObject)]
struct CommandJob {
    name: String,
    options: Options,
    program: OsString,
    arguments: Vec<OsString>,
    count: u64,
    lines: Option<Vec<u8>>,
    /// For each input: the name that tasks see, the kind (`local`, `name` or `file`), the source,
    /// and a path inside the source.
    inputs: Vec<(String, String, OsString, OsString)>,
    outputs: Vec<String>,
    only_changed: bool,
}

fn summary(job: JobSummary) -> Summary {
    Summary {
        id: job.job.to_string(),
        name: job.name,
        state: job.state.name(),
        total: job.task_count,
        done: job.done_count,
        failed: job.failed_count,
        running: job.running_count,
    }
}

/// The jobs of a cluster.
#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Jobs(Link);

#[pymethods]
impl Jobs {
    #[new]
    fn new(connection: &Connection) -> Jobs {
        Jobs(connection.link.clone())
    }

    fn submit_calls(&self, py: Python<'_>, job: CallsJob) -> PyResult<()> {
        let calls = Calls {
            language: PYTHON.to_owned(),
            version: job.version,
            interpreter: job.interpreter,
            client_interpreter: job.client_interpreter,
            code: job.code.iter().map(pointer).collect::<PyResult<_>>()?,
            files: job.files.iter().map(pointer).collect::<PyResult<_>>()?,
            is_fresh: job.fresh,
        };
        let mut options = proto::description::Options::default();
        job.options.add_to(&mut options);
        for other in &job.after {
            // A call whose argument is missing fails by itself, so the other calls need not wait.
            options.after.push(After { job: id(other)?, is_any_end: true });
        }
        let mut description = job.options.description(job.name, Runtime::Calls(calls));
        for (name, (tree, length, _)) in job.software {
            description
                .inputs
                .push(Input::whole(name, InputSource::Tree { tree: id(&tree)?, length }));
        }
        if let Some(((text, text_length, _), (offsets, ..))) = job.items {
            description.lines =
                Some(Lines { text: id(&text)?, text_length, offsets: id(&offsets)? });
        }
        if let Some((other, runs)) = job.retry {
            let tasks = runs.into_iter().map(|(start, end)| start..end).collect();
            description.retry = Some(Retry { job: id(&other)?, tasks });
        }
        let valid = description.validate().and_then(|()| options.validate(&description));
        valid.map_err(|error| PyValueError::new_err(error.to_string()))?;
        let job_id = id(&job.id)?;
        self.0.run(py, move |client| {
            let submission =
                client.submission_with(job_id, job.count, (description, &options), job.program)?;
            client.submit(submission.with_files_of(job.round))?;
            if job.is_repair { client.label_as_repair(job_id) } else { Ok(()) }
        })
    }

    /// Returns the UUID, and notes for the user.
    fn submit_command(&self, py: Python<'_>, job: CommandJob) -> PyResult<(String, Vec<String>)> {
        let path = PathBuf::from(&job.program);
        let program = job.program.into_vec();
        let inside = job.options.workdir.as_ref().map(|it| it.join(&path)).filter(|it| it.exists());
        let program = match inside {
            _ if path.is_absolute() || !program.contains(&b'/') => DraftProgram::Installed(program),
            Some(inside) if path.iter().all(|it| it != "..") => {
                client::check_program(&inside).map_err(|error| draft_exception(&error))?;
                DraftProgram::Installed([IN_START_FOLDER, &tidy_path(&program)].concat())
            }
            inside => DraftProgram::Local(inside.unwrap_or(path)),
        };
        let arguments = job.arguments.into_iter().map(OsString::into_vec).collect();
        let mut draft = Draft::new(Work::Command { program, arguments });
        let mut extras = Extras::default();
        job.options.add_to(&mut extras.options);
        extras.options.keeps_only_changed = job.only_changed;
        if let Some(folder) = job.options.workdir.clone() {
            let (name, from) = (WORKDIR_INPUT.to_owned(), InputFrom::Local(folder));
            draft.inputs.push(DraftInput { name, from, entry: String::new() });
            extras.options.start = Start::Workdir;
        }
        let settings = job.options.description(job.name, draft.settings.runtime);
        draft.settings = JobDescription { outputs: job.outputs, ..settings };
        draft.tasks = match job.lines {
            Some(text) => Tasks::EachLine(LinesFrom::Memory(text)),
            None => Tasks::Array { array: Array::default(), count: job.count },
        };
        for (name, kind, source, path) in job.inputs {
            let (text, path) = (source.to_string_lossy().into_owned(), path.into_vec());
            let from = match kind.as_str() {
                "name" => InputFrom::Name { name: text, path },
                "file" => InputFrom::File { file: id(&text)?, path },
                _ => InputFrom::Local(source.into()),
            };
            draft.inputs.push(DraftInput { name, from, entry: String::new() });
        }
        let draft = draft.check_with(extras).map_err(|error| draft_exception(&error))?;
        self.0.run(py, move |client| {
            let job = client::new_job_id()?;
            client
                .upload_and_submit(&draft, job, &mut |_| {})
                .map(|_| (job.to_string(), draft.notes().to_vec()))
        })
    }

    /// Sets a secret, or removes it if `value` is `None`.
    fn set_secret(&self, py: Python<'_>, name: String, value: Option<Vec<u8>>) -> PyResult<()> {
        secret::check_name(&name).map_err(PyValueError::new_err)?;
        value.as_deref().map(secret::check_value).transpose().map_err(PyValueError::new_err)?;
        self.0.run(py, move |client| client.set_secret(&name, &value.unwrap_or_default()))
    }

    fn secrets(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        self.0.run(py, |client| Ok(client.secrets()?.into_iter().map(|it| it.0).collect()))
    }

    /// Resubmits the failed tasks of a job. Returns the new job's UUID, or `None` if no task
    /// failed.
    fn retry(&self, py: Python<'_>, job: &str) -> PyResult<Option<String>> {
        let other = id(job)?;
        self.0.run(py, move |client| {
            let job = client::new_job_id()?;
            let draft = client.draft_retry(
                &client.whole(other)?,
                &|it| it.state == TaskState::Failed,
                job,
            )?;
            let Some(mut draft) = draft else { return Ok(None) };
            draft.look_in_place();
            client.submit_retry(draft, job).map(|()| Some(job.to_string()))
        })
    }

    /// Returns the status of a job with its retries, and each of these parts.
    fn whole(&self, py: Python<'_>, job: String) -> PyResult<(Summary, Vec<(Summary, Pieces)>)> {
        let whole = self.0.run(py, move |client| client.whole(client.find_job(&job)?.0))?;
        let mut parts = Vec::from_iter(
            whole.parts().iter().map(|it| (summary(it.summary.clone()), Vec::new())),
        );
        for Portion { part, first, tasks, .. } in whole.portions(0..u64::MAX) {
            parts[part].1.push((tasks.start, tasks.end - tasks.start, first));
        }
        Ok((summary(whole.summary()), parts))
    }

    /// A map that resumes says by itself that its function has changed.
    fn notices(&self, py: Python<'_>, job: &str, has_calls: bool) -> PyResult<Vec<String>> {
        let (job, notices) =
            (id(job)?, if has_calls { Client::notices_of_workers } else { Client::notices });
        self.0.run(py, move |client| notices(client, &client.whole(job)?))
    }

    fn retry_of(&self, py: Python<'_>, job: &str) -> PyResult<Option<String>> {
        let job = JobSelector::Id(id(job)?);
        self.0.run(py, |client| Ok(client.status(job)?.retry_of.map(|it| it.to_string())))
    }

    fn record_reuse(&self, py: Python<'_>, job: &str, name: String) -> PyResult<bool> {
        let job = id(job)?;
        self.0.run(py, move |client| client.record_reuse(job, &name))
    }

    /// Returns the status of the one part that a UUID, a UUID prefix, a name or `last` selects.
    fn status(&self, py: Python<'_>, job: String) -> PyResult<Summary> {
        let selector = job.parse().map_or(JobSelector::Text(job), JobSelector::Id);
        self.0.run(py, |client| client.status(selector)).map(summary)
    }

    fn newest(&self, py: Python<'_>, limit: usize) -> PyResult<Vec<Summary>> {
        self.0.run(py, move |client| {
            let (mut all, mut before) = (Vec::new(), Some(LogIndex(0)));
            while let Some(index) = before.filter(|_| all.len() < limit) {
                let page = client.jobs(index, (limit - all.len()).min(1_000) as u32)?;
                all.extend(page.items.into_iter().map(summary));
                before = page.next;
            }
            Ok(all)
        })
    }

    /// Returns the `program` if this is a job of calls, and the original tasks if it is a retry.
    fn describe(&self, py: Python<'_>, job: &str) -> PyResult<(Option<Vec<u8>>, Option<Runs>)> {
        let job = JobSelector::Id(id(job)?);
        self.0.run(py, |client| {
            let described = client.describe(job)?;
            let description = client.whole_description(described.description)?;
            let program =
                matches!(description.runtime, Runtime::Calls(_)).then_some(described.program);
            let runs =
                |retry: Retry| retry.tasks.into_iter().map(|it| (it.start, it.end)).collect();
            Ok((program, description.retry.map(runs)))
        })
    }

    /// Returns the slots of each registered worker.
    fn slots(&self, py: Python<'_>) -> PyResult<Vec<u64>> {
        let nodes = self.0.run(py, Client::nodes)?;
        let workers = nodes.iter().filter(|it| it.role == Role::Worker);
        Ok(workers.map(|it| u64::from(it.slot_count)).collect())
    }

    /// Returns a page of outcomes, starting at task `first`.
    fn outcomes(&self, py: Python<'_>, job: &str, first: u64) -> PyResult<Vec<Outcome>> {
        let job = id(job)?;
        let page = self.0.run(py, move |client| client.outcomes(job, first, 1_000))?;
        let runs = page.items.into_iter();
        Ok(runs
            .map(|it| Outcome {
                start: it.tasks.start,
                end: it.tasks.end,
                state: it.state.name(),
                cause: it.cause.name(),
                exit_code: it.exit_code,
            })
            .collect())
    }

    /// Returns what the running tasks of these jobs have printed after the given offsets.
    fn printed(
        &self,
        py: Python<'_>,
        jobs: Vec<String>,
        offsets: BTreeMap<Stream, u64>,
    ) -> PyResult<Vec<(Stream, Vec<u8>)>> {
        let jobs = jobs.into_iter().map(|it| id(&it)).collect::<PyResult<Vec<_>>>()?;
        self.0.run(py, move |client| live::printed(client, &jobs, &offsets))
    }

    /// Waits up to `longest` seconds for the end of a job.
    fn wait(&self, py: Python<'_>, job: &str, longest: f64) -> PyResult<()> {
        let job = id(job)?;
        self.0.run(py, move |client| client.wait_at_most(job, seconds(longest)))
    }

    /// Returns false if the masters are too old to cancel single tasks.
    fn cancel_tasks(&self, py: Python<'_>, job: &str, runs: Runs) -> PyResult<bool> {
        let (job, tasks) =
            (id(job)?, Vec::from_iter(runs.into_iter().map(|(start, end)| start..end)));
        self.0.run(py, move |client| match client.cancel_tasks(&client.whole(job)?, &tasks) {
            Err(error) if error.code() == Some(ErrorCode::UnknownType) => Ok(false),
            cancelled => cancelled.map(|()| true),
        })
    }

    /// Returns the job and the position of each running task, and true if all workers have answered.
    fn running(&self, py: Python<'_>) -> PyResult<(Vec<(String, u64)>, bool)> {
        let found = self.0.run(py, |client| client.workers()?.activities(None))?;
        let tasks = found.tasks.iter().map(|(_, it)| (it.job.to_string(), it.task.0));
        Ok((tasks.collect(), found.silent.is_empty()))
    }

    fn trouble(&self, py: Python<'_>, job: &str) -> PyResult<Option<String>> {
        let job = id(job)?;
        self.0.run(py, move |client| client.trouble(job))
    }

    fn cancel(&self, py: Python<'_>, job: &str) -> PyResult<()> {
        let job = id(job)?;
        self.0.run(py, move |client| client.cancel(job).map(drop))
    }

    fn forget_read(&self, py: Python<'_>, owner: String, first: &str, last: &str) -> PyResult<()> {
        let jobs = id::<JobId>(first)?..=id(last)?;
        self.0.run(py, move |client| client.forget_read(&owner, jobs))
    }
}
