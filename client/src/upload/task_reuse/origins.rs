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
pub(super) enum Fate {
    /// It has the result of a task of the job at this place in [`Origins::sources`].
    Reused {
        source: u8,
        task: u32,
    },
    Runs(Why),
}

/// The reason for which a task runs, in the order in which the user reads them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Why {
    New,
    Failed,
    Unfinished,
    OtherVersion,
    Changed,
    InputToCome,
    InputUnknown,
    Early,
    Lost,
    Scattered,
}

/// The fate of each task of a job. Tasks beyond the list run.
#[derive(Clone, Debug, Default)]
pub(super) struct Origins {
    pub(super) fates: Vec<Fate>,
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
        let mut fates = vec![Fate::Runs(Why::New); whole.task_count() as usize];
        for task in
            client.tasks_in(&whole, &|run| run.state == TaskState::Done)?.into_iter().flatten()
        {
            fates[task as usize] = Fate::Reused { source: 0, task: task as u32 };
        }
        Ok(Origins { fates, sources: vec![whole] })
    }

    /// Iterates over the tasks that have a result.
    pub(super) fn reused(&self) -> impl Iterator<Item = u32> {
        (0..).zip(&self.fates).filter(|it| matches!(it.1, Fate::Reused { .. })).map(|it| it.0)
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
            let of_source = |new: &u32| match self.fates.get(*new as usize)? {
                Fate::Reused { source, task } if *source == place => Some((u64::from(*task), *new)),
                _ => None,
            };
            let mut unread: BTreeMap<u64, u32> = tasks.iter().filter_map(of_source).collect();
            let mut runs = Vec::new();
            unread.keys().for_each(|old| push(&mut runs, *old..old + 1));
            let mut sections = client.sections_in(whole, &runs);
            while let Some(section) = sections.next_section()? {
                let mut outputs = section.outputs()?.into_iter().peekable();
                for entry in section.entries()? {
                    let own = outputs.next_if(|it| it.task_index == { entry.task_index });
                    if let Some(new) = unread.remove(&{ entry.task_index }) {
                        visit(new, (entry, own.map(|it| it.outputs).unwrap_or_default()))?;
                    }
                }
            }
            // A task without outputs is done before its accounting is stored, which may never be.
            unread.into_values().try_for_each(|new| visit(new, Stored::default()))?;
        }
        Ok(())
    }
}
