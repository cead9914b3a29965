//! The last runs of a flow, as a stored tree under one name. Since format 5.
//!
//! A run is written here before its jobs are submitted, so a client that dies leaves no job unknown.

use std::collections::{BTreeMap, BTreeSet};

use client::logic::jobs::Change;
use client::{Client, ClientError, StepResult, WholeJob};
use node::logic::ranges::{gaps, joined};
use proto::flow::{self, TaskAddress};
use proto::ids::{FileId, JobId};
use proto::status::JobState;
use proto::tree::{Entry, Folder, Node};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::parts::Headers;
use super::step::Get;
use crate::error::{Error, ErrorKind, Result};

/// The name of the [`History`] in the tree. Another encoding gets another name.
const INDEX: &[u8] = b"runs-1";

/// The most runs that are kept although they have not got through, beyond `keep-runs`.
const BROKEN_RUNS: usize = 20;

#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct History {
    pub(super) flow: String,
    /// The machine and folder of the last submission, for people.
    pub(super) place: String,
    /// The newest first.
    pub(super) runs: Vec<Run>,
    /// All jobs that may still exist, also those of runs that are no longer kept.
    pub(super) jobs: BTreeMap<JobId, KnownJob>,
    pub(super) first_headers: Headers,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct KnownJob {
    /// A hash of its resources and limits.
    pub(super) limits: u128,
    pub(super) is_temporary: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Run {
    pub(super) number: u64,
    pub(super) steps: Vec<RunStep>,
    #[serde(skip)]
    pub(super) tail: RunTail,
}

/// What a run has since format 6. It is stored behind the [`History`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RunTail {
    /// A run has none if its first round has decided all rows.
    pub(super) planner: Option<JobId>,
    /// The steps that `--until` has left out, as the run before had them.
    pub(super) left_out: Option<Vec<RunStep>>,
    /// The planners that have the records of those.
    pub(super) earlier_planners: Vec<JobId>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct RunStep {
    pub(super) name: String,
    /// Those with its tasks. All but one are of earlier runs, whose unfinished tasks it has kept.
    pub(super) jobs: Vec<JobId>,
    pub(super) is_temporary: bool,
    /// True if `--fresh` has named it. That ends its older results, also of rows that this run lacks.
    pub(super) is_fresh: bool,
    pub(super) may_skip: bool,
    pub(super) skip_codes: Vec<i32>,
    pub(super) has_late_rows: bool,
    pub(super) gets: Vec<Get>,
    /// The file of its rows; see `run_record.rs`.
    pub(super) tasks: FileId,
    pub(super) tasks_length: u64,
}

pub(super) fn read<T: DeserializeOwned, Tail: DeserializeOwned>(
    client: &Client,
    file: FileId,
) -> Result<(T, Option<Tail>)> {
    flow::decode_with_tail(&client.get_bytes(file)?).ok_or_else(unreadable)
}

pub(super) fn unreadable() -> Error {
    Error::failed("the record of the flow's runs has an unknown format")
}

pub(super) fn file_entry(name: &[u8], file: FileId, length: u64) -> Entry {
    Entry { name: name.to_vec(), mode: 0o644, modified: None, node: Node::File { file, length } }
}

/// Returns `None` for a job that was forgotten, or never submitted.
pub(super) fn find_job(client: &Client, job: JobId) -> Result<Option<WholeJob>> {
    match client.whole(job) {
        Err(error) if error.is_of_missing_job() => Ok(None),
        found => Ok(Some(found?)),
    }
}

/// Visits the tasks of a job that have stored anything.
pub(super) fn each_result(
    client: &Client,
    job: &WholeJob,
    mut visit: impl FnMut(u64, StepResult) -> Result<()>,
) -> Result<()> {
    let mut outputs = client.outputs_in(job, WholeJob::ALL);
    while let Some(task) = outputs.next_task()? {
        visit(task.task_index, StepResult::of(client, task.outputs)?)?;
    }
    Ok(())
}

impl Run {
    pub(super) fn jobs(&self) -> impl DoubleEndedIterator<Item = JobId> {
        self.steps.iter().flat_map(|step| step.jobs.iter().copied())
    }

    /// Also has the steps that it has left out.
    pub(super) fn all_steps(&self) -> impl Iterator<Item = &RunStep> {
        self.steps.iter().chain(self.tail.left_out.iter().flatten())
    }

    fn all_jobs(&self) -> impl Iterator<Item = JobId> {
        self.all_steps().flat_map(|step| step.jobs.iter().copied()).chain(self.planners())
    }

    pub(super) fn planners(&self) -> impl Iterator<Item = JobId> {
        self.tail.planner.into_iter().chain(self.tail.earlier_planners.iter().copied())
    }

    /// Returns true if each step has done some task. A run that a typo has broken must not push out good ones.
    fn has_got_through(&self, client: &Client) -> Result<bool> {
        for step in self.steps.iter().filter(|step| !step.is_temporary && !step.jobs.is_empty()) {
            let jobs =
                step.jobs.iter().map(|job| find_job(client, *job)).collect::<Result<Vec<_>>>()?;
            let mut summaries = jobs.iter().flatten().map(WholeJob::summary);
            if summaries.all(|job| job.done_count == 0 && job.state != JobState::Done) {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

impl History {
    /// Returns an empty one if the name does not exist.
    pub(super) fn load(client: &Client, name: &str) -> Result<History> {
        client.catch_up()?;
        let named = match client.name(name).map_err(Error::from) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(History::default()),
            named => named?,
        };
        match client.read_tree(named.pointer.file)?.entry(INDEX) {
            Some(Entry { node: Node::File { file, .. }, .. }) => {
                let (mut history, tails): (History, Option<Vec<_>>) = read(client, *file)?;
                history
                    .runs
                    .iter_mut()
                    .zip(tails.unwrap_or_default())
                    .for_each(|(run, tail)| run.tail = tail);
                Ok(history)
            }
            _ => Err(unreadable()),
        }
    }

    /// `round` is that of garbage collection before its first new file was stored.
    pub(super) fn save(&self, client: &Client, name: &str, round: u64) -> Result<()> {
        let index = flow::encode(&(self, Vec::from_iter(self.runs.iter().map(|run| &run.tail))));
        let length = index.len() as u64;
        let mut entries = vec![file_entry(INDEX, client.put_bytes(index)?, length)];
        for run in &self.runs {
            for step in run.all_steps() {
                entries.push(file_entry(
                    format!("{}-{}", run.number, step.name).as_bytes(),
                    step.tasks,
                    step.tasks_length,
                ));
            }
        }
        let tree = client.put_folder(&Folder::new(entries).map_err(ClientError::from)?)?;
        Ok(client.set_name(name, tree, client.renewed(round))?)
    }

    /// Keeps the newest run, and earlier ones until `count` of those have got through.
    pub(super) fn trim(&mut self, client: &Client, count: usize) -> Result<()> {
        let mut good_count = 0;
        let mut broken_count = 0;
        for run in self.runs.split_off(1) {
            if good_count == count {
                break;
            }
            let is_good = run.has_got_through(client)?;
            good_count += usize::from(is_good);
            broken_count += usize::from(!is_good);
            if is_good || broken_count <= BROKEN_RUNS {
                self.runs.push(run);
            }
        }
        Ok(())
    }

    /// Forgets the jobs that no kept run has, and the temporary ones that the newest lacks. Returns true if any
    /// has gone. One that an unfinished job still reads stays known, for the next time.
    pub(super) fn forget_unused(&mut self, client: &Client) -> Result<bool> {
        let newest = BTreeSet::from_iter(self.runs.iter().take(1).flat_map(Run::all_jobs));
        let kept = BTreeSet::from_iter(self.runs.iter().flat_map(Run::all_jobs));
        let count = self.jobs.len();
        for (job, known) in self.jobs.clone() {
            if newest.contains(&job) || kept.contains(&job) && !known.is_temporary {
                continue;
            }
            let whole = find_job(client, job)?;
            let mut parts = whole.iter().flat_map(WholeJob::parts).rev();
            match parts.try_for_each(|part| client.change(part.id(), Change::Forget).map(drop)) {
                Ok(()) => _ = self.jobs.remove(&job),
                Err(error) if error.code().is_some() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(self.jobs.len() < count)
    }

    /// Ends the planner of the last run, which closes its jobs. Their tasks go on.
    pub(super) fn stop_planner(&self, client: &Client) -> Result<()> {
        match self.runs.first().and_then(|run| run.tail.planner) {
            Some(job) => unless_ended(client, job, client.cancel(job).map(drop)),
            None => Ok(()),
        }
    }

    /// Cancels all unfinished tasks but the `spared` ones.
    pub(super) fn cancel(&self, client: &Client, spared: &BTreeSet<TaskAddress>) -> Result<()> {
        // In a run of format 5, the end of its inputs would start a reader.
        let mut seen = BTreeSet::new();
        for job in self.runs.iter().flat_map(|run| run.jobs().rev()).filter(|job| seen.insert(*job))
        {
            let Some(whole) = find_job(client, job)? else { continue };
            let own =
                spared.range(TaskAddress { job, task: 0 }..TaskAddress { job, task: u64::MAX });
            let own = joined(own.map(|address| address.task..address.task + 1));
            let cancelled = if own.is_empty() {
                whole.open_parts().try_for_each(|part| client.cancel(part.id()).map(drop))
            } else {
                client.cancel_tasks(&whole, &gaps(0..whole.task_count(), own))
            };
            unless_ended(client, job, cancelled)?;
        }
        Ok(())
    }
}

/// The masters refuse to cancel a job that has ended meanwhile.
fn unless_ended(client: &Client, job: JobId, cancelled: Result<(), ClientError>) -> Result<()> {
    match cancelled {
        Err(error) if find_job(client, job)?.is_some_and(|now| !now.summary().state.is_final()) => {
            Err(error.into())
        }
        _ => Ok(()),
    }
}
