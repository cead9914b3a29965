//! The runs of flows. Their states are returned as JSON.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use pyo3::prelude::*;
use remuda::flows::CheckedFlow;
use remuda::{FlowFile, blocking};

use crate::errors::{PythonNote, exception, python_notes};
use crate::library::json;
use crate::link::{Connection, Link};

#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct FlowRun {
    link: Link,
    run: blocking::FlowRun,
}

#[pymethods]
impl FlowRun {
    #[staticmethod]
    fn submit(
        py: Python<'_>,
        connection: &Connection,
        path: PathBuf,
        variables: BTreeMap<String, String>,
        fresh: Vec<String>,
        accepted: Vec<String>,
        until: Vec<String>,
    ) -> PyResult<FlowRun> {
        let mut file = FlowFile::new(path);
        for (name, value) in variables {
            file.set(name, value);
        }
        fresh.into_iter().fold(&mut file, FlowFile::fresh);
        accepted.into_iter().fold(&mut file, FlowFile::accept);
        until.into_iter().fold(&mut file, FlowFile::until);
        let link = connection.link.clone();
        let submitted = link
            .watch(py, move |cluster, watcher| CheckedFlow::of(&file)?.submit(cluster, watcher))?;
        let (run, _) = submitted.map_err(|error| exception(py, error))?;
        Ok(FlowRun { link, run })
    }

    #[staticmethod]
    fn find(py: Python<'_>, connection: &Connection, path: PathBuf) -> PyResult<FlowRun> {
        let link = connection.link.clone();
        Ok(FlowRun { run: link.call(py, |cluster| cluster.flow_run(path))?, link })
    }

    fn status(&self, py: Python<'_>) -> PyResult<String> {
        json(&self.call(py, blocking::FlowRun::status)?)
    }

    fn has_ended_within(&self, py: Python<'_>, seconds: f64) -> PyResult<bool> {
        self.call(py, move |run| {
            run.has_ended_within(Duration::try_from_secs_f64(seconds).unwrap_or_default())
        })
    }

    fn notices(&self, py: Python<'_>) -> PyResult<Vec<PythonNote>> {
        Ok(python_notes(&self.call(py, |run| Ok(run.notices()))?))
    }

    fn fetch(&self, py: Python<'_>, overwrites: bool) -> PyResult<Vec<PythonNote>> {
        Ok(python_notes(&self.call(py, move |run| run.fetch_with_codes(overwrites))?))
    }

    fn cancel(&self, py: Python<'_>) -> PyResult<()> {
        self.call(py, blocking::FlowRun::cancel)
    }

    fn forget(&self, py: Python<'_>, only_older: bool) -> PyResult<()> {
        self.call(py, move |run| if only_older { run.forget_older() } else { run.forget() })
    }
}

impl FlowRun {
    fn call<T: Send + 'static>(
        &self,
        py: Python<'_>,
        work: impl FnOnce(&blocking::FlowRun) -> remuda::Result<T> + Send + 'static,
    ) -> PyResult<T> {
        let run = self.run.clone();
        self.link.call(py, move |_| work(&run))
    }
}
