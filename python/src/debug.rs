//! Reads what `Job.debug` needs to run one call.

use proto::description::{Lines, Runtime, memory_variable, thread_variables};
use proto::ids::{FileId, TaskIndex};
use remuda::blocking::{Debugged, Job};
use remuda::{Error, Result};

use crate::records::DebuggedCall;

pub(crate) fn call(job: &Job, task: u64, is_trusted: bool) -> Result<DebuggedCall> {
    let Debugged { part, position, description, options, script, notes } =
        job.debugged(task, ("trust_owner=True", is_trusted))?;
    let Runtime::Calls(calls) = &description.runtime else {
        return Err(Error::invalid(format!(
            "this task runs a program: use `{}`",
            job.debug_lines()?(task)
        )));
    };
    let client = job.client();
    let retry = description.retry.as_ref();
    let TaskIndex(index) = retry.and_then(|it| it.origin(position)).unwrap_or(position);
    let version = client::checkpoint_version(&description, &options, &script)?.to_wire();
    let checkpoints = client.checkpoints(part, index..index + 1)?;
    let checkpoint = checkpoints.iter().find(|it| it.is_for(version));
    let variables = thread_variables(description.cpu_milli)
        .chain(description.environment.clone())
        .chain(options.secrets.iter().filter_map(|it| Some((it.clone(), std::env::var(it).ok()?))))
        .chain(memory_variable(description.memory_bytes))
        .collect();
    Ok(DebuggedCall {
        job: part.to_string(),
        origin: index,
        python: calls.version.clone(),
        program: script,
        item: description.lines.map(|it| item(client, it, index)).transpose()?.unwrap_or_default(),
        variables,
        checkpoint: checkpoint.map(|it| FileId::from(it.tree_uuid).to_string()),
        notes,
    })
}

fn item(client: &client::Client, items: Lines, index: u64) -> Result<Vec<u8>, client::ClientError> {
    let offsets = client.begin_get(items.offsets, index * 8..index * 8 + 16, 16).wait()??;
    let (&[start, end], _) = offsets.as_chunks() else {
        return Err(client::ClientError::OtherAnswer);
    };
    client
        .begin_get(items.text, u64::from_le_bytes(start)..u64::from_le_bytes(end), u64::MAX)
        .wait()?
}
