//! Takes over the jobs of a run that has died. On a cluster they have gone on without it.

use client::{Client, ClientError};
use proto::description::{InputSource, WORKDIR_INPUT};
use proto::ids::{FileId, JobId};
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::{EventLoop, OpenJob};
use crate::journal::History;
use crate::site::Kind;
use crate::tasks::Task;

impl EventLoop<'_> {
    pub(super) fn adopt(&mut self, mut history: History) -> Result<(), Failure> {
        let cluster = self.site.cluster.clone();
        let client = cluster.client();
        for job in std::mem::take(&mut history.job_order) {
            let Some(keys) = history.open_jobs.remove(&job) else { continue };
            let tree = match tree_of(client, job) {
                Err(error) if error.is_of_missing_job() => continue,
                found => found.or_fail()?,
            };
            let can_fetch = tree.is_none() || matches!(self.site.kind, Kind::Mirrored { .. });
            // The worker of a local job has ended with its run.
            if self.site.is_local() || !can_fetch {
                _ = client.cancel(job);
            }
            let rows = client.tasks_of(&client.whole(job).or_fail()?).or_fail()?;
            let mut tasks = Vec::new();
            for (task, mut keys) in (0..).zip(keys) {
                keys.retain(|key| !history.take(*key));
                let row = rows.at_origin(task).1.unwrap_or_default();
                let label = row.iter().copied().take_while(|byte| *byte != 0).collect();
                if let Some(&first) = keys.first()
                    && !history.holds_task(first, job, task as u32)
                {
                    // The private servers may still have what a killed run has copied.
                    let held = self.site.is_local().then(|| history.take_held(&keys)).flatten();
                    tasks.push((task, Task { label, keys, held, ..Task::default() }));
                }
            }
            if can_fetch && !tasks.is_empty() {
                self.follow(job, OpenJob { tree, is_adopted: true, ..OpenJob::default() }, tasks);
            }
        }
        Ok(())
    }
}

/// Returns what a job was sent of this machine.
fn tree_of(client: &Client, job: JobId) -> Result<Option<FileId>, ClientError> {
    let description = client.whole_description(client.describe_fully(job)?.0.description)?;
    Ok(description.inputs.iter().find_map(|input| match input.source {
        InputSource::Tree { tree, .. } if input.name == WORKDIR_INPUT => Some(tree),
        _ => None,
    }))
}
