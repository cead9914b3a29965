//! The status of one job, and lists of jobs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::logic::answers::JobSummary;
use client::{JobRetention, Part, WholeJob};
use proto::ids::{JobId, LogIndex};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::blocking::{Cluster, Job};
use crate::error::Result;
use crate::view::numbers::seconds;
use crate::view::text::plain_text;
use crate::view::words::JobState;

/// The most jobs that one request fetches.
const PAGE: usize = 1_000;

/// The state of a job, with its counts of tasks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct JobStatus {
    /// The job's UUID.
    pub job: Uuid,
    /// Its name; empty if it has none.
    pub name: String,
    /// It is `running` from its first outcome until it ends, even while no task runs; tables show
    /// `queued` in that case.
    pub state: JobState,
    /// The number of tasks.
    pub tasks: u64,
    /// The tasks that exited with 0.
    pub done: u64,
    /// The tasks that failed and will not be attempted again.
    pub failed: u64,
    /// The running tasks, as the workers reported within the last second.
    pub running: u64,
    /// The attempts that were lost through no fault of the task.
    pub lost_attempts: u64,
    /// The attempts during which the worker died.
    pub crashed_attempts: u64,
    /// Jobs with a higher priority are dispatched first.
    pub priority: i32,
    /// True if its tasks are not dispatched until it is released.
    pub held: bool,
    /// The person who submitted it; in an open cluster `USER@HOST`, or empty if the client sent none.
    pub owner: String,
    /// The job whose tasks it retries.
    pub retry_of: Option<Uuid>,
    /// The time since its submission, excluding periods without a leading master.
    #[serde(rename = "age_seconds", serialize_with = "seconds")]
    #[schemars(with = "f64")]
    pub age: Duration,
    /// The lowest non-zero exit code of a failed task; 0 if no task failed.
    pub exit_code: i32,
    /// The time from its submission to its last outcome, once it has ended.
    #[serde(rename = "seconds", serialize_with = "seconds")]
    #[schemars(with = "Option<f64>")]
    pub duration: Option<Duration>,
    /// The number of result segments that the masters list.
    pub segments: u64,
    /// The jobs that it still waits for. Only `status` and searches give this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Vec<Uuid>")]
    pub after: Option<Vec<Uuid>>,
    /// The time until the masters forget it. Only `status` gives this field, for a finished job with
    /// limited retention.
    #[serde(
        rename = "kept_seconds",
        serialize_with = "seconds",
        skip_serializing_if = "Option::is_none"
    )]
    #[schemars(with = "f64")]
    pub kept: Option<Duration>,
    /// The tasks that were cancelled, or that the job has ended without.
    pub cancelled: u64,
    /// The jobs that retry its tasks, the oldest first. The other fields include them.
    pub retries: Vec<Uuid>,
    /// The time in which its tasks could run: without the wait for other jobs, for its first release
    /// and for retries. A report also leaves out the wait for a first slot.
    #[serde(rename = "run_seconds", serialize_with = "seconds")]
    #[schemars(with = "f64")]
    pub run_time: Duration,
    /// The done tasks that have the results of earlier jobs, and did not run in this one.
    pub reused: u64,
    /// A warning if a name has led to a retry whose first job is forgotten, so that the counts are
    /// those of the retry alone. Only `status` gives this field.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub note: Option<String>,
    /// Its command, or the kind of work in words. Only a list over HTTP gives this field, on request.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "String")]
    pub command: Option<String>,
    /// True if it has ended, and stays until it is removed. Only `status` sets this.
    #[serde(skip)]
    pub is_kept_until_removed: bool,
    /// True if it waits for other jobs. Only `status` and `jobs` set this.
    #[serde(skip)]
    pub is_waiting: bool,
}

impl JobStatus {
    /// Returns true if every task is done.
    #[must_use]
    pub fn success(&self) -> bool {
        self.state == JobState::Done
    }

    /// Returns the state as tables show it. It may be `held` or `waiting`, and is `running` only
    /// while a task runs.
    #[must_use]
    pub fn label(&self) -> &'static str {
        match self.state {
            _ if self.held => "held",
            _ if self.is_waiting && self.running == 0 => "waiting",
            state if state.is_final() => state.name(),
            _ if self.running > 0 => JobState::Running.name(),
            _ => JobState::Queued.name(),
        }
    }

    /// Returns a remark that more outputs may follow, unless the job has ended.
    #[must_use]
    pub fn unfinished_note(&self) -> Option<String> {
        let JobStatus { state, tasks, done, failed, .. } = self;
        (!state.is_final()).then(|| {
            format!(
                "the job is {state}; these are the outputs of {} of {tasks} tasks",
                done + failed
            )
        })
    }

    pub(crate) fn of_whole(whole: &WholeJob) -> JobStatus {
        JobStatus {
            cancelled: whole.cancelled_count(),
            reused: whole.reused_count(),
            retries: whole.parts()[1..].iter().map(|part| part.id().to_uuid()).collect(),
            run_time: whole.run_time().to_std(),
            ..JobStatus::of(&whole.summary())
        }
    }

    pub(crate) fn of(job: &JobSummary) -> JobStatus {
        let left = job.task_count - job.done_count - job.failed_count;
        JobStatus {
            cancelled: if job.state.is_final() { left } else { 0 },
            retries: Vec::new(),
            reused: 0,
            run_time: job.finished.map_or(job.age, |at| at - job.submitted).to_std(),
            job: job.job.to_uuid(),
            name: job.name.clone(),
            state: JobState::of(job.state),
            tasks: job.task_count,
            done: job.done_count,
            failed: job.failed_count,
            running: job.running_count.min(left),
            lost_attempts: job.lost_attempts,
            crashed_attempts: job.crashed_attempts,
            priority: job.priority,
            held: job.is_held,
            owner: job.owner.clone(),
            retry_of: job.retry_of.map(JobId::to_uuid),
            age: job.age.to_std(),
            exit_code: job.exit_code,
            duration: job.finished.map(|at| (at - job.submitted).to_std()),
            segments: job.segment_count,
            after: None,
            kept: None,
            note: None,
            command: None,
            is_kept_until_removed: false,
            is_waiting: false,
        }
    }
}

/// The receipt of a submission.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Submitted {
    /// The accepted job.
    pub job: Uuid,
    /// The number of its tasks.
    pub tasks: u64,
}

impl From<JobStatus> for Submitted {
    fn from(status: JobStatus) -> Submitted {
        Submitted { job: status.job, tasks: status.tasks }
    }
}

/// The receipt of a retry.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Retried {
    /// The new job.
    pub job: Uuid,
    /// The number of its tasks.
    pub tasks: u64,
    /// The job that the tasks originally belonged to.
    pub retry_of: Uuid,
}

impl From<JobStatus> for Retried {
    fn from(status: JobStatus) -> Retried {
        Retried {
            job: status.job,
            tasks: status.tasks,
            retry_of: status.retry_of.unwrap_or_default(),
        }
    }
}

/// The jobs to list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum JobFilter {
    /// All jobs that the masters keep.
    All,
    /// The jobs that have not ended.
    Unfinished,
}

/// A list of jobs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobList {
    /// The jobs, the newest first.
    pub jobs: Vec<JobStatus>,
    /// True if the limit has left out older jobs.
    pub is_cut: bool,
    /// The place at which a [search](Cluster::search) continues.
    pub next: Option<u64>,
}

/// The conditions that [`Cluster::search`] tests. The default matches every job.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct JobSearch {
    /// The states of which a job must have one, unless the list is empty.
    pub states: Vec<JobState>,
    /// The owner, unless it is empty.
    pub owner: String,
    /// Text that the name contains.
    pub name: String,
    /// The [`JobList::next`] of the previous page.
    pub before: Option<u64>,
}

/// # Status
impl Job {
    /// Returns the job's state and its counts of tasks.
    pub fn status(&self) -> Result<JobStatus> {
        self.status_of(&self.whole()?)
    }

    /// Returns what its user must know although tasks are done, such as outputs that were not found.
    /// Each sentence has the number of tasks.
    pub fn notices(&self) -> Result<Vec<String>> {
        let notices = self.client().notices(&self.whole()?)?;
        Ok(notices.iter().map(|it| plain_text(it.as_bytes())).collect())
    }

    pub(crate) fn status_of(&self, whole: &WholeJob) -> Result<JobStatus> {
        let mut status = self.cluster.statuses(std::slice::from_ref(whole))?.remove(0);
        if let Some(name) = &self.name {
            status.name = name.to_string();
            status.note = status.retry_of.map(|_| self.part_note()).transpose()?.flatten();
        }
        match self.client().kept(&whole.summary())? {
            Some(JobRetention::For(span)) => status.kept = Some(span.to_std()),
            kept => status.is_kept_until_removed = kept.is_some(),
        }
        Ok(status)
    }
}

/// # Listing jobs
impl Cluster {
    /// Lists jobs, the newest first.
    pub fn jobs(&self, filter: JobFilter, limit: usize) -> Result<JobList> {
        let is_all = filter == JobFilter::All;
        let mut jobs = Vec::new();
        let mut before = Some(LogIndex(0));
        // One job more than the limit shows that the list is cut.
        let page_size = if is_all { limit.saturating_add(1).min(PAGE) } else { PAGE };
        while jobs.len() <= limit
            && let Some(index) = before
        {
            let page = self.client().jobs(index, page_size as u32)?;
            before = if page.items.is_empty() { None } else { page.next };
            jobs.extend(page.items.into_iter().filter(|it| is_all || !it.state.is_final()));
        }
        let is_cut = jobs.len() > limit;
        jobs.truncate(limit);
        let mut jobs = self.statuses(&self.client().wholes(&jobs)?)?;
        jobs.iter_mut().for_each(|it| it.after = None);
        Ok(JobList { jobs, is_cut, next: None })
    }

    /// Lists up to `limit` jobs that meet conditions, the newest first. The masters do the search.
    pub fn search(&self, search: &JobSearch, limit: u32) -> Result<JobList> {
        let states = proto::status::JobState::ALL.iter().map(|(state, ..)| *state);
        let is_wanted =
            |state: &_| search.states.is_empty() || search.states.contains(&JobState::of(*state));
        let (states, before): (Vec<_>, _) =
            (states.filter(is_wanted).collect(), LogIndex(search.before.unwrap_or(0)));
        let page =
            self.client().search_jobs(&states, &search.owner, &search.name, before, limit)?;
        let mut wholes = self.client().wholes(&page.items)?;
        // The masters test the state of the first job, which its retries may have changed.
        wholes.retain(|it| !it.has_retries() || is_wanted(&it.summary().state));
        let jobs = self.statuses(&wholes)?;
        Ok(JobList { jobs, is_cut: page.next.is_some(), next: page.next.map(|it| it.0) })
    }

    /// Returns the status of each job, with the jobs that it still waits for.
    pub(crate) fn statuses(&self, wholes: &[WholeJob]) -> Result<Vec<JobStatus>> {
        let may_wait = |it: &&Part| {
            JobState::of(it.summary.state) == JobState::Queued || it.has_blocked_tasks()
        };
        let queued = wholes.iter().flat_map(WholeJob::open_parts).filter(may_wait).map(Part::id);
        let mut awaited = BTreeMap::<JobId, Vec<Uuid>>::new();
        for it in self.client().awaited(&Vec::from_iter(queued.collect::<BTreeSet<_>>()))? {
            awaited.entry(it.by).or_default().push(it.job.to_uuid());
        }
        let status = |whole: &WholeJob| {
            let after = whole.open_parts().filter_map(|part| awaited.get(&part.id()));
            let after: Vec<Uuid> = after.flatten().copied().collect();
            JobStatus {
                is_waiting: !after.is_empty(),
                after: Some(after),
                ..JobStatus::of_whole(whole)
            }
        };
        Ok(wholes.iter().map(status).collect())
    }
}
