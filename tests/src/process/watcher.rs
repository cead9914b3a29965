//! A client's `job_watch` of one job, and the check that the watch reports every result.

use client::logic::session::{Exchange, Session};
use node::logic::network::NetworkEffect;
use proto::messages::job::{JobNews, JobStatus, JobWatch, SegmentRange, WatchedJob};
use proto::record::{Record, encode};
use proto::status::JobState;
use proto::time::{Duration, Instant};
use proto::wire::{bytes_of, items_of};

use super::events::{Observation, Request};
use crate::checkers::{Violation, check};
use crate::plans::JobPlan;

/// A watch of a job whose tasks all print something, so that each is in a segment.
pub(super) struct Watcher {
    known: WatchedJob,
    /// For each task, true once the watch has reported a segment with it.
    reported: Vec<bool>,
    is_asking: bool,
    pub(super) is_over: bool,
}

impl Watcher {
    pub(super) fn new(plan: &JobPlan) -> Watcher {
        let known = WatchedJob {
            job_uuid: plan.job.to_wire(),
            ended_count: u64::MAX,
            ..WatchedJob::default()
        };
        Watcher {
            known,
            reported: vec![false; plan.task_count as usize],
            is_asking: false,
            is_over: false,
        }
    }

    pub(super) fn replied(&mut self, reply: &[u8], requests: &mut Vec<Request>) {
        self.is_asking = false;
        if let Ok(record) = Record::first(reply)
            && let Err(broken) = self.take(&record)
        {
            requests.push(Request::Note(Observation::Broken(broken)));
        }
    }

    /// Renews the long poll.
    pub(super) fn advance(
        &mut self,
        now: Instant,
        session: &mut Session,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if !self.is_asking && !self.is_over {
            let record = encode(&JobWatch::default(), &[bytes_of(&[self.known])]);
            let exchange = Exchange::new(record, Some(JobWatch::LONGEST_WAIT)).expect("a request");
            self.is_asking = session.ask(now, exchange, Duration::ZERO, effects).is_ok();
        }
    }

    fn take(&mut self, record: &Record<'_>) -> Result<(), Violation> {
        let (news, [status, ranges]) = record.open::<JobNews, 2>().expect("news");
        self.known.position = news.position;
        for range in items_of::<SegmentRange>(ranges).expect("ranges") {
            self.reported[range.first_task as usize..][..range.task_count as usize].fill(true);
        }
        // A forgotten job has no status.
        let status = Record::first(status).and_then(|it| it.read::<JobStatus>());
        let state = status.ok().and_then(|it| JobState::from_wire(it.state));
        self.is_over = news.is_more == 0 && state.is_none_or(JobState::is_final);
        let is_whole = self.is_over && matches!(state, Some(JobState::Done | JobState::Failed));
        let missing = self.reported.iter().position(|is_reported| is_whole && !is_reported);
        check(missing.is_none(), "a watch tells of every result", || {
            format!("job {:?}: no news of task {missing:?}", news.job_uuid)
        })
    }
}
