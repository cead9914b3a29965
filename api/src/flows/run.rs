//! The handle of one run of a flow.

use std::collections::BTreeSet;
use std::path::Path;

use client::{Code, Notes};
use proto::sentence::Sentence;

use super::history::{History, Run, RunStep};
use super::project::Project;
use super::run_record::RunRecord;
use super::status::{FlowStatus, RunReader};
use crate::blocking::{Cluster, Job};
use crate::error::{Error, ErrorKind, Result};

/// One run of a flow; the twin of [`crate::FlowRun`].
#[derive(Clone, Debug)]
pub struct FlowRun {
    pub(super) cluster: Cluster,
    pub(super) project: Project,
    pub(super) run: Run,
    place: String,
    pub(super) notes: Notes,
}

/// # Flows
impl Cluster {
    /// Finds the last run of the flow in this file.
    pub fn flow_run(&self, file: impl AsRef<Path>) -> Result<FlowRun> {
        let project = Project::of_file(file.as_ref())?;
        // A submission records its run before it has sent the jobs.
        let _lock = project.lock("submit")?;
        FlowRun::last_of(self, &project, History::load(self.client(), &project.stored_name())?)
    }
}

impl FlowRun {
    pub(super) fn last_of(
        cluster: &Cluster,
        project: &Project,
        history: History,
    ) -> Result<FlowRun> {
        let run = history.runs.into_iter().next().ok_or_else(|| {
            let text = format!(
                "this cluster has no run of the flow {} from {}",
                project.flow,
                project.folder.display()
            );
            Error::new(ErrorKind::NotFound, text)
        })?;
        Ok(FlowRun {
            cluster: cluster.clone(),
            project: project.clone(),
            run,
            place: history.place,
            notes: Notes::default(),
        })
    }

    /// Returns the warnings for people from its submission.
    #[must_use]
    pub fn notes(&self) -> &[String] {
        self.notes.texts()
    }

    /// Returns the jobs of its steps, in order. Those of temporary steps may be gone.
    #[must_use]
    pub fn jobs(&self) -> Vec<Job> {
        self.run.jobs().map(|job| self.cluster.job_with_id(job.to_uuid())).collect()
    }

    /// Counts the tasks of each step, and names the rows that have failed or were skipped.
    pub fn status(&self) -> Result<FlowStatus> {
        self.reader()?.status(true)
    }

    /// Also returns the job of its planner, which comes last.
    #[doc(hidden)]
    #[must_use]
    pub fn all_jobs(&self) -> Vec<Job> {
        let all = self.run.jobs().chain(self.run.tail.planner);
        all.map(|job| self.cluster.job_with_id(job.to_uuid())).collect()
    }

    /// Returns what workers have said about its tasks.
    #[doc(hidden)]
    #[must_use]
    pub fn notices(&self) -> Notes {
        let mut all = Notes::default();
        for step in &self.run.steps {
            let mut notes = Notes::default();
            if let Err(error) = self.add_notices(step, &mut notes) {
                notes
                    .push(Code::Incomplete, [format!("cannot read the workers' notices: {error}")]);
            }
            notes.reword(|text| Sentence::from(format!("{}: ", step.name)) + text);
            all.append(&notes);
        }
        all
    }

    fn add_notices(&self, step: &RunStep, notes: &mut Notes) -> Result<()> {
        let client = self.cluster.client();
        let mut listed = BTreeSet::new();
        for job in &step.jobs {
            match client.whole(*job).and_then(|whole| client.coded_notices(&whole)) {
                Err(error) if error.is_of_missing_job() => continue,
                notices => notes.append(&notices?),
            }
            listed.insert(*job);
        }
        if !step.is_temporary {
            return Ok(());
        }
        // The record has those of dropped tasks. One example of each kind is enough.
        let mut codes = BTreeSet::new();
        for row in RunRecord::read(client, [step])?.steps[0].sorted_rows() {
            let Some(made) = &row.made else { continue };
            if row.address().is_none_or(|address| !listed.contains(&address.job)) {
                for (code, text) in made.notices().coded().filter(|(code, _)| codes.insert(*code)) {
                    let place = format!("the dropped task {}", row.title);
                    notes.push(code, [format!("{}: {text}", place.trim_end())]);
                }
            }
        }
        Ok(())
    }

    /// Returns its number, from 1. An unchanged flow keeps that of the run before.
    #[must_use]
    pub fn number(&self) -> u64 {
        self.run.number
    }

    /// Returns a reader for repeated looks.
    #[doc(hidden)]
    pub fn reader(&self) -> Result<RunReader> {
        RunReader::new(
            &self.cluster,
            &self.project.stored_name(),
            &self.project.flow,
            &self.place,
            &self.run,
        )
    }

    /// Waits until all steps have ended, in any way.
    pub fn wait(&self) -> Result<FlowStatus> {
        while !self.has_ended_within(std::time::Duration::from_secs(60))? {}
        self.status()
    }

    /// Waits for each unfinished job, until one takes longer than `timeout`.
    #[doc(hidden)]
    pub fn has_ended_within(&self, timeout: std::time::Duration) -> Result<bool> {
        for job in self.all_jobs().iter().rev() {
            match job.wait_timeout(timeout) {
                Ok(None) => return Ok(false),
                Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(true)
    }

    /// Cancels all unfinished tasks. The next run takes the done ones.
    pub fn cancel(&self) -> Result<()> {
        let _lock = self.project.lock("submit")?;
        let history = self.history_if_last()?;
        history.stop_planner(self.cluster.client())?;
        history.cancel(self.cluster.client(), &BTreeSet::new())
    }

    /// Removes all runs of the flow, with their results. Fetched files stay.
    pub fn forget(&self) -> Result<()> {
        self.keep_runs(0)
    }

    /// Removes the runs before this one.
    pub fn forget_older(&self) -> Result<()> {
        self.keep_runs(1)
    }

    fn keep_runs(&self, count: usize) -> Result<()> {
        let _lock = self.project.lock("submit")?;
        let client = &self.cluster.client().protecting();
        let round = client.sweep_round()?;
        let mut history = self.history_if_last()?;
        if !self.has_ended_within(std::time::Duration::ZERO)? {
            return Err(
                Error::invalid("the flow has not ended").with_hint("wait for it, or cancel it")
            );
        }
        history.runs.truncate(count);
        history.forget_unused(client)?;
        match history.jobs.keys().next() {
            _ if count > 0 => history.save(client, &self.project.stored_name(), round),
            Some(job) => Err(Error::failed(format!("job {job} of the flow stays"))
                .with_hint(format!("see why: remuda forget {job}"))),
            None => Ok(client.remove_name(&self.project.stored_name())?),
        }
    }

    /// Fails if a newer run has taken over.
    #[doc(hidden)]
    pub fn check_is_last(&self) -> Result<()> {
        // A submission ends the planner of this run before it records its own.
        let _lock = self.project.lock("submit")?;
        self.history_if_last().map(drop)
    }

    fn history_if_last(&self) -> Result<History> {
        let history = History::load(self.cluster.client(), &self.project.stored_name())?;
        if history.runs.first().is_none_or(|last| {
            last.number != self.run.number
                || BTreeSet::from_iter(last.jobs()) != self.run.jobs().collect()
        }) {
            return Err(Error::new(
                ErrorKind::Unsuccessful,
                format!("a newer run of the flow {} has taken over", self.project.flow),
            ));
        }
        Ok(history)
    }
}
