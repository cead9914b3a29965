//! Checks that all masters give the same events, and that none is lost without a gap (invariant 14).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use master::logic::replicated::applying::history::Event;
use master::logic::replicated::cluster::Cluster;
use proto::status::EventKind;

use super::violation::{Violation, check};

pub(crate) const EVENTS: &str = "invariant 14: one history, and no event is lost without a gap";

/// The events that any master has had.
#[derive(Debug, Default)]
pub(crate) struct Events {
    by_id: BTreeMap<u64, Arc<Event>>,
    /// The jobs with an event of their submission or their end.
    of_jobs: BTreeSet<(u128, EventKind)>,
}

impl Events {
    pub(crate) fn state(&mut self, cluster: &Cluster) -> Result<(), Violation> {
        for (id, event) in
            cluster.history.lists().into_iter().flatten().filter(|it| it.1.kind != EventKind::Gap)
        {
            let is_once = [EventKind::JobSubmitted, EventKind::JobEnded].contains(&event.kind);
            let is_repeated = is_once
                && !self.by_id.contains_key(id)
                && !self.of_jobs.insert((event.subject, event.kind));
            let known = self.by_id.entry(*id).or_insert_with(|| event.clone());
            check(known == event && !is_repeated, EVENTS, || {
                format!("event {id} is {event:?}, after {known:?}")
            })?;
        }
        let begun = cluster.history.begun_us().unwrap_or(u64::MAX);
        for (id, job) in cluster.jobs_by_index.values().map(|id| (id, &cluster.jobs[id])) {
            let has = |kind| self.of_jobs.contains(&(id.0, kind));
            let is_told =
                has(EventKind::JobSubmitted) && (!job.state.is_final() || has(EventKind::JobEnded));
            check(is_told || job.submitted_us <= begun, EVENTS, || {
                format!("job {id} lacks an event")
            })?;
        }
        Ok(())
    }
}
