//! Gives Python's `resume` and `reuse` the client's search, check and comparison.

use client::{Defect, EarlierCalls, ReuseBy, ReusedCalls, Series};
use pyo3::prelude::*;
use pyo3::types::PyBytes;

use crate::link::{Connection, Link, id};

/// A job, and the UUIDs of its files of prints and of tokens.
type Earlier = (String, Option<String>, Option<String>);

fn earlier((job, prints, tokens): &Earlier) -> PyResult<EarlierCalls> {
    let file = |text: &Option<String>| text.as_deref().map(id).transpose();
    Ok(EarlierCalls { job: id(job)?, prints: file(prints)?, tokens: file(tokens)? })
}

#[pyclass(frozen, module = "remuda._native")]
#[derive(Debug)]
pub(crate) struct Reuse(Link);

/// The results that a job takes over.
#[pyclass(frozen, from_py_object, module = "remuda._native")]
#[derive(Clone, Debug)]
pub(crate) struct Reused(pub(crate) std::sync::Arc<ReusedCalls>);

#[pymethods]
impl Reuse {
    #[new]
    fn new(connection: &Connection) -> Reuse {
        Reuse(connection.link.clone())
    }

    fn namesakes(&self, py: Python<'_>, name: String, owner: String) -> PyResult<Vec<String>> {
        let owner = self.0.call(py, move |cluster| cluster.owner_of(&owner))?;
        let jobs = self.0.run(py, move |client| client.earlier_namesakes(&name, &owner))?;
        Ok(jobs.iter().map(ToString::to_string).collect())
    }

    #[staticmethod]
    fn job_id(key: String, number: u64) -> String {
        Series::Calls { key }.job(number).to_string()
    }

    /// Returns the number of the next job with this key, and true if it is a retry. At the end of the series,
    /// the second is `None`.
    fn next_in_series(
        &self,
        py: Python<'_>,
        key: String,
        number: u64,
    ) -> PyResult<(u64, Option<bool>)> {
        let entry =
            self.0.run(py, move |client| client.next_in_series(&Series::Calls { key }, number))?;
        Ok((entry.number, entry.job.map(|job| job.summary().retry_of.is_some())))
    }

    /// Says why the results of a job cannot be used. Nothing but a loss counts if `only_losses` is true.
    fn defect(
        &self,
        py: Python<'_>,
        job: &str,
        only_losses: bool,
    ) -> PyResult<Option<&'static str>> {
        let job = id(job)?;
        let check = self.0.run(py, move |client| client.check_results(&client.whole(job)?))?;
        Ok(check
            .defect()
            .filter(|defect| !only_losses || *defect == Defect::Lost)
            .map(Defect::clause))
    }

    fn with_source(
        &self,
        py: Python<'_>,
        prints: &[u8],
        source: Earlier,
        takes_all: bool,
    ) -> PyResult<Vec<u8>> {
        let mut prints = prints.to_vec();
        let source = earlier(&{ source })?;
        self.0.run(py, move |client| {
            client.add_to_prints(&mut prints, source, takes_all).map(|()| prints)
        })
    }

    fn take(
        &self,
        py: Python<'_>,
        job: &str,
        prints: &[u8],
        by: &str,
        old: Vec<Earlier>,
    ) -> PyResult<Reused> {
        let job = id(job)?;
        let prints = prints.to_vec();
        let old = old.into_iter().map(|job| earlier(&job)).collect::<PyResult<Vec<_>>>()?;
        let by = if by == "rows" { ReuseBy::Rows } else { ReuseBy::Tasks };
        Ok(Reused(self.0.run(py, move |client| client.reuse_calls(job, &prints, by, &old))?.into()))
    }
}

#[pymethods]
impl Reused {
    fn tokens<'a>(&self, py: Python<'a>) -> Bound<'a, PyBytes> {
        PyBytes::new(py, &self.0.tokens)
    }

    /// Returns the numbers of calls that are reused, have failed, were not finished, and are lost.
    fn counts(&self) -> (u64, u64, u64, u64) {
        (self.0.reused_count, self.0.failed_count, self.0.unfinished_count, self.0.lost_count)
    }
}
