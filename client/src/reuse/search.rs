//! Finds earlier jobs: equal ones by their UUIDs, and the user's own by their name.

use proto::ids::JobId;
use proto::status::ErrorCode;

use super::fresh_runs::SEARCHED_JOBS;
use super::identity::Series;
use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::WholeJob;

/// This many earlier jobs of a name are always compared.
const ALWAYS_COMPARED_JOBS: usize = 8;

/// Further ones are compared until they have this many tasks, because each task costs time.
const FURTHER_TASKS: u64 = 1_000_000;

/// The jobs whose retries one request fetches. A fresh run among them spares the rest.
const PAGE_JOBS: usize = 32;

/// One place in a [`Series`].
#[derive(Debug)]
pub struct SeriesEntry {
    pub number: u64,
    /// `None` at the end of the series, where a new job belongs.
    pub job: Option<WholeJob>,
}

/// A user's earlier jobs of one name.
#[derive(Default)]
pub(super) struct Namesakes {
    /// Those whose tasks are compared, the newest first.
    pub(super) compared: Vec<WholeJob>,
    pub(super) left_out_count: usize,
    /// The last run without reuse. The results before it do not count.
    pub(super) fresh_run: Option<JobId>,
}

impl Client {
    /// Returns the first job of a series from `number` on that the masters list, or else its end. It
    /// passes over the jobs of other people, also for an admin: their workers could have invented results.
    pub fn next_in_series(
        &self,
        series: &Series,
        mut number: u64,
    ) -> Result<SeriesEntry, ClientError> {
        loop {
            match self.own_whole(series.job(number)) {
                Ok(None) => number += 1,
                Ok(job) => return Ok(SeriesEntry { number, job }),
                Err(error) if error.code() == Some(ErrorCode::Forgotten) => number += 1,
                // The masters remember a forgotten job only for a week, so this may be a gap.
                Err(error) if error.code() == Some(ErrorCode::NotFound) => {
                    let later = (1..=Client::LOOKED_AHEAD).map(|step| series.job(number + step));
                    match self.first_listed(&Vec::from_iter(later))? {
                        Some(position) => number += position as u64 + 1,
                        None => return Ok(SeriesEntry { number, job: None }),
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Returns `None` for the job of another person.
    fn own_whole(&self, job: JobId) -> Result<Option<WholeJob>, ClientError> {
        if self.credentials().is_some() && self.outline(job)?.is_foreign {
            return Ok(None);
        }
        self.whole(job).map(Some)
    }

    /// Returns the jobs whose calls a new one with this name may reuse, the newest first.
    pub fn earlier_namesakes(&self, name: &str, owner: &str) -> Result<Vec<JobId>, ClientError> {
        Ok(self.namesakes(name, self.user_of(owner))?.compared.iter().map(WholeJob::id).collect())
    }

    pub(super) fn namesakes(&self, name: &str, user: &str) -> Result<Namesakes, ClientError> {
        // In an open cluster, the masters know an owner only together with a host.
        let owner = if self.credentials().is_some() { user } else { "" };
        let mut listed = self.jobs_named(name, owner, SEARCHED_JOBS)?;
        // A reuse or a retry may have given the name to an older job, or to one of another name.
        match self.find_job(name) {
            Ok((named, true)) => {
                listed.retain(|summary| summary.job != named);
                listed.insert(0, self.whole(named)?.first().summary.clone());
            }
            Err(error) if error.code().is_none() => return Err(error),
            _ => {}
        }
        listed.retain(|summary| self.user_of(&summary.owner) == user);
        let mut found = Namesakes::default();
        let mut further_tasks = 0;
        for page in listed.chunks(PAGE_JOBS) {
            for job in self.wholes(page)? {
                if job.first().entry.may_reuse == 0 && self.replaces_results(&job)? {
                    found.fresh_run = Some(job.id());
                }
                if found.compared.len() >= ALWAYS_COMPARED_JOBS {
                    further_tasks += job.task_count();
                }
                if further_tasks <= FURTHER_TASKS {
                    found.compared.push(job);
                } else {
                    found.left_out_count += 1;
                }
                if found.fresh_run.is_some() {
                    return Ok(found);
                }
            }
        }
        Ok(found)
    }

    /// In an open cluster, a user keeps their results when they log in to another machine.
    #[must_use]
    pub fn user_of<'a>(&self, owner: &'a str) -> &'a str {
        match owner.split_once('@') {
            Some((user, _host)) if self.credentials().is_none() => user,
            _ => owner,
        }
    }
}
