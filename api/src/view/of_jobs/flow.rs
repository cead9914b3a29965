//! The jobs that are connected with one job, because they wait for each other or read each other's results.

use std::collections::BTreeMap;

use client::WholeJob;
use proto::ids::{JobId, LogIndex};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use super::jobs::JobStatus;
use crate::blocking::Job;
use crate::error::Result;

/// The most jobs of a flow, and the newest jobs among which those that need it are searched.
const JOBS: usize = 40;
const SEARCHED: u32 = 200;

/// A job of a flow.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct FlowJob {
    /// Its state and counts.
    pub status: JobStatus,
    /// The jobs of the flow that it waits for or reads.
    pub needs: Vec<Uuid>,
    /// Those of them that it follows task by task.
    pub follows: Vec<Uuid>,
}

/// # Flows
impl Job {
    /// Returns this job, those that it needs and those that need it, directly or not, the oldest first.
    /// It has at most 40, and finds those that need it among the newest 200 jobs.
    pub fn flow(&self) -> Result<Vec<FlowJob>> {
        let client = self.client();
        let own = self.whole_job()?.whole()?;
        let mut newer = client.wholes(&client.jobs(LogIndex(0), SEARCHED)?.items)?;
        newer.retain(|it| {
            it.may_need_others()
                && it.summary().retry_of.is_none()
                && it.log_index() > own.log_index()
        });
        let mut jobs = BTreeMap::from([(own.id(), (self.needs(&own)?, own))]);
        for whole in newer.into_iter().rev() {
            let needs = self.needs(&whole)?;
            if jobs.len() < JOBS / 2 && needs.keys().any(|it| jobs.contains_key(it)) {
                jobs.insert(whole.id(), (needs, whole));
            }
        }
        let mut open = Vec::from_iter(jobs.values().flat_map(|it| it.0.keys().copied()));
        while jobs.len() < JOBS
            && let Some(job) = open.pop()
        {
            match (!jobs.contains_key(&job)).then(|| client.whole(job)) {
                None => {}
                Some(Err(error)) if error.is_of_missing_job() => {}
                Some(whole) => {
                    let whole = whole?;
                    let needs = self.needs(&whole)?;
                    open.extend(needs.keys());
                    jobs.insert(job, (needs, whole));
                }
            }
        }
        let mut sorted = Vec::from_iter(jobs.values());
        sorted.sort_by_key(|it| it.1.log_index());
        let statuses =
            self.cluster.statuses(&Vec::from_iter(sorted.iter().map(|it| it.1.clone())))?;
        let job = |(status, (needs, _)): (JobStatus, &(BTreeMap<JobId, bool>, WholeJob))| {
            let needs = needs.iter().filter(|it| jobs.contains_key(it.0));
            let follows = needs.clone().filter(|it| *it.1).map(|it| it.0.to_uuid()).collect();
            FlowJob { status, needs: needs.map(|it| it.0.to_uuid()).collect(), follows }
        };
        Ok(statuses.into_iter().zip(sorted).map(job).collect())
    }

    /// Returns the jobs that a job needs, each with true if it follows that one.
    fn needs(&self, whole: &WholeJob) -> Result<BTreeMap<JobId, bool>> {
        let options = self.client().describe_fully(whole.id())?.0.options();
        Ok(options.needed_jobs().map(|job| (job, options.after_each.contains(&job))).collect())
    }
}
