//! Injects bugs into masters and balancers by altering incoming records and forging early replies.
//!
//! See `witness.rs` for the bugs of workers, and `world` and `storage.rs` for those of disks.

use node::logic::network::Sender;
use proto::ids::{LogIndex, NodeId};
use proto::messages::history::EventQuery;
use proto::messages::job::{
    JobAccepted, JobCancel, JobQuery, JobSubmit, JobWatch, SegmentQuery, WatchedJob,
};
use proto::messages::keyspace::KeyTransaction;
use proto::messages::lock::LockTake;
use proto::messages::node::{FeedBatch, FeedItem, LeaseRenew, LeaseReply, RangesUnfinished};
use proto::messages::part::{TaskCancel, TaskRange};
use proto::messages::relay::{RelayAnswer, RelayAsk};
use proto::messages::secret::SecretList;
use proto::messages::task::{
    AttemptRange, TaskSettled, WorkerHeartbeat, WorkerStatus, WorkerStatusReply,
};
use proto::record::{Message, Record, encode, set_request_id};
use proto::status::{Cause, TaskState, Verdict};
use proto::wire::{bytes_of, items_of};

use super::id::node_id;
use crate::access::key_of;
use crate::injected_bugs::InjectedBug;

/// The injected bug of one process.
pub(super) struct BugInjector {
    planted: Option<InjectedBug>,
    /// The number of requests that were each given a fake, unique client ID.
    strangers: u128,
}

impl BugInjector {
    pub(super) fn new(planted: Option<InjectedBug>) -> BugInjector {
        BugInjector { planted, strangers: 0 }
    }

    /// Returns true if a master withholds this version of the access list from its sessions.
    pub(super) fn withholds_access(&self, index: LogIndex) -> bool {
        matches!(self.planted, Some(InjectedBug::IgnoredRevocation | InjectedBug::TrustedWorker))
            && index > LogIndex(1)
    }

    /// Returns the altered record that a master receives instead of `record`. May also alter
    /// `sender`.
    pub(super) fn alter_for_master(
        &mut self,
        sender: &mut Sender,
        record: &Record<'_>,
    ) -> Option<Vec<u8>> {
        match self.planted? {
            InjectedBug::StaleRead if record.message_type() == JobQuery::TYPE => {
                let (mut query, parts) = record.open::<JobQuery, 1>().ok()?;
                query.seen_index = 1;
                Some(encode(&query, &parts))
            }
            InjectedBug::SkippedSegments if record.message_type() == JobWatch::TYPE => {
                let (watch, [jobs]) = record.open::<JobWatch, 1>().ok()?;
                let mut jobs = items_of::<WatchedJob>(jobs)?.to_vec();
                jobs.iter_mut().for_each(|job| job.position += 20);
                Some(encode(&watch, &[bytes_of(&jobs)]))
            }
            InjectedBug::ShiftedCancellation if record.message_type() == TaskCancel::TYPE => {
                let (cancel, [ranges]) = record.open::<TaskCancel, 1>().ok()?;
                let mut ranges = items_of::<TaskRange>(ranges)?.to_vec();
                ranges.iter_mut().for_each(|range| range.first_task -= 1);
                Some(encode(&cancel, &[bytes_of(&ranges)]))
            }
            InjectedBug::CrossedAnswer if record.message_type() == RelayAsk::TYPE => {
                let (ask, [question]) = record.open::<RelayAsk, 1>().ok()?;
                let earlier = u64::from_le_bytes(question.try_into().ok()?).saturating_sub(1);
                Some(encode(&ask, &[&earlier.to_le_bytes()]))
            }
            InjectedBug::LostAnswer if record.message_type() == RelayAnswer::TYPE => {
                let (message, [_, answer]) = record.open::<RelayAnswer, 2>().ok()?;
                Some(encode(&message, &[b"", answer]))
            }
            InjectedBug::SkippedEvent if record.message_type() == EventQuery::TYPE => {
                let (query, parts) = record.open::<EventQuery, 1>().ok()?;
                Some(encode(&EventQuery { after_id: query.after_id + 1, ..query }, &parts))
            }
            InjectedBug::ForeignSecrets if record.message_type() == SecretList::TYPE => {
                sender.permit.as_mut()?.key = key_of(node_id(b'p', 0, 0));
                None
            }
            InjectedBug::ForeignSegments if record.message_type() == SegmentQuery::TYPE => {
                sender.permit.as_mut()?.key = key_of(node_id(b'p', 0, 0));
                None
            }
            InjectedBug::IgnoredOwner if record.message_type() == JobCancel::TYPE => {
                sender.permit = None;
                None
            }
            InjectedBug::IgnoredRevocation if record.message_type() == KeyTransaction::TYPE => {
                sender.permit = None;
                None
            }
            InjectedBug::TrustedWorker if record.message_type() == WorkerStatus::TYPE => {
                sender.permit = None;
                None
            }
            InjectedBug::FinalFirstSize if record.message_type() == WorkerStatus::TYPE => {
                let status = record
                    .read::<WorkerStatus>()
                    .ok()
                    .filter(|it| it.cause == Cause::MemoryLimit.to_wire())?;
                Some(encode(&WorkerStatus { attempt: status.attempt | 1, ..status }, &[]))
            }
            InjectedBug::UnreportedStop if record.message_type() == LeaseRenew::TYPE => {
                let (renew, [running, _]) = record.open::<LeaseRenew, 2>().ok()?;
                Some(encode(&renew, &[running, &[]]))
            }
            InjectedBug::SharedLock if record.message_type() == LockTake::TYPE => {
                let (take, parts) = record.open::<LockTake, 1>().ok()?;
                Some(encode(&LockTake { is_shared: 1, ..take }, &parts))
            }
            InjectedBug::ForgottenWindow if record.message_type() == KeyTransaction::TYPE => {
                self.strangers += 1;
                let stranger = self.strangers << 96 | u128::from(sender.incarnation.0) << 80;
                sender.node = NodeId(sender.node.0 ^ stranger);
                None
            }
            _ => None,
        }
    }

    /// Returns the premature reply that a master sends before it handles `record`.
    pub(super) fn master_answers(&self, record: &Record<'_>, applied: LogIndex) -> Option<Vec<u8>> {
        let mut reply = match self.planted? {
            InjectedBug::EarlyAcceptance if record.message_type() == JobSubmit::TYPE => {
                let (submit, _) = record.open::<JobSubmit, 3>().ok()?;
                let index = applied.next().0;
                let job_uuid = submit.job_uuid;
                encode(&JobAccepted { job_uuid, index, ..JobAccepted::default() }, &[])
            }
            InjectedBug::EarlySettlement if record.message_type() == WorkerStatus::TYPE => {
                let status: WorkerStatus = record.read().ok()?;
                if status.frame_position + 1 != status.frame_count {
                    return None;
                }
                let reply = WorkerStatusReply {
                    worker_incarnation: status.worker_incarnation,
                    frame: status.frame,
                    index: applied.0,
                    ..WorkerStatusReply::default()
                };
                encode(&reply, &[&[]])
            }
            _ => return None,
        };
        set_request_id(&mut reply, record.request_id());
        Some(reply)
    }

    /// Returns the altered record that a balancer receives instead of `record`.
    pub(super) fn alter_for_balancer(
        &self,
        sender: &mut Sender,
        record: &Record<'_>,
    ) -> Option<Vec<u8>> {
        match self.planted? {
            InjectedBug::KilledElder if record.message_type() == WorkerHeartbeat::TYPE => {
                let (heartbeat, [ranges]) = record.open::<WorkerHeartbeat, 1>().ok()?;
                let mut ranges = items_of::<AttemptRange>(ranges)?.to_vec();
                let running =
                    ranges.iter_mut().filter(|it| it.state == TaskState::Running.to_wire());
                running.for_each(|range| range.state = TaskState::Queued.to_wire());
                Some(encode(&heartbeat, &[bytes_of(&ranges)]))
            }
            InjectedBug::BlindRetry if record.message_type() == TaskSettled::TYPE => {
                sender.node = NodeId(0);
                None
            }
            InjectedBug::HastyTakeover if record.message_type() == LeaseReply::TYPE => {
                let (mut reply, parts) = record.open::<LeaseReply, 0>().ok()?;
                reply.feed_index = 0;
                Some(encode(&reply, &parts))
            }
            InjectedBug::ForgottenMove if record.message_type() == FeedBatch::TYPE => {
                let (batch, [items, rest]) = record.open::<FeedBatch, 2>().ok()?;
                let mut items = items_of::<FeedItem>(items)?.to_vec();
                items.iter_mut().for_each(|item| item.move_number = 0);
                Some(encode(&batch, &[bytes_of(&items), rest]))
            }
            InjectedBug::LostRequeue if record.message_type() == RangesUnfinished::TYPE => {
                let (mut answer, _) = record.open::<RangesUnfinished, 1>().ok()?;
                answer.range_count = 0;
                Some(encode(&answer, &[&[]]))
            }
            InjectedBug::LossEnlarges if record.message_type() == RangesUnfinished::TYPE => {
                let (answer, [ranges]) = record.open::<RangesUnfinished, 1>().ok()?;
                let mut ranges = items_of::<AttemptRange>(ranges)?.to_vec();
                ranges.iter_mut().for_each(|range| range.state = Verdict::Larger.to_wire());
                Some(encode(&answer, &[bytes_of(&ranges)]))
            }
            InjectedBug::TwoPrimaries if record.message_type() == LeaseReply::TYPE => {
                let (mut reply, parts) = record.open::<LeaseReply, 0>().ok()?;
                reply.is_primary = 1;
                Some(encode(&reply, &parts))
            }
            _ => None,
        }
    }
}
