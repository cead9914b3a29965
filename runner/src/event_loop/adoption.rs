//! Takes over the jobs of a run that has died. On a cluster they have gone on without it.

use client::{Client, ClientError};
use proto::description::{InputSource, WORKDIR_INPUT};
use proto::ids::{FileId, JobId};
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::{EventLoop, OpenJob};
use crate::items::tasks::Task;
use crate::resume::journal::neighbours::Neighbours;
use crate::resume::journal::{History, Journals};
use crate::resume::sharing::Sharing;
use crate::site::Kind;

impl EventLoop<'_> {
    /// Takes the results that earlier runs have left, and then returns what is done.
    pub(super) fn catch_up(
        &mut self,
        journals: &Journals,
        workers: Option<&mut client::Workers<'_>>,
    ) -> Result<History, Failure> {
        let mut neighbours = Neighbours::of(journals, &self.journal);
        let lock = journals.lock_claims()?;
        let mut history = journals.read()?;
        history.open_jobs.keys().try_for_each(|job| self.journal.adopt_job(*job))?;
        drop(lock);
        if !history.open_jobs.is_empty() {
            // Only the items show the place of an adopted task among those that are held, or that run again.
            self.has_gap = self.flags.keep_order && (!self.site.is_local() || history.holds_any());
            self.adopt(history)?;
            self.finish_jobs(workers)?;
            self.has_gap = false;
            history = journals.read()?;
            self.site.select_again()?;
        }
        neighbours.begin_after(&mut history);
        self.sharing = Some(Sharing::with(neighbours));
        self.check_held(&mut history)?;
        // The user decides about their files. Another attempt would write over them.
        self.unfetched.drain(..).for_each(|key| history.add_done(key));
        Ok(history)
    }

    fn adopt(&mut self, mut history: History) -> Result<(), Failure> {
        let cluster = self.site.cluster.clone();
        let client = cluster.client();
        for job in std::mem::take(&mut history.job_order) {
            let Some(keys) = history.open_jobs.remove(&job) else { continue };
            let tree = match tree_of(client, job) {
                Err(error) if error.is_of_missing_job() => {
                    self.journal.give_up_job(job)?;
                    continue;
                }
                found => found.or_fail()?,
            };
            let can_fetch = tree.is_none() || matches!(self.site.kind, Kind::Mirrored { .. });
            if !can_fetch {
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
                    tasks.push((task, Task { label, keys, ..Task::default() }));
                }
            }
            if can_fetch && !tasks.is_empty() {
                self.follow(job, OpenJob { tree, is_adopted: true, ..OpenJob::default() }, tasks);
            } else {
                self.journal.give_up_job(job)?;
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
