//! Finds the values of one task's placeholders.

use proto::description::{Input, JobDescription, Options, PATH_BYTES};
use proto::ids::TaskIndex;
use proto::status::Cause;
use template::PlaceholderValues;

use super::InputError;

/// Returns the values for the task `origin` with this line.
pub(crate) fn values(
    job: &JobDescription,
    options: &Options,
    origin: TaskIndex,
    line: Option<Vec<u8>>,
) -> Result<PlaceholderValues, InputError> {
    let values = PlaceholderValues::new(options, job.array.number(origin), line);
    if values.line.as_ref().is_some_and(|line| line.contains(&0)) {
        let text = format!("line {} contains a NUL byte, which no argument can", origin.0 + 1);
        return Err(InputError::Job(Cause::InputFailed, text));
    }
    Ok(values)
}

/// Returns the task that supplies the index and line of `task`: itself, or for a retry the original
/// task.
pub(crate) fn origin(job: &JobDescription, task: TaskIndex) -> Result<TaskIndex, InputError> {
    let Some(retry) = &job.retry else { return Ok(task) };
    retry.origin(task).ok_or_else(|| {
        let text = format!("job {} has no task that task {task} tries again", retry.job);
        InputError::Job(Cause::NotStarted, text)
    })
}

/// Returns the path of a task's entry in the tree of a per-task input.
pub(crate) fn entry_path(input: &Input, places: &PlaceholderValues) -> Vec<u8> {
    // An overlong path cannot exist. Use the pattern itself, which fails as "not found".
    let path = places.fill(input.entry.as_bytes(), PATH_BYTES);
    node::text::tidy_path(&path.unwrap_or_else(|| input.entry.clone().into_bytes()))
}
