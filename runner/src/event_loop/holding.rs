//! Carries the order of `-k` through the end of a run: saves the streams that wait, and prints those of earlier runs.

use client::private_folder;
use node::files::{Files, RealFiles};
use proto::ids::JobId;
use proto::limits::TASK_RESTART_BYTES;
use proto::time::Duration;
use terminal::connect::OrFail;
use terminal::failure::Failure;

use super::{Entry, EventLoop};
use crate::items::tasks::Task;
use crate::resume::held::HeldStreams;
use crate::resume::journal::{History, Journal};
use crate::site::Site;

/// How long streams wait before they are saved against a kill. Most are printed sooner.
const UNSAVED: Duration = Duration::from_secs(1);

/// The room that copies leave on the disk: for the private servers, and once those are no longer needed.
const SPARE_BYTES: u64 = 1 << 30;
pub(super) const LAST_SPARE_BYTES: u64 = 16 << 20;

/// A disk may be full for a moment only.
const FULL_TIME: Duration = Duration::from_secs(20);

impl EventLoop<'_> {
    /// Lets the tasks run again whose streams the cluster no longer has.
    pub(super) fn check_held(&self, history: &mut History) -> Result<(), Failure> {
        for job in history.holding_jobs() {
            match self.site.cluster.client().whole(job) {
                Err(error) if error.is_of_missing_job() => history.forget_held_in(job),
                found => _ = found.or_fail()?,
            }
        }
        Ok(())
    }

    /// Notes that a task has ended. A cluster keeps its streams, but the private servers soon delete them.
    pub(super) fn await_turn(&mut self, position: u64) {
        if self.flags.keep_order && self.site.is_local() {
            self.saves_due.push_back((self.clock.now() + UNSAVED, position));
        }
    }

    pub(super) fn save_waiting(&mut self) -> Result<(), Failure> {
        let now = self.clock.now();
        while let Some((_, position)) = self.saves_due.pop_front_if(|(due, _)| *due <= now) {
            if let Some(entry) = self.entries.get_mut(&position) {
                entry.save(&self.site, &mut self.journal, SPARE_BYTES)?;
            }
        }
        Ok(())
    }

    /// Fails if the run's own worker starts no task for lack of room, as when the streams that wait have taken it.
    pub(super) fn check_room(&mut self, job: JobId) -> Result<(), Failure> {
        if !self.site.is_local() {
            return Ok(());
        }
        let folder = private_folder::of_runs();
        let is_full = RealFiles.free_bytes(&folder).is_ok_and(|bytes| bytes < TASK_RESTART_BYTES);
        let now = self.clock.now();
        self.full_since = is_full.then(|| self.full_since.unwrap_or(now));
        if self.full_since.take_if(|since| *since + FULL_TIME <= now).is_none()
            || self.site.cluster.job_with_id(job.to_uuid()).status()?.running > 0
        {
            return Ok(());
        }
        let text = format!("{} has no room for the output of further tasks", folder.display());
        let or_without = if self.flags.keep_order { ", or leave out -k" } else { "" };
        Err(Failure::failed(text).hint(format!(
            "make room and add --resume{or_without}; {} chooses another folder",
            private_folder::VARIABLE
        )))
    }

    /// Takes the tasks out that only have to be printed. Each follows the task before it.
    pub(super) fn without_held(&mut self, tasks: Vec<Task>) -> Result<Vec<Task>, Failure> {
        let mut others = Vec::<Task>::new();
        for task in tasks {
            if task.held.is_none() {
                others.push(task);
            } else if let Some(before) = others.last_mut() {
                before.followers.push(task);
            } else if let Some(mut before) = self.entries.last_entry() {
                before.get_mut().followers.push(task);
            } else {
                self.print_held(task)?;
            }
        }
        Ok(others)
    }

    pub(super) fn print_held(&mut self, task: Task) -> Result<(), Failure> {
        if self.has_gap {
            return Ok(());
        }
        let Some(held) = task.held else { return Ok(()) };
        self.progress.hide();
        held.print(self.site.cluster.client(), &mut self.printer, &task.label)?;
        self.journal.add_printed(&task.keys, Some(&held))
    }
}

impl Entry {
    /// Keeps the streams for a later run, if only their printing keeps the task from being done. A local run
    /// copies them, if its disk then has `spare_bytes` left.
    pub(super) fn save(
        &mut self,
        site: &Site<'_>,
        journal: &mut Journal,
        spare_bytes: u64,
    ) -> Result<(), Failure> {
        if self.keys.is_empty() || self.held.is_some() {
            return Ok(());
        }
        if site.is_local() {
            let client = site.cluster.client();
            let (number, copies) = journal.next_copies();
            if !copies.write(client, &self.streams(client)?, spare_bytes) {
                return Ok(());
            }
            journal.add_copied(&self.keys, number)?;
            self.held = Some(HeldStreams::Copied(copies));
        } else {
            let task = self.task as u32;
            journal.add_held(&self.keys, self.job, task)?;
            self.held = Some(HeldStreams::InCluster { job: self.job, task });
        }
        Ok(())
    }
}
