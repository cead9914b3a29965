//! A person without jobs, who lists their secrets and asks for all that the masters know of others' jobs.

use client::logic::session::{Exchange, Session};
use node::logic::network::NetworkEffect;
use proto::messages::checkpoint::CheckpointQuery;
use proto::messages::history::EventQuery;
use proto::messages::job::{
    AttemptQuery, JobDescribe, JobList, JobStatus, JobWatch, SegmentQuery, WatchedJob,
};
use proto::messages::secret::SecretList;
use proto::record::{Records, encode};
use proto::time::{Duration, Instant};
use proto::wire::{WireUuid, bytes_of};

use crate::checkers::{Violation, privacy, secrets};

const INTERVAL: Duration = Duration::from_millis(250);
const TIMEOUT: Duration = Duration::from_secs(30);

pub(super) struct Snooper {
    /// The jobs that the queue has shown last.
    jobs: Vec<WireUuid>,
    request_count: usize,
    /// The time of the next request, or `None` while one is in flight.
    pub(super) due: Option<Instant>,
}

impl Snooper {
    pub(super) fn beginning(due: Option<Instant>) -> Snooper {
        Snooper { jobs: Vec::new(), request_count: 0, due }
    }

    pub(super) fn ask(
        &mut self,
        now: Instant,
        session: &mut Session,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if self.due.take_if(|due| now >= *due).is_some() {
            let exchange = Exchange::new(self.next_request(), None).expect("a request");
            self.request_count += 1;
            session.ask(now, exchange, TIMEOUT, effects).expect("room");
        }
    }

    fn next_request(&self) -> Vec<u8> {
        const KINDS: usize = 9;
        let round = self.request_count / KINDS;
        let job_uuid = self.jobs.get(round % self.jobs.len().max(1)).copied().unwrap_or_default();
        match self.request_count % KINDS {
            0 => encode(&JobList::default(), &[]),
            1 => encode(&JobDescribe { job_uuid, ..Default::default() }, &[b""]),
            2 => encode(&JobDescribe { job_uuid, takes_outline: 1, ..Default::default() }, &[b""]),
            3 => encode(&SegmentQuery { job_uuid, ..Default::default() }, &[]),
            4 => {
                encode(&AttemptQuery { job_uuid, task_count: u64::MAX, ..Default::default() }, &[])
            }
            5 => encode(
                &CheckpointQuery { job_uuid, end_origin: u64::MAX, ..Default::default() },
                &[],
            ),
            6 => {
                let watched = [WatchedJob { job_uuid, ..Default::default() }];
                encode(&JobWatch { takes_copies: 1, ..Default::default() }, &[bytes_of(&watched)])
            }
            7 => encode(&EventQuery { limit: 100, is_backward: 1, ..Default::default() }, &[b""]),
            _ => encode(&SecretList::default(), &[]),
        }
    }

    /// Takes the reply, which is empty after a failure.
    pub(super) fn take(&mut self, now: Instant, reply: &[u8]) -> Result<(), Violation> {
        self.due = Some(now + INTERVAL);
        let statuses =
            Records::of(reply).filter_map(|record| record.ok()?.read::<JobStatus>().ok());
        let listed = Vec::from_iter(statuses.map(|status| status.job_uuid));
        if !listed.is_empty() {
            self.jobs = listed;
        }
        secrets::check_reply("p2", reply).and(privacy::check_reply("p2", reply))
    }
}
