//! Converts between a task and the name of its folder.

use std::ffi::OsStr;

use proto::ids::TaskIndex;

use crate::logic::AttemptId;

/// Returns the name of a task's folder.
pub(crate) fn name_of(task: &AttemptId) -> String {
    format!("{}-{}-{}", task.job, task.task, task.attempt)
}

/// Parses the name of a task's folder.
pub(crate) fn task_of(name: &OsStr) -> Option<AttemptId> {
    let mut parts = name.to_str()?.rsplitn(3, '-');
    let attempt = parts.next()?;
    let task = parts.next()?;
    let job = parts.next()?;
    Some(AttemptId {
        job: job.parse().ok()?,
        task: TaskIndex(task.parse().ok()?),
        attempt: attempt.parse().ok()?,
    })
}
