//! The counts of all jobs and tasks: the unfinished ones, those of the last hour, and all that ended.

use client::ClientError;
use proto::messages::history::{self, CauseCount, MinuteCount, OpenCount, TotalsQuery};
use proto::wire::items_of;
use schemars::JsonSchema;
use serde::Serialize;

use crate::blocking::Cluster;
use crate::error::Result;

/// The work of all users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Totals {
    /// The number of unfinished jobs.
    pub unfinished_jobs: u64,
    /// The number of their tasks that have no outcome.
    pub unfinished_tasks: u64,
    /// The tasks that were done in each of the last 60 minutes. The last minute is not over.
    pub done_by_minute: Vec<u64>,
    /// The tasks that failed in each of these minutes.
    pub failed_by_minute: Vec<u64>,
    #[serde(skip)]
    pub(crate) ended: history::Totals,
    #[serde(skip)]
    pub(crate) failures: Vec<CauseCount>,
    #[serde(skip)]
    pub(crate) open: Vec<OpenCount>,
}

/// # Totals
impl Cluster {
    /// Counts the jobs and tasks of all users.
    pub fn totals(&self) -> Result<Totals> {
        let reply = self.client().ask(&TotalsQuery::default(), &[])?;
        let (ended, [failures, minutes, open]) =
            reply.open().next().ok_or(ClientError::OtherAnswer)??;
        let minutes = items_of::<MinuteCount>(minutes).unwrap_or_default();
        let open = items_of::<OpenCount>(open).unwrap_or_default().to_vec();
        Ok(Totals {
            unfinished_jobs: open.iter().map(|it| it.job_count).sum(),
            unfinished_tasks: open.iter().map(|it| it.task_count).sum(),
            done_by_minute: minutes.iter().map(|it| it.done_count).collect(),
            failed_by_minute: minutes.iter().map(|it| it.failed_count).collect(),
            ended,
            failures: items_of(failures).unwrap_or_default().to_vec(),
            open,
        })
    }
}
