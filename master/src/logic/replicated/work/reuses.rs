//! The submissions for which an equal job was taken. Each counts as a submission of that job, for
//! its name, for `last` and for retention. Part of the replicated state since format 4.

use imbl::OrdMap;
use proto::ids::{JobId, LogIndex};
use serde::{Deserialize, Serialize};

/// The last reuse of each job under each name.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reuses {
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    pub(crate) all: OrdMap<(JobId, String), Reuse>,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Reuse {
    pub(crate) index: LogIndex,
    pub(crate) log_time_us: u64,
    /// The person who submitted it; empty in an open cluster.
    pub(crate) owner: String,
}

impl Reuses {
    /// Returns the reuses of one job, with their names.
    pub(crate) fn of(&self, job: JobId) -> impl Iterator<Item = (&str, &Reuse)> {
        let from = self.all.range((job, String::new())..);
        from.map_while(move |((id, name), reuse)| (*id == job).then_some((name.as_str(), reuse)))
    }

    /// Returns the last name under which a job was reused.
    pub(crate) fn name_of(&self, job: JobId) -> Option<&str> {
        let named = self.of(job).filter(|(name, _)| !name.is_empty());
        named.max_by_key(|(_, reuse)| reuse.index).map(|(name, _)| name)
    }

    /// Returns the last reuse whose name and owner are accepted.
    pub(crate) fn last(&self, accepts: impl Fn(&str, &str) -> bool) -> Option<(LogIndex, JobId)> {
        let named = self.all.iter().filter(|((_, name), reuse)| accepts(name, &reuse.owner));
        named.map(|((job, _), reuse)| (reuse.index, *job)).max()
    }

    pub(crate) fn forget(&mut self, job: JobId) {
        for name in self.of(job).map(|(name, _)| name.to_owned()).collect::<Vec<_>>() {
            self.all.remove(&(job, name));
        }
    }
}
