//! Times jobs of ordinary processes, from submission until the client knows every outcome.

use client::Client;
use proto::description::{JobDescription, Program, Runtime};
use proto::status::{JobState, TaskState};
use proto::time::Duration;
use terminal::failure::Failure;

use super::noop::{Ran, new_job, timed_job};

/// Runs a job and returns its time. The program must exist on every worker and succeed.
pub(super) fn job(
    client: &Client,
    program: &str,
    arguments: &[&str],
    task_count: u64,
) -> Result<Duration, Failure> {
    let runtime = Runtime::Command {
        program: Program::Path(program.into()),
        arguments: arguments.iter().map(|it| it.as_bytes().to_vec()).collect(),
    };
    let description = JobDescription::new(runtime);
    let Ran { ended, ranges, time } = timed_job(client, new_job()?, &description, task_count)?;
    let mut next = 0;
    for range in ranges {
        if range.tasks.start != next || (range.state, range.exit_code) != (TaskState::Done, 0) {
            let text = format!("task {next} of {program} did not succeed: {range:?}");
            return Err(Failure::failed(text));
        }
        next = range.tasks.end;
    }
    if ended.state != JobState::Done || next != task_count {
        let text = format!("the job is {} with {next} of {task_count} outcomes", ended.state);
        return Err(Failure::failed(text));
    }
    Ok(time)
}
