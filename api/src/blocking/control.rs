//! The changes that a job's handle can make.

use std::collections::BTreeMap;
use std::ops::Range;

use client::logic::jobs::{Change, JobSelector};
use client::{ClientError, Part};
use proto::ids::{JobId, TaskIndex};
use proto::messages::running::JobLimit;
use proto::sentence;
use proto::status::ErrorCode;

use super::job::Job;
use crate::error::{Error, Result};
use crate::view::JobStatus;

/// # Control
impl Job {
    /// Stops the running tasks, and starts no others.
    pub fn cancel(&self) -> Result<JobStatus> {
        self.refuse_shared_name()?;
        self.change_parts(|part| self.client().cancel(part).map(drop))
    }

    /// Cancels some tasks, and lets the others go on. Those that have ended keep their outcomes.
    pub fn cancel_tasks(&self, tasks: impl IntoIterator<Item = Range<u64>>) -> Result<JobStatus> {
        self.refuse_shared_name()?;
        let whole = self.whole()?;
        let tasks = node::logic::ranges::joined(tasks);
        if let Some(beyond) = tasks.last().filter(|it| it.end > whole.task_count()) {
            return Err(
                ClientError::NoTask { job: self.id, task: TaskIndex(beyond.end - 1) }.into()
            );
        }
        self.client().cancel_tasks(&whole, &tasks)?;
        Ok(JobStatus::of_whole(&self.whole()?))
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

    /// Changes the time limit of each attempt. For running tasks it counts from their start.
    pub fn set_time_limit(&self, limit: std::time::Duration) -> Result<JobStatus> {
        // A lower limit may kill running tasks.
        if self.name.is_some()
            && !limit.is_zero()
            && self.description()?.time_limit.is_none_or(|old| limit < old)
        {
            self.refuse_shared_name()?;
        }
        let time_limit_us = u64::try_from(limit.as_micros()).unwrap_or(u64::MAX);
        self.change_parts(|part| {
            let limit = JobLimit { job_uuid: part.to_wire(), time_limit_us, ..JobLimit::default() };
            self.client().ask(&limit, &[]).map(drop)
        })
    }

    /// Stops those of these tasks that run, and queues them again. They get their grace period to save a
    /// checkpoint, and lose no attempt. Returns their number.
    pub fn requeue(&self, tasks: impl IntoIterator<Item = Range<u64>>) -> Result<usize> {
        self.refuse_shared_name()?;
        let client = self.client();
        let whole = self.whole()?;
        let tasks = node::logic::ranges::joined(tasks);
        let mut workers = client.workers()?;
        let mut count = 0;
        let mut silent = Vec::new();
        for part in whole.open_parts() {
            if !client.describe_fully(part.id())?.0.options().may_requeue() {
                return Err(Error::invalid(sentence!(
                    [checkpoint],
                    "the job has no {checkpoint}, so its tasks would lose their work"
                ))
                .with_hint("to start them anew, cancel and retry them"));
            }
            let position = whole.position_of(part.id()).unwrap_or_default();
            let found = workers.activities(Some(part.id()))?;
            let mut by_worker = BTreeMap::<&str, Vec<Range<u64>>>::new();
            for (worker, running) in &found.tasks {
                let task = running.task.0;
                let number = whole.counted_number(position, task);
                if number.is_some_and(|number| tasks.iter().any(|range| range.contains(&number))) {
                    by_worker.entry(&worker.address).or_default().push(task..task + 1);
                    count += 1;
                }
            }
            for (address, own) in by_worker {
                let own = node::logic::ranges::joined(own);
                workers.requeue(address, Some(part.id()), &own).map_err(Error::of_worker)?;
            }
            silent.extend(found.silent.into_iter().map(|worker| worker.address));
        }
        let wanted_count: u64 = tasks.iter().map(|range| range.end - range.start).sum();
        match silent.first() {
            Some(address) if (count as u64) < wanted_count.min(whole.task_count()) => {
                Err(Error::failed(format!(
                    "{count} tasks are queued again, but the worker at {address} does not answer, and may run more"
                ))
                .with_hint("see `remuda health`; the tasks of a lost worker are queued again by themselves"))
            }
            _ => Ok(count),
        }
    }

    /// Removes one job that has ended, with its results. For a handle that was found by a name, that
    /// is the newest part with the name. A job that was only reused under it just loses the name.
    pub fn forget(&self) -> Result<JobStatus> {
        self.refuse_shared_name()?;
        let client = self.client();
        let forget = |job| Ok(JobStatus::of(&client.change(job, Change::Forget)?));
        let Some(name) = &self.name else { return forget(self.id) };
        let whole = self.whole()?;
        for part in whole.parts().iter().rev() {
            if client.status(JobSelector::Id(part.id()))?.name == **name {
                return forget(part.id());
            }
        }
        client.forget_reuse(self.id, name)?;
        Ok(JobStatus::of_whole(&whole))
    }

    fn refuse_shared_name(&self) -> Result<()> {
        self.name.as_deref().map_or(Ok(()), |name| self.refuse_if_shared(name))
    }

    /// Fails if the job must not be destroyed by this name, because it means another user's job in place
    /// of the caller's.
    #[doc(hidden)]
    pub fn refuse_if_shared(&self, name: &str) -> Result<()> {
        let client = self.client();
        // In a closed cluster, a name means the caller's own job if they have one.
        if client.credentials().is_some() {
            return Ok(());
        }
        let caller = client::owner::of_this_process();
        let is_own = |owner: &str| client.user_of(owner) == client.user_of(&caller);
        let other = self.summary()?;
        if is_own(&other.owner) {
            return Ok(());
        }
        let namesakes = client.jobs_named(name, "", u32::MAX)?;
        let Some(own) = namesakes.iter().find(|job| is_own(&job.owner)) else { return Ok(()) };
        let text = format!(
            "the name {name:?} is that of your job {} and of job {} of {}",
            own.job, other.job, other.owner
        );
        Err(Error::invalid(text).with_hint("name the job by its UUID"))
    }

    fn change(&self, change: Change) -> Result<JobStatus> {
        self.change_parts(|part| self.client().change(part, change).map(drop))
    }

    /// Changes each unfinished part. Without any, the masters say what that means for the newest.
    fn change_parts(&self, change: impl Fn(JobId) -> Result<(), ClientError>) -> Result<JobStatus> {
        let whole = self.whole()?;
        let mut parts: Vec<JobId> = whole.open_parts().map(Part::id).collect();
        parts.extend(parts.is_empty().then(|| whole.newest().id()));
        for part in &parts {
            match change(*part) {
                // This part has ended meanwhile.
                Err(error) if error.code() == Some(ErrorCode::Invalid) && parts.len() > 1 => {}
                changed => changed?,
            }
        }
        Ok(JobStatus::of_whole(&self.whole()?))
    }
}
