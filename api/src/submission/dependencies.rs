//! The jobs that a new one waits for or reads.

use std::collections::BTreeSet;

use proto::description::{After, Options, ResultsInput};
use proto::ids::JobId;

/// A description lists these in order, and released ones have the steps last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Needed {
    Job(JobId),
    /// The command at this place of the same flow. With reuse, it has no UUID before its upload.
    Step(usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Awaited {
    pub(crate) job: Needed,
    /// False if all its tasks must be done.
    pub(crate) is_any_end: bool,
}

/// See [`ResultsInput`].
#[derive(Clone, Debug)]
pub(crate) struct ReadResults {
    pub(crate) name: String,
    pub(crate) job: Needed,
    pub(crate) path: String,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Dependencies {
    pub(crate) after: BTreeSet<Awaited>,
    pub(crate) after_each: BTreeSet<Needed>,
    pub(crate) results: Vec<ReadResults>,
}

impl Dependencies {
    pub(super) fn wait_for_success(&mut self, job: Needed) {
        self.after.insert(Awaited { job, is_any_end: false });
    }

    /// Replaces those of `options`.
    pub(super) fn write(&self, options: &mut Options, job_of_step: impl Fn(usize) -> JobId) {
        let uuid = |needed| match needed {
            Needed::Job(job) => job,
            Needed::Step(position) => job_of_step(position),
        };
        let after =
            |awaited: &Awaited| After { job: uuid(awaited.job), is_any_end: awaited.is_any_end };
        let input = |ReadResults { name, job, path }| ResultsInput { name, job: uuid(job), path };
        options.after = self.after.iter().map(after).collect();
        options.after_each = self.after_each.iter().copied().map(uuid).collect();
        options.results = self.results.iter().cloned().map(input).collect();
    }
}
