//! Keeps each job with `--at-most` in one balancer group, because only a balancer counts running
//! tasks.
//!
//! All jobs with named limits share one group: a job may have several names. Part of the replicated
//! state since format 2.

use imbl::{OrdMap, OrdSet};
use proto::description::Options;
use proto::ids::JobId;
use serde::{Deserialize, Serialize};

use super::jobs::Job;

/// The unfinished jobs with limits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Limited {
    /// Each job, and whether one of its limits has a name.
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    jobs: OrdMap<JobId, bool>,
    /// The jobs with named limits that have been granted to a group.
    granted: OrdSet<JobId>,
}

impl Limited {
    pub(crate) fn add(&mut self, id: JobId, options: &Options) {
        if !options.at_most.is_empty() {
            self.jobs.insert(id, options.at_most.iter().any(|(name, _)| !name.is_empty()));
        }
    }

    pub(crate) fn remove(&mut self, id: JobId) {
        self.jobs.remove(&id);
        self.granted.remove(&id);
    }

    /// Returns the only group to which a limited job may be granted, or `None` for a job without
    /// limits. Calls `free` to choose if no earlier grant determines the group.
    pub(crate) fn choose_group(
        &mut self,
        id: JobId,
        jobs: &OrdMap<JobId, std::sync::Arc<Job>>,
        free: impl FnOnce() -> u64,
    ) -> Option<u64> {
        let is_named = *self.jobs.get(&id)?;
        let group_of = |id: &JobId| jobs.get(id)?.shares.keys().next().copied();
        let of_others = || if is_named { self.granted.iter().find_map(group_of) } else { None };
        let group = group_of(&id).or_else(of_others).unwrap_or_else(free);
        if is_named {
            self.granted.insert(id);
        }
        Some(group)
    }
}
