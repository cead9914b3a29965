//! Takes over the jobs of a run that has died. On a cluster they have gone on without it.

use client::{Client, ClientError};
use proto::description::Options;
use proto::ids::JobId;
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::{EventLoop, OpenJob};
use crate::items::tasks::Task;
use crate::mirror::versions::has_outdated;
use crate::resume::journal::neighbours::Neighbours;
use crate::resume::journal::{History, Journals};
use crate::resume::sharing::Sharing;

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
            self.site.mirror().into_iter().for_each(|it| it.grant_again(&journals.items()));
            self.marks = std::mem::take(&mut history.marks);
            self.adopt(history, journals)?;
            self.finish_jobs(workers)?;
            self.has_gap = false;
            history = journals.read()?;
        }
        neighbours.begin_after(&mut history);
        self.sharing = Some(Sharing::with(neighbours));
        self.check_held(&mut history)?;
        // The user decides about their files. Another attempt would write over them.
        self.unfetched.drain(..).for_each(|key| history.add_done(key));
        Ok(history)
    }

    fn adopt(&mut self, mut history: History, journals: &Journals) -> Result<(), Failure> {
        let cluster = self.site.cluster.clone();
        let client = cluster.client();
        for job in std::mem::take(&mut history.job_order) {
            let Some(keys) = history.open_jobs.remove(&job) else { continue };
            let options = match options_of(client, job) {
                Err(error) if error.is_of_missing_job() => {
                    self.journal.give_up_job(job)?;
                    continue;
                }
                found => found.or_fail()?,
            };
            let has_mirror = options.mirror.is_some();
            let can_fetch =
                options.sent_folder.is_none() && (!has_mirror || self.site.mirror().is_some());
            // The user decides about the results that a run has set aside.
            let is_outdated = has_mirror
                && !history.set_aside_jobs.contains(&job)
                && journals.since_job(&history, job).any(|journal| has_outdated(&journal));
            if !can_fetch || is_outdated {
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
                if has_mirror && let Some(mirror) = self.site.mirror() {
                    mirror.serve(job, Vec::new())?;
                }
                self.follow(
                    job,
                    OpenJob { has_mirror, is_outdated, is_adopted: true, ..OpenJob::default() },
                    tasks,
                );
            } else {
                self.journal.give_up_job(job)?;
            }
        }
        Ok(())
    }
}

fn options_of(client: &Client, job: JobId) -> Result<Options, ClientError> {
    Ok(client.describe_fully(job)?.0.options())
}
