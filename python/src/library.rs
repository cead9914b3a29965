//! The methods of crate `remuda`. Views are returned as their JSON.

use std::cell::RefCell;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use client::Code;
use pyo3::exceptions::PyValueError;
use pyo3::prelude::*;
use remuda::blocking::{Cluster, Job};
use remuda::remote::Watcher;
use remuda::view::{EventFilter, TableFormat};
use remuda::{Flow, Layout, Source, Transaction, Upload};
use serde::Serialize;

use crate::commands::{Request, RetryRequest};
use crate::errors::{PythonNote, exception, python_notes};
use crate::link::{Connection, Link, id};
use crate::records::DebuggedCall;

/// A job's UUID, and the kind and text of each note.
type Receipt = (String, Vec<PythonNote>);

fn receipt(job: &Job) -> Receipt {
    (job.id().to_string(), python_notes(job.notes_with_kinds()))
}

pub(crate) fn json(view: &impl Serialize) -> PyResult<String> {
    serde_json::to_string(view).map_err(|it| PyValueError::new_err(it.to_string()))
}

/// Returns a text that changes with a conda file, and with the local files that it names.
#[pyfunction]
#[expect(clippy::needless_pass_by_value, reason = "PyO3 extracts only owned paths")]
pub(crate) fn conda_key(py: Python<'_>, file: PathBuf) -> PyResult<String> {
    remuda::remote::conda_key(&file).map_err(|error| exception(py, error))
}

/// Returns a warning for a conda file whose tasks need a GPU.
#[pyfunction]
pub(crate) fn cuda_note() -> Option<String> {
    remuda::remote::cuda_note()
}

#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Library(Link);

#[pymethods]
impl Library {
    #[new]
    fn new(connection: &Connection) -> Library {
        Library(connection.link.clone())
    }

    /// Returns each job with true if it is certainly new.
    fn submit(&self, py: Python<'_>, request: Request) -> PyResult<Vec<(Receipt, bool)>> {
        let mut flow = self.flow(py, request)?;
        let are_new = flow.are_new();
        let flow =
            self.transfer(py, |cluster, watcher| flow.prepare(cluster, watcher).map(|()| flow))?;
        let jobs = self.0.call(py, |cluster| flow.submit_prepared(cluster))?;
        Ok(jobs.iter().map(receipt).zip(are_new).collect())
    }

    fn plan(&self, py: Python<'_>, request: Request) -> PyResult<String> {
        let commands = request.commands(py)?;
        json(&self.0.call(py, move |cluster| cluster.plan(&commands))?)
    }

    /// Returns `None` if there is no such task.
    fn retry(&self, py: Python<'_>, job: &str, request: RetryRequest) -> PyResult<Option<Receipt>> {
        let retry = request.retry(py)?;
        Ok(self.of_job(py, job, move |job| job.retry(&retry))?.as_ref().map(receipt))
    }

    /// Returns a sentence if the job is only a retry.
    fn owner_note(&self, py: Python<'_>, job: String) -> PyResult<Option<String>> {
        self.0.call(py, move |cluster| cluster.job(&job)?.owner_note())
    }

    fn refuse_if_shared(&self, py: Python<'_>, job: &str, name: String) -> PyResult<()> {
        self.of_job(py, job, move |job| job.refuse_if_shared(&name))
    }

    /// Returns the person to whom the connection's key belongs, or `None` in an open cluster.
    fn key_owner(&self, py: Python<'_>) -> PyResult<Option<String>> {
        self.0.call(py, |cluster| {
            cluster.client().credentials().map(|_| cluster.own_name()).transpose()
        })
    }

    fn part_note(&self, py: Python<'_>, job: &str) -> PyResult<Option<String>> {
        self.of_job(py, job, Job::part_note)
    }

    /// Returns true if the job waits for others. Raises if one of them has not succeeded.
    fn check_dependencies(&self, py: Python<'_>, job: &str) -> PyResult<bool> {
        let job = id(job)?;
        self.transfer(py, move |cluster, _| cluster.job_with_id(job).check_dependencies())
    }

    fn debugged(
        &self,
        py: Python<'_>,
        job: &str,
        task: u64,
        is_trusted: bool,
    ) -> PyResult<DebuggedCall> {
        self.of_job(py, job, move |job| crate::debug::call(job, task, is_trusted))
    }

    fn hold(&self, py: Python<'_>, job: &str) -> PyResult<()> {
        self.of_job(py, job, |job| job.hold().map(drop))
    }

    fn release(&self, py: Python<'_>, job: &str) -> PyResult<()> {
        self.of_job(py, job, |job| job.release().map(drop))
    }

    fn set_priority(&self, py: Python<'_>, job: &str, priority: i32) -> PyResult<()> {
        self.of_job(py, job, move |job| job.set_priority(priority).map(drop))
    }

    fn forget(&self, py: Python<'_>, job: &str) -> PyResult<()> {
        self.of_job(py, job, |job| job.forget().map(drop))
    }

    fn report(&self, py: Python<'_>, job: &str, is_full: bool) -> PyResult<String> {
        json(&self.of_job(py, job, if is_full { Job::full_report } else { Job::report })?)
    }

    /// Returns JSON lines, and remarks.
    fn table(&self, py: Python<'_>, job: &str) -> PyResult<(Vec<u8>, Vec<String>)> {
        self.of_job(py, job, |job| {
            let mut lines = Vec::new();
            job.write_table(TableFormat::Jsonl, &mut lines).map(|notes| (lines, notes))
        })
    }

    /// Returns remarks.
    fn lay_out(
        &self,
        py: Python<'_>,
        job: &str,
        paths: Vec<OsString>,
        overwrite: bool,
    ) -> PyResult<Vec<PythonNote>> {
        let job = id(job)?;
        self.transfer(py, move |cluster, watcher| {
            let layouts = paths.iter().map(Layout::parse).collect::<remuda::Result<Vec<_>>>()?;
            cluster
                .job_with_id(job)
                .lay_out_with(&layouts, overwrite, &mut |_| stop_if_left(watcher))
                .map(|notes| python_notes(&notes))
        })
    }

    fn description(&self, py: Python<'_>, job: &str) -> PyResult<String> {
        json(&self.of_job(py, job, Job::description)?)
    }

    /// Returns the JSON and the text. It waits `seconds` for a master.
    fn explain(&self, py: Python<'_>, job: &str, seconds: u64) -> PyResult<(String, String)> {
        let job = id(job)?;
        let timeout = Duration::from_secs(seconds);
        let found =
            self.0.call(py, move |it| it.with_timeout(timeout).job_with_id(job).explain(None))?;
        Ok((json(&found)?, found.to_string()))
    }

    /// Returns the events after an ID, or else the newest ones, the oldest first.
    fn events(
        &self,
        py: Python<'_>,
        after: Option<u64>,
        job: Option<&str>,
        kinds: Vec<String>,
        limit: u32,
    ) -> PyResult<String> {
        let mut filter = EventFilter::default();
        filter.subject = job.map(id).transpose()?;
        filter.kinds = serde_json::from_value(kinds.into())
            .map_err(|it| PyValueError::new_err(format!("kinds: {it}")))?;
        let list = move |cluster: &Cluster| match after {
            Some(after) => cluster.events_after(after, &filter, limit),
            None => cluster.events_before(None, &filter, limit),
        };
        let mut events = self.0.call(py, list)?.events;
        events.sort_by_key(|it| it.id);
        json(&events)
    }

    /// Returns the value and its version.
    fn value(&self, py: Python<'_>, key: String) -> PyResult<Option<(Vec<u8>, u64)>> {
        Ok(self.0.call(py, move |it| it.value(&key))?.map(|it| (it.bytes, it.version)))
    }

    fn values(&self, py: Python<'_>, prefix: String) -> PyResult<Vec<(String, Vec<u8>)>> {
        let all = self.0.call(py, move |it| it.values(&prefix))?;
        Ok(all.into_iter().map(|it| (it.key, it.bytes)).collect())
    }

    /// Sets keys, or removes them for `None`. Returns false if a key has another version.
    fn transact(
        &self,
        py: Python<'_>,
        versions: Vec<(String, u64)>,
        changes: Vec<(String, Option<Vec<u8>>)>,
    ) -> PyResult<bool> {
        let mut transaction = Transaction::new();
        for (key, version) in versions {
            transaction.if_version(key, version);
        }
        for (key, value) in changes {
            match value {
                Some(value) => transaction.set(key, value),
                None => transaction.remove(key),
            };
        }
        Ok(self.0.call(py, move |it| it.transact(&transaction))?.is_some())
    }

    fn register(&self, py: Python<'_>, address: u64) -> PyResult<Option<Vec<u8>>> {
        Ok(self.0.call(py, move |it| it.register(address))?.bytes)
    }

    fn set_register(&self, py: Python<'_>, address: u64, value: Vec<u8>) -> PyResult<()> {
        self.0.call(py, move |it| it.set_register(address, value).map(drop))
    }

    /// Sets a secret, or removes it if `value` is `None`.
    fn set_secret(&self, py: Python<'_>, name: String, value: Option<Vec<u8>>) -> PyResult<()> {
        self.0.call(py, move |cluster| match value {
            Some(value) => cluster.set_secret(&name, value),
            None => cluster.remove_secret(&name),
        })
    }

    fn secrets(&self, py: Python<'_>) -> PyResult<Vec<String>> {
        Ok(self.0.call(py, Cluster::secrets)?.into_iter().map(|it| it.name).collect())
    }

    /// Imports a URL, an `image` or a `conda` file. Returns the UUID of the stored file or folder.
    fn store(&self, py: Python<'_>, kind: &str, source: PathBuf, replicas: u8) -> PyResult<String> {
        let mut upload = match kind {
            "image" => Upload::image(source),
            "conda" => Upload::conda(source),
            _ => Upload::new(source),
        };
        upload.replicas(replicas);
        let file = self.transfer(py, move |cluster, watcher| cluster.import(&upload, watcher))?;
        file.map(|it| it.to_string()).ok_or_else(|| PyValueError::new_err("this is not a URL"))
    }

    fn export(
        &self,
        py: Python<'_>,
        source: OsString,
        url: String,
        overwrite: bool,
    ) -> PyResult<()> {
        self.transfer(py, move |cluster, watcher| {
            cluster.export_watched(&Source::parse(source)?, &url, overwrite, watcher)
        })
    }

    fn download(&self, py: Python<'_>, source: OsString, to: PathBuf) -> PyResult<()> {
        self.transfer(py, move |cluster, watcher| {
            let watcher = RefCell::new(watcher);
            let progress = |_| stop_if_left(*watcher.borrow());
            cluster.fetch(&Source::parse(source)?, Some(&to), progress, &mut |code, text| {
                // A script may well want only what the tasks have printed.
                if code != Code::NoFiles {
                    watcher.borrow_mut().note(code, text.into());
                }
            })
        })
    }
}

/// A download cannot be told to stop. Unwinding ends it, and removes its partial files.
fn stop_if_left(watcher: &dyn Watcher) {
    if watcher.has_left() {
        std::panic::resume_unwind(Box::new(()));
    }
}

impl Library {
    fn flow(&self, py: Python<'_>, request: Request) -> PyResult<Flow> {
        let commands = request.commands(py)?;
        self.0.call(py, move |cluster| Flow::check(&commands, &|| Ok(cluster.clone())))
    }

    fn of_job<T: Send + 'static>(
        &self,
        py: Python<'_>,
        job: &str,
        work: impl FnOnce(&Job) -> remuda::Result<T> + Send + 'static,
    ) -> PyResult<T> {
        let job = id(job)?;
        self.0.call(py, move |cluster| work(&cluster.job_with_id(job)))
    }

    fn transfer<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&Cluster, &mut dyn Watcher) -> remuda::Result<T> + Send + 'static,
    ) -> PyResult<T> {
        self.0.watch(py, work)?.map_err(|error| exception(py, error))
    }
}
