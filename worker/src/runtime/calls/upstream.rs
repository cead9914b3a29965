//! Fetches the results of an earlier job for the calls that take them as arguments.

use std::ops::Range;

use client::{Client, ClientError, Results, output_length};
use proto::description::RESULT_OUTPUT;
use proto::ids::JobId;
use proto::segment::{Output, OutputContent, TREE_OUTPUT};
use proto::status::OutputKind;
use proto::time::Duration;

use super::wire;
use crate::inputs::{InputError, missing};
use crate::logic::job::JobSpec;
use crate::runtime::cancel::Cancel;
use crate::runtime::context::RuntimeContext;
use crate::runtime::process::supervision::SAMPLE;

/// A reply ends with the first segment that takes it beyond this size or this time. Later calls
/// probably need the following results, but the current call must not wait long for them.
const REPLY_BYTES: usize = 1 << 20;
const REPLY_TIME: Duration = Duration::from_millis(20);

/// A larger result reaches the call as a file. Providing one file takes milliseconds, and longer if
/// a call has thousands.
const FETCHED_BYTES: u64 = 4 << 20;

/// Returns the encoded outputs of the first of `tasks` and of some that follow it. Waits for the
/// first task if it has not ended.
pub(super) fn fetch(
    context: &RuntimeContext,
    spec: &JobSpec,
    job: JobId,
    tasks: Range<u64>,
    cancel: &Cancel,
) -> Result<Vec<u8>, InputError> {
    let failed =
        |error: &ClientError| missing(&context.client, &format!("the results of job {job}"), error);
    let checked = context.read_jobs.check(&context.client, (spec.job, spec.reader()), job);
    checked.map_err(|error| failed(&error))?;
    let reader = Results::default();
    let until = context.clock.now() + REPLY_TIME;
    reader.add(job, std::slice::from_ref(&tasks), true);
    let mut reply = Vec::new();
    let mut next = tasks.start;
    while next < tasks.end && reply.len() < REPLY_BYTES {
        let left = until.since(context.clock.now());
        if cancel.is_cancelled() {
            return Err(InputError::Cancelled);
        } else if left == Duration::ZERO && !reply.is_empty() {
            break;
        }
        let arrival = reader.next(&context.client, if reply.is_empty() { SAMPLE } else { left });
        let Some(arrival) = arrival.map_err(|(_, error)| failed(&error))? else { continue };
        next = arrival.tasks.end;
        let mut written = arrival.outputs.into_iter().peekable();
        for task in arrival.tasks {
            let outputs = written
                .next_if(|written| written.task_index == task)
                .map(|written| written.outputs);
            let mut outputs = outputs.unwrap_or_default();
            // A call gets thousands of files much faster through their tree than one by one.
            let tree = outputs.iter().find(|output| output.name == TREE_OUTPUT).cloned();
            context.client.expand(&mut outputs).map_err(|error| failed(&error))?;
            outputs.extend(tree.map(|tree| Output { kind: OutputKind::File, ..tree }));
            let has_fetched =
                pack(&context.client, &mut outputs).map_err(|error| failed(&error))?;
            wire::add_outputs(&mut reply, &outputs);
            if has_fetched && reply.len() >= REPLY_BYTES {
                return Ok(reply);
            }
        }
    }
    Ok(reply)
}

/// Fetches the stored parts of one result, if it is small. Returns true if there were any.
fn pack(client: &Client, outputs: &mut [Output]) -> Result<bool, ClientError> {
    let is_stored = |output: &&mut Output| {
        output.name.starts_with(RESULT_OUTPUT)
            && matches!(output.content, OutputContent::File { .. })
    };
    let mut stored: Vec<&mut Output> = outputs.iter_mut().filter(is_stored).collect();
    if stored.iter().map(|output| output_length(output)).fold(0, u64::saturating_add)
        > FETCHED_BYTES
    {
        return Ok(false);
    }
    for output in &mut stored {
        output.content = OutputContent::Packed(client.read_output(output)?);
    }
    Ok(!stored.is_empty())
}
