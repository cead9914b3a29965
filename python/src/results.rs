//! Passes the outputs of tasks to Python as they arrive.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt;

use client::{Arrival, output_path};
use proto::description::RESULT_OUTPUT;
use proto::ids::JobId;
use proto::segment::{Output, OutputContent};
use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyList};

use crate::errors::exception;
use crate::link::{Connection, Link, id, seconds};

/// A reader of results.
#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Results {
    link: Link,
    results: std::sync::Arc<client::Results>,
}

#[pymethods]
impl Results {
    #[new]
    fn new(connection: &Connection) -> Results {
        Results { link: connection.link.clone(), results: Default::default() }
    }

    fn add(&self, job: &str, ranges: Vec<(u64, u64)>, in_order: bool) -> PyResult<()> {
        let ranges: Vec<_> = ranges.into_iter().map(|(start, end)| start..end).collect();
        self.results.add(id(job)?, &ranges, in_order);
        Ok(())
    }

    /// Waits up to `longest` seconds for results, and returns `None` on timeout.
    ///
    /// Returns the job, the first task and one entry per task. If some jobs cannot be read, returns
    /// the list of those jobs and the exception instead.
    fn next<'py>(&self, py: Python<'py>, longest: f64) -> PyResult<Bound<'py, PyAny>> {
        let results = self.results.clone();
        let longest = seconds(longest);
        let next = move |client: &client::Client| {
            let Some(mut arrival) = results.next(client, longest)? else { return Ok(None) };
            for task in &mut arrival.outputs {
                client.expand(&mut task.outputs).map_err(|error| (vec![arrival.job], error))?;
            }
            Ok::<_, (Vec<JobId>, client::ClientError)>(Some(arrival))
        };
        match self.link.run(py, move |client| Ok(next(client)))? {
            Ok(None) => Ok(py.None().into_bound(py)),
            Ok(Some(arrival)) => {
                (arrival.job.to_string(), arrival.tasks.start, entries(py, arrival)?)
                    .into_bound_py_any(py)
            }
            Err((jobs, error)) => {
                let jobs: Vec<String> = jobs.iter().map(ToString::to_string).collect();
                (jobs, exception(py, error).into_value(py)).into_bound_py_any(py)
            }
        }
    }
}

/// Builds one entry per task: its pickled result if that is the only output, otherwise a list of
/// its outputs.
fn entries(py: Python<'_>, arrival: Arrival) -> PyResult<Bound<'_, PyList>> {
    let mut written = arrival.outputs.into_iter().peekable();
    let entries = PyList::empty(py);
    for task in arrival.tasks {
        let outputs =
            written.next_if(|it| it.task_index == task).map(|it| it.outputs).unwrap_or_default();
        match outputs.as_slice() {
            [Output { name, content: OutputContent::Packed(pickle), .. }]
                if name == RESULT_OUTPUT =>
            {
                entries.append(PyBytes::new(py, pickle))?;
            }
            _ => entries
                .append(outputs.iter().map(|it| output(py, it)).collect::<PyResult<Vec<_>>>()?)?,
        }
    }
    Ok(entries)
}

/// Converts an output to its path, its kind, its bytes or a pointer to them, and true if its middle
/// is missing.
fn output<'py>(
    py: Python<'py>,
    output: &Output,
) -> PyResult<(OsString, &'static str, Bound<'py, PyAny>, bool)> {
    let content = match &output.content {
        OutputContent::Packed(bytes) => PyBytes::new(py, bytes).into_any(),
        OutputContent::File { file, length } => {
            (file.to_string(), *length, false).into_bound_py_any(py)?
        }
    };
    Ok((
        OsString::from_vec(output_path(output).to_vec()),
        output.kind.name(),
        content,
        output.is_cut,
    ))
}
