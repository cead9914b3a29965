//! Flows, for async code.

use super::job::Job;
use crate::background::threads::unblock;
use crate::error::{ErrorKind, Result};
use crate::flows::{self, FlowStatus};

/// One run of a flow. Dropping the handle leaves the run alone.
#[derive(Clone, Debug)]
pub struct FlowRun(pub(super) flows::FlowRun);

impl FlowRun {
    async fn call<T: Send + 'static>(
        &self,
        work: impl FnOnce(&flows::FlowRun) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        let run = self.0.clone();
        unblock(move || work(&run)).await
    }

    /// Returns the warnings for people from its submission.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        self.0.notes()
    }

    /// Returns the jobs of its steps, in order. Those of temporary steps may be gone.
    #[must_use]
    pub fn jobs(&self) -> Vec<Job> {
        self.0.jobs().into_iter().map(Job).collect()
    }

    /// Counts the tasks of each step, and names the rows that have failed or were skipped.
    pub async fn status(&self) -> Result<FlowStatus> {
        self.call(flows::FlowRun::status).await
    }

    /// Waits until all steps have ended, in any way.
    pub async fn wait(&self) -> Result<FlowStatus> {
        for job in self.0.all_jobs().into_iter().map(Job) {
            if let Err(error) = job.wait().await
                && error.kind() != ErrorKind::NotFound
            {
                return Err(error);
            }
        }
        self.status().await
    }

    /// See [`blocking::FlowRun::fetch`](crate::blocking::FlowRun::fetch).
    pub async fn fetch(&self, overwrites: bool) -> Result<Vec<String>> {
        self.call(move |run| run.fetch(overwrites)).await
    }

    /// Cancels all unfinished tasks. The next run takes the done ones.
    pub async fn cancel(&self) -> Result<()> {
        self.call(flows::FlowRun::cancel).await
    }

    /// Removes all runs of the flow, with their results. Fetched files stay.
    pub async fn forget(&self) -> Result<()> {
        self.call(flows::FlowRun::forget).await
    }

    /// Removes the runs before this one.
    pub async fn forget_older(&self) -> Result<()> {
        self.call(flows::FlowRun::forget_older).await
    }
}
