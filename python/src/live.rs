//! Reads what running tasks have printed so far.

use std::collections::BTreeMap;

use client::{Client, ClientError};
use proto::ids::JobId;
use proto::status::OutputKind;

/// The number of running tasks that one look reads: those that began first.
const TASKS: usize = 16;

/// A job, a task and the name of a stream.
pub(crate) type Stream = (String, u64, String);

/// Returns the bytes of each stream of the running tasks of `jobs`, from the stream's offset on.
pub(crate) fn printed(
    client: &Client,
    jobs: &[JobId],
    offsets: &BTreeMap<Stream, u64>,
) -> Result<Vec<(Stream, Vec<u8>)>, ClientError> {
    let mut workers = client.workers()?;
    let only = if let [job] = jobs { Some(*job) } else { None };
    let mut running = workers.activities(only)?.tasks;
    running.retain(|(_, it)| jobs.contains(&it.job));
    running.sort_by_key(|(_, it)| it.start_unix_us);
    let mut found = Vec::new();
    for (worker, it) in running.iter().take(TASKS) {
        let stream = |kind: OutputKind| (it.job.to_string(), it.task.0, kind.name().to_owned());
        let offset = |kind| offsets.get(&stream(kind)).copied().unwrap_or(0);
        let from = [OutputKind::Stdout, OutputKind::Stderr].map(|kind| (kind, offset(kind)));
        workers.pull(worker, it.job, it.task, from, &mut |chunk| {
            if chunk.offset == offset(chunk.kind) && !chunk.content.is_empty() {
                found.push((stream(chunk.kind), chunk.content.to_vec()));
            }
        });
    }
    Ok(found)
}
