//! Observes the records that a worker receives, independently of its logic.
//!
//! The witness tracks dispatches from ended epochs to detect a worker that obeys one (invariant 6).
//! For injected bugs, it also alters incoming records and forges early replies.

use std::collections::BTreeSet;
use std::ops::Range;

use node::logic::network::{NetworkEvent, Peer, Sender};
use proto::description::FullDescription;
use proto::ids::{Epoch, Incarnation, JobId};
use proto::messages::file::{BlockPut, BlockStored};
use proto::messages::node::NodeRegistered;
use proto::messages::task::{AttemptRange, WorkerHeartbeatReply, WorkerRequest, WorkerStatusReply};
use proto::record::{Envelope, Message, Record, Records, encode};
use proto::status::{Role, Verdict};
use proto::wire::{bytes_of, items_of};

use crate::checkers::{Violation, check};
use crate::injected_bugs::InjectedBug;

/// A summary of the records that a worker has received since it started.
pub(super) struct Witness {
    incarnation: Incarnation,
    planted: Option<InjectedBug>,
    assignment: u64,
    epoch: Epoch,
    /// The number of the worker's completions that were not the first for their task.
    second_count: u64,
    /// Dispatches that arrived after their epoch had ended: job, first task, task count, attempt.
    over: BTreeSet<(JobId, u64, u64, u64)>,
}

impl Witness {
    pub(super) fn new(incarnation: Incarnation, planted: Option<InjectedBug>) -> Witness {
        Witness {
            incarnation,
            planted,
            assignment: 0,
            epoch: Epoch(0),
            second_count: 0,
            over: BTreeSet::new(),
        }
    }

    /// Returns the number of dispatches that arrived after their epoch had ended.
    pub(super) fn over_count(&self) -> u64 {
        self.over.len() as u64
    }

    /// Returns the number of the worker's completions that the masters discarded as duplicates.
    pub(super) fn second_count(&self) -> u64 {
        self.second_count
    }

    /// Inspects a record before the worker does. Returns a replacement if an injected bug alters
    /// it.
    pub(super) fn hears(
        &mut self,
        record: &Record<'_>,
        holds: impl Fn(JobId, &Range<u64>, u64) -> bool,
    ) -> Option<Vec<u8>> {
        match record.message_type() {
            NodeRegistered::TYPE => {
                let registered: NodeRegistered = record.read().ok()?;
                if registered.index > self.assignment {
                    (self.assignment, self.epoch) = (registered.index, Epoch(registered.epoch));
                } else if registered.index == self.assignment {
                    self.epoch = self.epoch.max(Epoch(registered.epoch));
                }
                None
            }
            WorkerHeartbeatReply::TYPE => {
                let reply: WorkerHeartbeatReply = record.read().ok()?;
                // Epochs are comparable only within one assignment.
                if reply.assignment == self.assignment {
                    self.epoch = self.epoch.max(Epoch(reply.epoch));
                }
                None
            }
            WorkerRequest::TYPE if self.planted == Some(InjectedBug::MixedSegment) => {
                let (request, [program, files, description]) =
                    record.open::<WorkerRequest, 3>().ok()?;
                let mut full = FullDescription::decode(description).ok()?;
                full.description.owner.clear();
                Some(encode(&request, &[program, files, &full.encode().ok()?]))
            }
            WorkerRequest::TYPE => self.is_dispatched(record, holds),
            WorkerStatusReply::TYPE => {
                let (mut reply, [ranges]) = record.open::<WorkerStatusReply, 1>().ok()?;
                let is_final =
                    |range: &&AttemptRange| Verdict::from_wire(range.state) == Some(Verdict::Final);
                let ranges = items_of::<AttemptRange>(ranges)?;
                self.second_count +=
                    ranges.iter().filter(is_final).map(|range| range.task_count).sum::<u64>();
                if self.planted != Some(InjectedBug::DuplicateCompletion) {
                    return None;
                }
                let ranges: Vec<AttemptRange> =
                    ranges.iter().filter(|range| !is_final(range)).copied().collect();
                reply.range_count = ranges.len() as u64;
                Some(encode(&reply, &[bytes_of(&ranges)]))
            }
            _ => None,
        }
    }

    fn is_dispatched(
        &mut self,
        record: &Record<'_>,
        holds: impl Fn(JobId, &Range<u64>, u64) -> bool,
    ) -> Option<Vec<u8>> {
        let (mut request, parts) = record.open::<WorkerRequest, 3>().ok()?;
        let is_meant = request.worker_incarnation == self.incarnation.0
            && request.assignment == self.assignment;
        if !is_meant || Epoch(request.epoch) >= self.epoch {
            return None;
        }
        let job = request.job_uuid.into();
        let first = request.first_task;
        let count = request.task_count;
        // Repeating a dispatch that the worker accepted in time changes nothing.
        if !holds(job, &(first..first.saturating_add(count)), request.attempt) {
            self.over.insert((job, first, count, request.attempt));
        }
        if self.planted != Some(InjectedBug::OldEpoch) {
            return None;
        }
        request.epoch = self.epoch.0;
        Some(encode(&request, &parts))
    }

    /// Checks that the tasks that the worker starts were not dispatched in an ended epoch.
    pub(super) fn begins(
        &self,
        job: JobId,
        tasks: &Range<u64>,
        attempt: u64,
    ) -> Result<(), Violation> {
        let is_over = self.over.iter().any(|&(dispatched, first, count, of)| {
            let is_within = first < tasks.end && tasks.start < first.saturating_add(count);
            dispatched == job && of == attempt && is_within
        });
        check(!is_over, "invariant 6: nobody obeys a lower epoch than it has seen", || {
            format!("tasks {tasks:?} of job {job}, attempt {attempt:x}, epoch {}", self.epoch)
        })
    }

    /// Passes `tell` a forged reply to a record that the worker just sent, if the injected bug
    /// calls for one.
    pub(super) fn hears_early(&self, to: Peer, record: &[u8], tell: impl FnOnce(NetworkEvent<'_>)) {
        if self.planted != Some(InjectedBug::EarlyOutcome)
            || record.first() != Some(&BlockPut::TYPE)
        {
            return;
        }
        let Some(Ok(record)) = Records::of(record).next() else { return };
        let Ok(put) = record.read::<BlockPut>() else { return };
        let stored = BlockStored {
            envelope: Envelope { request_id: record.request_id().0, ..Envelope::default() },
            block_uuid: put.block_uuid,
            ring_version: put.ring_version,
            ..BlockStored::default()
        };
        let answer = encode(&stored, &[]);
        let Some(Ok(record)) = Records::of(&answer).next() else { return };
        let node = record.node();
        let role = Role::Storage;
        let incarnation = Incarnation(0);
        tell(NetworkEvent::Record {
            sender: Sender { peer: to, node, role, incarnation, permit: None },
            record,
        });
    }
}
