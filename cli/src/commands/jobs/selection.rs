//! Finds the job or task that a command names. With `--file`, a step and a row of that flow name it too.

use std::path::Path;

use remuda::FlowTask;
use remuda::blocking::{Cluster, Job};
use remuda::flags::ClusterArgs;
use runner::flow::LastRun;
use terminal::connect::{cluster, job_to_read};
use terminal::failure::Failure;

/// What a command takes if it names no job.
const LAST: &str = "last";

/// A cluster, and perhaps the last run of a flow there. The servers of a local flow stay while this exists.
pub(crate) struct Selection {
    pub(crate) cluster: Cluster,
    pub(crate) flow: Option<LastRun>,
}

impl Selection {
    pub(crate) fn open(file: Option<&Path>, place: &ClusterArgs) -> Result<Selection, Failure> {
        let flow = file.map(|path| LastRun::find(path, place)).transpose()?;
        let cluster =
            flow.as_ref().map_or_else(|| cluster(place), |flow| Ok(flow.cluster().clone()))?;
        Ok(Selection { cluster, flow })
    }

    /// Returns the flow, if the text names no part of it.
    pub(crate) fn whole_flow(&self, text: &str) -> Option<&LastRun> {
        self.flow.as_ref().filter(|flow| text == LAST && !flow.run().has_step(LAST))
    }

    /// Returns the tasks of `STEP[/ROW]`, or `None` if the text names a job. For the whole flow, they are those of the
    /// first step that is not done, or else of the last.
    pub(crate) fn tasks(&self, text: &str) -> Result<Option<Vec<FlowTask>>, Failure> {
        let Some(run) = self.flow.as_ref().map(LastRun::run) else { return Ok(None) };
        if self.whole_flow(text).is_some() {
            let mut steps = run.status()?.steps;
            steps.retain(|step| !step.jobs.is_empty());
            let open = steps
                .iter()
                .find(|step| step.failed > 0)
                .or(steps.iter().find(|step| !step.has_ended));
            return Ok(open
                .or(steps.last())
                .map(|step| run.tasks(&step.name, None))
                .transpose()?);
        }
        let (step, row) =
            text.split_once('/').map_or((text, None), |(step, row)| (step, Some(row)));
        if !run.has_step(step) && self.cluster.job(step).is_ok() {
            return Ok(None);
        }
        Ok(Some(run.tasks(step, row)?))
    }

    /// Returns the task of `STEP[/ROW]`, which must be only one, or `None` if the text names a job.
    pub(crate) fn task(&self, text: &str) -> Result<Option<FlowTask>, Failure> {
        match self.tasks(text)?.as_deref() {
            None | Some([]) => Ok(None),
            Some([task]) => Ok(Some(task.clone())),
            Some(all @ [FlowTask { step, row, .. }, ..]) => Err(Failure::usage(format!(
                "{text} names {} tasks",
                all.len()
            ))
            .hint(format!("name one, such as {}", node::text::quoted(&format!("{step}/{row}"))))),
        }
    }

    /// Returns a job, or that of a step. If a step has kept running tasks of earlier runs, it is the one with most.
    pub(crate) fn job(&self, text: &str) -> Result<Job, Failure> {
        let tasks = match self.tasks(text) {
            Ok(tasks) => tasks,
            Err(failure) => return self.empty_job(text)?.ok_or(failure),
        };
        let mut jobs = Vec::from_iter(tasks.into_iter().flatten().map(|task| task.job));
        jobs.sort();
        match jobs.chunk_by(PartialEq::eq).max_by_key(|equal| equal.len()) {
            Some(most) => Ok(self.cluster.job_with_id(most[0])),
            None => job_to_read(&self.cluster, text),
        }
    }

    /// Returns the job of a step that has no task.
    fn empty_job(&self, name: &str) -> Result<Option<Job>, Failure> {
        let Some(flow) = &self.flow else { return Ok(None) };
        let step = flow.run().status()?.steps.into_iter().find(|step| step.name == name);
        Ok(step.and_then(|step| Some(self.cluster.job_with_id(*step.jobs.last()?))))
    }
}
