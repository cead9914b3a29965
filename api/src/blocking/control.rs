//! The changes that a job's handle can make.

use client::logic::jobs::Change;

use super::job::Job;
use crate::error::Result;
use crate::view::JobStatus;

/// # Control
impl Job {
    /// Stops the running tasks, and starts no others.
    pub fn cancel(&self) -> Result<JobStatus> {
        Ok(JobStatus::of(&self.client().cancel(self.id)?))
    }

    /// Starts no more tasks until the job is released.
    pub fn hold(&self) -> Result<JobStatus> {
        self.change(Change::Hold)
    }

    /// Lets a held or waiting job start.
    pub fn release(&self) -> Result<JobStatus> {
        self.change(Change::Release)
    }

    /// Changes the job's priority.
    pub fn set_priority(&self, priority: i32) -> Result<JobStatus> {
        self.change(Change::Priority(priority))
    }

    /// Removes a job that has ended, with its results.
    pub fn forget(&self) -> Result<JobStatus> {
        self.change(Change::Forget)
    }

    fn change(&self, change: Change) -> Result<JobStatus> {
        Ok(JobStatus::of(&self.client().change(self.id, change)?))
    }
}
