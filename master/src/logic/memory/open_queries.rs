//! The queries that wait for a log index or for a change of a job.

use std::collections::{BTreeMap, BTreeSet};

use node::logic::network::Peer;
use proto::access::PublicKey;
use proto::ids::{JobId, LogIndex, RequestId};
use proto::time::Instant;

use super::windows::OPEN_REQUESTS;

/// The maximum number of waiting queries, each counted once per job. Further queries are refused as
/// busy.
const WAITING: usize = 200_000;

/// A query and the client that sent it.
#[derive(Clone, Debug)]
pub(crate) struct PendingQuery {
    pub(crate) peer: Peer,
    pub(crate) request: RequestId,
    pub(crate) record: Vec<u8>,
    /// The client's key; `None` in an open cluster.
    pub(crate) key: Option<PublicKey>,
}

/// A peer and the sequence number of its query.
pub(crate) type Key = (Peer, u64);

#[derive(Debug)]
pub(crate) struct Parked {
    pub(crate) asked: PendingQuery,
    pub(crate) jobs: Vec<JobId>,
    pub(crate) until: Option<Instant>,
}

/// All waiting queries.
#[derive(Debug, Default)]
pub(crate) struct OpenQueries {
    /// The queries that need a newer state, each with the log index that it needs.
    pub(crate) late: Vec<(LogIndex, PendingQuery)>,
    pub(crate) parked: BTreeMap<Key, Parked>,
    pub(crate) by_job: BTreeSet<(JobId, Option<Key>)>,
    /// The queries that wait for progress, ordered by their timeout.
    pub(crate) watching: BTreeSet<(Instant, Key)>,
    last_number: u64,
    /// The log index up to which ended jobs have been reported.
    pub(crate) reported: LogIndex,
    /// True if jobs may have made progress since the last check.
    pub(crate) has_progress: bool,
    pub(crate) next_look: Instant,
}

impl OpenQueries {
    /// Records that the task counts of jobs may have changed.
    pub(crate) fn note_progress(&mut self) {
        self.has_progress = !self.watching.is_empty();
    }

    /// Drops the queries of a closed connection.
    pub(crate) fn forget(&mut self, peer: Peer) {
        self.late.retain(|(_, asked)| asked.peer != peer);
        for key in self.of_peer(peer).collect::<Vec<_>>() {
            self.take(key);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        let (until, _) = *self.watching.first()?;
        Some(if self.has_progress { until.min(self.next_look) } else { until })
    }

    pub(crate) fn check_invariants(&self) {
        let keys = self.by_job.iter().filter_map(|(_, key)| *key);
        let keys: BTreeSet<Key> = keys.chain(self.watching.iter().map(|(_, key)| *key)).collect();
        assert!(keys.iter().eq(self.parked.keys()), "the indexes name the parked questions");
    }

    pub(crate) fn is_full(&self) -> bool {
        self.late.len() + self.by_job.len() >= WAITING
    }

    /// Stores a long poll. If the peer now has too many, removes and returns its oldest, because
    /// clients abandon long polls without notice.
    pub(crate) fn park(&mut self, parked: Parked) -> Option<PendingQuery> {
        self.last_number += 1;
        let key @ (peer, _) = (parked.asked.peer, self.last_number);
        self.by_job.extend(parked.jobs.iter().map(|job| (*job, Some(key))));
        self.watching.extend(parked.until.map(|until| (until, key)));
        self.parked.insert(key, parked);
        let oldest = self.of_peer(peer).nth_back(OPEN_REQUESTS)?;
        self.take(oldest)
    }

    pub(crate) fn take(&mut self, key: Key) -> Option<PendingQuery> {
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

    pub(crate) fn of_job(&self, job: JobId) -> impl Iterator<Item = Key> {
        let from = self.by_job.range((job, None)..);
        from.map_while(move |(other, key)| if *other == job { *key } else { None })
    }
}
