//! Appends tasks to open jobs, and closes those (invariant 24).
//!
//! A planner's rounds are numbered. Of two attempts of one planner, each round is thus made by one, and the other
//! is refused until it has read that round.

use std::sync::Arc;

use proto::description::Options;
use proto::ids::{FileId, JobId, LogIndex};
use proto::messages::open::{AppendedTasks, Closing, PageEntry, PageList, TaskAppend};
use proto::messages::part::ReusedRange;
use proto::record::{Record, encode};
use proto::status::ErrorCode;
use proto::wire::bytes_of;

use super::Cluster;
use crate::logic::replicated::applying::entry::Entry;
use crate::logic::replicated::applying::output::Output;
use crate::logic::replicated::work::growth::Page;
use crate::logic::replicated::work::jobs::Job;

/// What a round adds to one job, with the tasks that are done from the start.
pub(crate) type Addition = (AppendedTasks, Vec<ReusedRange>);

fn invalid(text: &str) -> Output {
    Output::refused(ErrorCode::Invalid, text)
}

impl Job {
    /// Makes a new job an open one or a planner's, if its options say so.
    pub(super) fn begin_growth(
        &mut self,
        options: &Options,
        reused: &[ReusedRange],
    ) -> Result<(), Output> {
        if self.retry_of.is_some() {
            if options.is_planner() {
                return Err(invalid("a planner has no retries: submit its flow again"));
            }
            return Ok(());
        }
        self.growth.planned_jobs.clone_from(&options.planned_jobs);
        if let Some(count) = options.first_task_count {
            if count > self.task_count || reused.iter().any(|range| range.tasks().end > count) {
                return Err(invalid("an open job begins with tasks that it does not have"));
            }
            self.task_count = count;
            self.growth.closing = Closing::Open;
        }
        Ok(())
    }

    /// Returns the most tasks of an open job. The balancers know no other number.
    fn task_bound(&self) -> u64 {
        Record::first(&self.record).map_or(0, |record| record.number("task_count"))
    }
}

impl Cluster {
    /// Applies a `task_append` for a listed job.
    pub(crate) fn append(
        &mut self,
        append: &TaskAppend,
        additions: &[Addition],
        entry: &Entry,
    ) -> Result<(), Output> {
        let id = JobId::from(append.job_uuid);
        let planner = &self.jobs[&id];
        if planner.state.is_final() || planner.growth.planned_jobs.is_empty() {
            return Err(invalid("the job is no planner that is at work"));
        } else if planner.growth.round_count != append.round_count {
            return Err(invalid("another attempt of the planner has made this round"));
        } else if let Some(refusal) = self.refuse_expired_stamp(append.stored_round) {
            return Err(refusal);
        }
        additions.iter().try_for_each(|addition| self.check_addition(id, addition, entry))?;
        let planner = Arc::make_mut(&mut self.jobs[&id]);
        planner.growth.round_count += 1;
        // Otherwise a long run on short allocations would end with its hundredth worker.
        planner.excuse_attempts(0);
        for (added, reused) in additions {
            self.add_page(added, entry);
            if JobId::from(added.job_uuid) != id {
                self.add_tasks(added, reused, entry);
            }
        }
        Ok(())
    }

    fn check_addition(
        &self,
        planner: JobId,
        (added, reused): &Addition,
        entry: &Entry,
    ) -> Result<(), Output> {
        let id = JobId::from(added.job_uuid);
        if id != planner && !self.open_jobs_of(planner).any(|open| open == id) {
            return Err(invalid("the job is no open job of this planner"));
        }
        let job = &self.jobs[&id];
        let bound = if id == planner { job.task_count } else { job.task_bound() };
        let new = job.task_count..job.task_count.saturating_add(added.task_count);
        let is_new =
            |range: &ReusedRange| new.start <= range.first_task && range.tasks().end <= new.end;
        if new.end > bound || !reused.iter().all(is_new) {
            return Err(invalid("the round has tasks that the job cannot have"));
        } else if added.kept_page_count > job.growth.pages.len().min(PageList::PAGES - 1) as u64 {
            return Err(invalid("the round keeps pages that the job cannot have"));
        }
        // Whoever chooses the inputs of a command could read its secrets.
        if job.options().secret_names().next().is_some() {
            self.secrets_of_job(id, entry.actor.as_ref())?;
        }
        Ok(())
    }

    fn open_jobs_of(&self, planner: JobId) -> impl Iterator<Item = JobId> {
        let planner = &self.jobs[&planner];
        let is_open =
            |job: &Arc<Job>| job.growth.closing == Closing::Open && job.owner == planner.owner;
        let planned = planner.growth.planned_jobs.iter().copied();
        planned.filter(move |id| self.jobs.get(id).is_some_and(is_open))
    }

    fn add_page(&mut self, added: &AppendedTasks, entry: &Entry) {
        let id = JobId::from(added.job_uuid);
        let file = FileId::from(added.page_uuid);
        if file.is_nil() {
            return;
        }
        let pages = &mut Arc::make_mut(&mut self.jobs[&id]).growth.pages;
        for old in pages.drain(added.kept_page_count as usize..) {
            if old.index <= self.backups.index || self.backups.is_running(entry.log_time_us) {
                self.backups.replaced.entry(id).or_default().push(old.named());
            }
            self.collections.note_released();
        }
        pages.push(Page { file, length: added.page_length, index: entry.index });
    }

    fn add_tasks(&mut self, added: &AppendedTasks, reused: &[ReusedRange], entry: &Entry) {
        let id = JobId::from(added.job_uuid);
        let new = self.with_segments(id, |job| {
            let new = job.task_count..job.task_count + added.task_count;
            job.task_count = new.end;
            job.next_grant = new.end;
            job.added.ungranted.get_or_insert_default().blocked.insert(new.clone());
            job.reuse(reused, added.oldest_us);
            new
        });
        self.begin_merges(&[id], entry.index, entry.log_time_us);
        self.unblock(id, new, entry.index, entry.log_time_us);
        self.close(id, added.closing().unwrap_or(Closing::Open), entry.index, entry.log_time_us);
    }

    fn close(&mut self, id: JobId, closing: Closing, index: LogIndex, log_time_us: u64) {
        let job = Arc::make_mut(&mut self.jobs[&id]);
        job.growth.closing = closing;
        if job.settle(log_time_us) {
            self.leave_feed(id, index);
        }
    }

    /// Closes the jobs that a planner, which has just ended, has left open.
    pub(super) fn close_planned_jobs(&mut self, planner: JobId, index: LogIndex) {
        let Some(ended_us) = self.jobs.get(&planner).map(|job| job.finished_us) else { return };
        // The end of one may close another.
        loop {
            let Some(id) = self.open_jobs_of(planner).next() else { return };
            self.close(id, Closing::CutShort, index, ended_us);
        }
    }

    /// Builds the reply to a `page_query`.
    pub(crate) fn page_list(&self, job: &Job) -> Vec<u8> {
        let entry = |page: &Page| PageEntry { file_uuid: page.file.to_wire(), length: page.length };
        let pages = Vec::from_iter(job.growth.pages.iter().map(entry));
        let round_count = job.growth.round_count;
        let list = PageList { index: self.applied.0, round_count, ..PageList::default() };
        encode(&list, &[bytes_of(&pages)])
    }
}
