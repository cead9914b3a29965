//! Searches jobs, and counts the outcomes of a job's tasks.

use std::ops::Range;

use proto::ids::{JobId, LogIndex};
use proto::messages::summary::{
    FailedTask, FailureCount, FailureQuery, JobSearch, MapCell, TaskMapQuery,
};
use proto::record::Records;
use proto::status::JobState;
use proto::wire::items_of;

use crate::connection::blocking::{Client, Page};
use crate::connection::reply::unreadable;
use crate::error::ClientError;
use crate::logic::answers::{JobSummary, read_job};

impl Client {
    /// Lists up to `limit` jobs, newest first, that are in one of these states, belong to `owner`
    /// unless that is empty, and have `name` in their name. Index 0 starts at the newest job.
    pub fn search_jobs(
        &self,
        states: &[JobState],
        owner: &str,
        name: &str,
        before: LogIndex,
        limit: u32,
    ) -> Result<Page<JobSummary, LogIndex>, ClientError> {
        let states = states.iter().fold(0, |bits, state| bits | 1 << state.to_wire());
        let mut page = Page { items: Vec::new(), next: Some(before) };
        while let (Some(before), limit @ 1..) =
            (page.next, limit.saturating_sub(page.items.len() as u32))
        {
            let search =
                JobSearch { before_index: before.0, limit, states, ..JobSearch::default() };
            let reply = self.ask(&search, &[owner.as_bytes(), name.as_bytes()])?;
            let (found, [statuses]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
            for record in Records::of(statuses) {
                page.items.push(record.and_then(|it| read_job(&it)).map_err(unreadable)?);
            }
            page.next = Some(LogIndex(found.next)).filter(|it| it.0 != 0);
        }
        Ok(page)
    }

    /// Returns the first jobs with exactly this name, the newest first. It looks at `limit` jobs whose
    /// names and owners contain these texts.
    pub fn jobs_named(
        &self,
        name: &str,
        owner: &str,
        limit: u32,
    ) -> Result<Vec<JobSummary>, ClientError> {
        let states = Vec::from_iter(JobState::ALL.iter().map(|(state, ..)| *state));
        let mut jobs = self.search_jobs(&states, owner, name, LogIndex(0), limit)?.items;
        jobs.retain(|job| job.name == name && job.retry_of.is_none());
        Ok(jobs)
    }

    /// Counts the outcomes in cells of `cell_tasks` tasks each. The last cell may reach beyond
    /// `tasks`.
    pub fn task_map(
        &self,
        job: JobId,
        tasks: Range<u64>,
        cell_tasks: u64,
    ) -> Result<Vec<MapCell>, ClientError> {
        let mut all = Vec::new();
        let mut first_task = tasks.start;
        while first_task < tasks.end {
            let cell_count = (tasks.end - first_task).div_ceil(cell_tasks.max(1));
            let query = TaskMapQuery {
                job_uuid: job.to_wire(),
                first_task,
                cell_tasks: cell_tasks.max(1),
                cell_count: u32::try_from(cell_count).unwrap_or(u32::MAX),
                ..TaskMapQuery::default()
            };
            let reply = self.ask(&query, &[])?;
            let (_, [cells]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
            let cells = items_of::<MapCell>(cells).filter(|it| !it.is_empty());
            let cells = cells.ok_or(ClientError::OtherAnswer)?;
            all.extend_from_slice(cells);
            first_task =
                first_task.saturating_add(query.cell_tasks.saturating_mul(cells.len() as u64));
        }
        Ok(all)
    }

    /// Counts the failed tasks by cause and exit code, the largest group first. Each group comes
    /// with evenly spread tasks, about `sample_count` in all.
    pub fn failure_counts(
        &self,
        job: JobId,
        sample_count: u32,
    ) -> Result<Vec<(FailureCount, Vec<u64>)>, ClientError> {
        let query =
            FailureQuery { job_uuid: job.to_wire(), sample_count, ..FailureQuery::default() };
        let reply = self.ask(&query, &[])?;
        let (_, [groups, samples]) = reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let samples = items_of::<FailedTask>(samples).unwrap_or_default();
        let mut samples = samples.iter().map(|it| it.task_index);
        let groups = items_of::<FailureCount>(groups).unwrap_or_default().iter();
        Ok(groups
            .map(|it| (*it, samples.by_ref().take(it.sample_count as usize).collect()))
            .collect())
    }
}
