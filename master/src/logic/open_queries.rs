//! The queries that wait for a log index or for a change of a job.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::network::Peer;
use proto::ids::{JobId, LogIndex, RequestId};
use proto::time::Instant;

use super::windows::OPEN_REQUESTS;

/// The maximum number of waiting queries, each counted once per job. Further queries are refused as
/// busy.
const WAITING: usize = 200_000;

/// A query and the client that sent it.
#[derive(Clone, Debug)]
pub(super) struct PendingQuery {
    pub(super) peer: Peer,
    pub(super) request: RequestId,
    pub(super) record: Vec<u8>,
}

/// A peer and the sequence number of its query.
pub(super) type Key = (Peer, u64);

#[derive(Debug)]
pub(super) struct Parked {
    pub(super) asked: PendingQuery,
    pub(super) jobs: Vec<JobId>,
    pub(super) until: Option<Instant>,
}

/// All waiting queries.
#[derive(Debug, Default)]
pub(super) struct OpenQueries {
    /// The queries that need a newer state, each with the log index that it needs.
    pub(super) late: Vec<(LogIndex, PendingQuery)>,
    pub(super) parked: BTreeMap<Key, Parked>,
    pub(super) by_job: BTreeSet<(JobId, Option<Key>)>,
    /// The queries that wait for progress, ordered by their timeout.
    pub(super) watching: BTreeSet<(Instant, Key)>,
    last_number: u64,
    /// The log index up to which ended jobs have been reported.
    pub(super) told: LogIndex,
    /// True if jobs may have made progress since the last check.
    pub(super) has_progress: bool,
    pub(super) next_look: Instant,
}

impl OpenQueries {
    /// Records that the task counts of jobs may have changed.
    pub(super) fn note_progress(&mut self) {
        self.has_progress = !self.watching.is_empty();
    }

    /// Drops the queries of a closed connection.
    pub(super) fn forget(&mut self, peer: Peer) {
        self.late.retain(|(_, asked)| asked.peer != peer);
        for key in self.of_peer(peer).collect::<Vec<_>>() {
            self.take(key);
        }
    }

    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let (until, _) = *self.watching.first()?;
        Some(if self.has_progress { until.min(self.next_look) } else { until })
    }

    pub(super) fn check_invariants(&self) {
        let keys = self.by_job.iter().filter_map(|(_, key)| *key);
        let keys: BTreeSet<Key> = keys.chain(self.watching.iter().map(|(_, key)| *key)).collect();
        assert!(keys.iter().eq(self.parked.keys()), "the indexes name the parked questions");
    }

    pub(super) fn is_full(&self) -> bool {
        self.late.len() + self.by_job.len() >= WAITING
    }

    /// Stores a long poll. If the peer now has too many, removes and returns its oldest, because
    /// clients abandon long polls without notice.
    pub(super) fn park(&mut self, parked: Parked) -> Option<PendingQuery> {
        self.last_number += 1;
        let key @ (peer, _) = (parked.asked.peer, self.last_number);
        self.by_job.extend(parked.jobs.iter().map(|job| (*job, Some(key))));
        self.watching.extend(parked.until.map(|until| (until, key)));
        self.parked.insert(key, parked);
        let oldest = self.of_peer(peer).nth_back(OPEN_REQUESTS)?;
        self.take(oldest)
    }

    pub(super) fn take(&mut self, key: Key) -> Option<PendingQuery> {
        let Parked { asked, jobs, until } = self.parked.remove(&key)?;
        for job in jobs {
            self.by_job.remove(&(job, Some(key)));
        }
        if let Some(until) = until {
            self.watching.remove(&(until, key));
        }
        Some(asked)
    }

    fn of_peer(&self, peer: Peer) -> impl DoubleEndedIterator<Item = Key> {
        self.parked.range((peer, 0)..=(peer, u64::MAX)).map(|(key, _)| *key)
    }

    pub(super) fn of_job(&self, job: JobId) -> impl Iterator<Item = Key> {
        let from = self.by_job.range((job, None)..);
        from.map_while(move |(other, key)| key.filter(|_| *other == job))
    }
}
