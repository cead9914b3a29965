//! Holds for each task of a job the old task whose result it has, and reads those results.

use std::collections::BTreeMap;
use std::ops::Range;

use node::logic::ranges::push;
use proto::ids::JobId;
use proto::segment::{AccountingEntry, Output};
use proto::status::TaskState;

use crate::blocking::Client;
use crate::error::ClientError;
use crate::logic::whole::Lineage;

/// What makes a task the same as one of an earlier job, besides all that it runs and reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReuseBy {
    /// Its line and its index.
    Tasks,
    /// Its line alone, unless the command uses the index. Rows may then move.
    Rows,
}

impl ReuseBy {
    /// The most tasks of such a job. The comparison takes about 60 bytes for each, besides their lines.
    pub const TASKS: u64 = 10_000_000;
}

/// What becomes of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    /// It has the result of a task of the job at this place in [`Origins::sources`].
    Reused {
        source: u8,
        task: u32,
    },
    Run(Reason),
}

/// The reason for which a task runs, in the order in which the user reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Reason {
    New,
    Failed,
    Unfinished,
    OtherVersion,
    Changed,
    InputToCome,
    InputUnknown,
    StartedBeforeDependency,
    Lost,
    Scattered,
}

/// The tasks of an old job that are done, and those that have failed.
pub(super) struct OldOutcomes([Vec<Range<u64>>; 2]);

impl OldOutcomes {
    pub(super) fn of(client: &Client, whole: &Lineage) -> Result<OldOutcomes, ClientError> {
        let tasks = |state| client.tasks_in(whole, &|run| run.state == state);
        Ok(OldOutcomes([tasks(TaskState::Done)?, tasks(TaskState::Failed)?]))
    }

    /// Returns the reason for which a task has no result, or `None` if it is done.
    pub(super) fn lack_of(&self, task: u32) -> Option<Reason> {
        let [is_done, has_failed] = self.0.each_ref().map(|runs| {
            let behind = runs.partition_point(|run| run.end <= task.into());
            runs.get(behind).is_some_and(|run| run.contains(&task.into()))
        });
        (!is_done).then_some(if has_failed { Reason::Failed } else { Reason::Unfinished })
    }
}

/// The decision of each task of a job. Tasks beyond the list run.
#[derive(Clone, Debug, Default)]
pub(super) struct Origins {
    pub(super) decisions: Vec<Decision>,
    pub(super) sources: Vec<Lineage>,
}

/// The results that the jobs of one command had at their submission. A later job compares its inputs
/// with these, so that the outcome does not depend on how fast the first tasks are.
#[derive(Clone, Debug, Default)]
pub struct EarlierJobs(pub(super) BTreeMap<JobId, Origins>);

impl EarlierJobs {
    /// Adds a job that is new, unless it reuses tasks and is known for that.
    pub fn add_new(&mut self, job: JobId) {
        self.0.entry(job).or_default();
    }

    /// Returns the job with the oldest results, among those from which `job` has taken any.
    #[must_use]
    pub fn oldest_source(&self, job: JobId) -> Option<JobId> {
        self.0.get(&job)?.oldest_source().map(Lineage::id)
    }

    pub(super) fn add(&mut self, job: JobId, origins: Origins) {
        self.0.insert(job, origins);
    }
}

/// The accounting and the outputs of a task, as its segment has them.
pub(super) type Stored = (AccountingEntry, Vec<Output>);

impl Origins {
    /// Returns the results that a job has itself.
    pub(super) fn of(client: &Client, whole: Lineage) -> Result<Origins, ClientError> {
        if whole.task_count() > ReuseBy::TASKS {
            return Ok(Origins::default());
        }
        let mut decisions = vec![Decision::Run(Reason::New); whole.task_count() as usize];
        for task in
            client.tasks_in(&whole, &|run| run.state == TaskState::Done)?.into_iter().flatten()
        {
            decisions[task as usize] = Decision::Reused { source: 0, task: task as u32 };
        }
        Ok(Origins { decisions, sources: vec![whole] })
    }

    fn oldest_source(&self) -> Option<&Lineage> {
        let source = |it: &Decision| match it {
            Decision::Reused { source, .. } => Some(&self.sources[usize::from(*source)]),
            Decision::Run(_) => None,
        };
        self.decisions.iter().filter_map(source).min_by_key(|it| it.oldest_result_us())
    }

    /// Returns the log time after which all reused results were computed, or 0 if there are none.
    pub(super) fn oldest_us(&self) -> u64 {
        self.oldest_source().map_or(0, Lineage::oldest_result_us)
    }

    /// Iterates over the tasks that have a result.
    pub(super) fn reused(&self) -> impl Iterator<Item = u32> {
        (0..)
            .zip(&self.decisions)
            .filter(|it| matches!(it.1, Decision::Reused { .. }))
            .map(|it| it.0)
    }

    /// Returns the runs of the tasks that have a result.
    pub(super) fn runs(&self) -> Vec<Range<u64>> {
        let mut runs = Vec::new();
        self.reused().map(u64::from).for_each(|task| push(&mut runs, task..task + 1));
        runs
    }

    /// Passes each of these tasks that has a result to `visit`, in any order.
    pub(super) fn read(
        &self,
        client: &Client,
        tasks: &[u32],
        visit: &mut dyn FnMut(u32, Stored) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        for (place, whole) in (0..).zip(&self.sources) {
            let of_source = |new: &u32| match self.decisions.get(*new as usize)? {
                Decision::Reused { source, task } if *source == place => {
                    Some((u64::from(*task), *new))
                }
                _ => None,
            };
            let mut unread: BTreeMap<u64, u32> = tasks.iter().filter_map(of_source).collect();
            let mut runs = Vec::new();
            unread.keys().for_each(|old| push(&mut runs, *old..old + 1));
            let mut sections = client.sections_in(whole, &runs);
            while let Some(section) = sections.next_section()? {
                for (entry, outputs) in section.entries_with_outputs()? {
                    if let Some(new) = unread.remove(&{ entry.task_index }) {
                        visit(new, (entry, outputs))?;
                    }
                }
            }
            // A task without outputs is done before its accounting is stored, which may never be.
            unread.into_values().try_for_each(|new| visit(new, Stored::default()))?;
        }
        Ok(())
    }
}
