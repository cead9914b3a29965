//! Submits jobs of calls, and makes the queries of their fast path.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStringExt;

use client::logic::answers::JobSummary;
use client::logic::jobs::JobSelector;
use client::{Client, Portion};
use proto::description::{
    After, Calls, Input, InputSource, JobDescription, Lines, PYTHON, Retry, Runtime, Start,
};
use proto::ids::{JobId, LogIndex};
use proto::status::Role;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use remuda::FrontEnd;

use crate::commands::Options;
use crate::files::{PointerTuple, pointer};
use crate::link::{Connection, Link, id, seconds};
use crate::live::{self, Stream};
use crate::records::{Outcome, Summary};
use crate::reuse::Reused;

/// Ranges of tasks as `(start, end)` pairs.
type Ranges = Vec<(u64, u64)>;

/// The first task, the count and the first item of each range for which a part counts.
type Pieces = Vec<(u64, u64, u64)>;

/// Returns the user and the machine of this process.
#[pyfunction]
pub(crate) fn owner() -> String {
    client::owner::of_this_process()
}

/// The attributes of `remuda._sending._submission.CallsJob`.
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
    batch_size: u32,
    program: Vec<u8>,
    code: Vec<PointerTuple>,
    files: Vec<PointerTuple>,
    /// The image and the conda environment, by the names of their inputs.
    software: BTreeMap<String, PointerTuple>,
    items: Option<(PointerTuple, PointerTuple)>,
    retry: Option<(String, Ranges)>,
    /// True if the retry has another function than the newest part.
    is_repair: bool,
    /// The part whose checkpoints a retry takes, because it has the same calls.
    continues: Option<String>,
    /// The jobs whose results the calls read.
    after: Vec<String>,
    /// Those of them that the job follows task by task.
    after_each: Vec<String>,
    reused: Option<Reused>,
    round: u64,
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
        submitted_us: job.submitted.0,
        owner: job.owner,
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
        let Options { owner, settings, image, conda, env, in_place, .. } = job.options;
        let mut description = JobDescription::new(Runtime::Calls(calls));
        (description.name, description.owner, description.environment) = (job.name, owner, env);
        let mut options = proto::description::Options::default();
        (options.has_image, options.has_conda) = (image.is_some(), conda.is_some());
        options.start =
            in_place.map_or(Start::Scratch, |it| Start::InPlace(it.into_os_string().into_vec()));
        settings.apply(&mut description, &mut options);
        options.batch_size = job.batch_size;
        for other in &job.after {
            // A call whose argument is missing fails by itself, so the other calls need not wait.
            options.after.push(After { job: id(other)?, is_any_end: true });
        }
        options.after_each = job.after_each.iter().map(|it| id(it)).collect::<PyResult<_>>()?;
        for (name, (tree, length, _)) in job.software {
            description
                .inputs
                .push(Input::whole(name, InputSource::Tree { tree: id(&tree)?, length }));
        }
        if let Some(((text, text_length, _), (offsets, ..))) = job.items {
            description.lines =
                Some(Lines { text: id(&text)?, text_length, offsets: id(&offsets)? });
        }
        if let Some((other, ranges)) = job.retry {
            let tasks = ranges.into_iter().map(|(start, end)| start..end).collect();
            description.retry = Some(Retry { job: id(&other)?, tasks });
        }
        let valid = description.validate().and_then(|()| options.validate(&description));
        valid.map_err(|error| PyValueError::new_err(FrontEnd::Python.spell(error.sentence())))?;
        let job_id = id(&job.id)?;
        let continued = job.continues.as_deref().map(id).transpose()?;
        self.0.run(py, move |client| {
            if let Some(retry) = &description.retry
                && (options.checkpoint.is_some() || client.has_checkpoints(retry.job)?)
            {
                let earlier = continued.map(|it| client.describe_fully(it)).transpose()?;
                let earlier = earlier.map(|it| it.0.options());
                options.fresh_from = earlier.map_or(Some(job_id), |it| it.fresh_from);
            }
            let submission =
                client.submission_with(job_id, job.count, (description, &options), job.program)?;
            match (submission.with_files_of(job.round), job.reused) {
                (submission, Some(reused)) => client.submit_with_calls(submission, &reused.0)?,
                (submission, None) => _ = client.submit(submission)?,
            }
            if job.is_repair { client.label_as_repair(job_id) } else { Ok(()) }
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

    fn notices(&self, py: Python<'_>, job: &str) -> PyResult<Vec<crate::errors::PythonNote>> {
        let job = id(job)?;
        let notices = self.0.run(py, move |client| client.coded_notices(&client.whole(job)?))?;
        Ok(crate::errors::python_notes(&notices))
    }

    fn note_of_newer_secrets(
        &self,
        py: Python<'_>,
        job: &str,
        used: Vec<String>,
    ) -> PyResult<Option<String>> {
        let job = id(job)?;
        let used = used.into_iter().collect();
        self.0.run(py, move |client| Ok(client.note_of_newer_secrets(&used, job)))
    }

    fn record_reuse(&self, py: Python<'_>, job: &str, name: String) -> PyResult<()> {
        let job = id(job)?;
        self.0.run(py, move |client| client.record_reuse(job, &name).map(drop))
    }

    /// Returns the status of the one part that a UUID, a UUID prefix, a name or `last` selects.
    fn status(&self, py: Python<'_>, job: String) -> PyResult<Summary> {
        let selector = job.parse().map_or(JobSelector::Text(job), JobSelector::Id);
        self.0.run(py, |client| client.status(selector)).map(summary)
    }

    fn newest(&self, py: Python<'_>, limit: usize) -> PyResult<Vec<Summary>> {
        self.0.run(py, move |client| {
            let mut all = Vec::new();
            let mut before = Some(LogIndex(0));
            while all.len() < limit
                && let Some(index) = before
            {
                let page = client.jobs(index, (limit - all.len()).min(1_000) as u32)?;
                all.extend(page.items.into_iter().map(summary));
                before = page.next;
            }
            Ok(all)
        })
    }

    /// Returns the `program` if this is a job of calls, and the original tasks if it is a retry.
    fn describe(&self, py: Python<'_>, job: &str) -> PyResult<(Option<Vec<u8>>, Option<Ranges>)> {
        let job = JobSelector::Id(id(job)?);
        self.0.run(py, |client| {
            let described = client.describe(job)?;
            let description = client.whole_description(described.description)?;
            let program =
                matches!(description.runtime, Runtime::Calls(_)).then_some(described.program);
            let ranges =
                |retry: Retry| retry.tasks.into_iter().map(|it| (it.start, it.end)).collect();
            Ok((program, description.retry.map(ranges)))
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
        let ranges = page.items.into_iter();
        Ok(ranges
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

    fn cancel_tasks(&self, py: Python<'_>, job: &str, ranges: Ranges) -> PyResult<()> {
        let job = id(job)?;
        let tasks = Vec::from_iter(ranges.into_iter().map(|(start, end)| start..end));
        self.0.run(py, move |client| client.cancel_tasks(&client.whole(job)?, &tasks))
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
