//! Uploads segments to the storage nodes with the client library's `Transfer`.
//!
//! This module keeps one segment of each kind until it is durable, and requests the ring from the
//! masters. The transfer chooses the nodes, and handles dead nodes. See `packing.rs` and
//! `accounting.rs` for how segments are built.

use client::logic::rings::RingAnswer;
use client::logic::transfer::{Output, PutId, PutTerms, SourceBlock, Transfer, TransferError};
use node::logic::network::{NetworkEffect, NetworkEvent};
use node::logic::pace::{FRAMES_PER_S, paced};
use proto::ids::{BlockId, FileId};
use proto::messages::node::RingQuery;
use proto::status::BlockKind;
use proto::time::{Duration, Instant};

use super::balancers::LINKS_END;
use super::patience::Wait;
use super::results::Lane;

/// The links to storage nodes, one for each possible member of a ring.
const LINKS: std::ops::Range<u32> = LINKS_END..LINKS_END + proto::limits::RING_MEMBERS as u32;

/// How long a ring query may go unanswered before it is repeated.
const RING_TIMEOUT: Duration = Duration::from_millis(1_000);

/// The delay before retrying a failed upload. The transfer has already retried for a long time.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// A segment to be stored: a file of one block.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewSegment {
    /// The UUID, computed from the content.
    pub file: FileId,
    pub content: Vec<u8>,
    /// Its owner, and the highest number of replicas that one of its jobs needs.
    pub lane: Lane,
}

/// The kind of a segment. One of each kind can be in flight, so that outcomes never wait for less
/// urgent accounting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum SegmentKind {
    /// The accounting of tasks without outputs.
    Accounting,
    /// The outputs of tasks, with their accounting.
    Outputs(Lane),
}

/// A segment that is not durable yet.
#[derive(Debug)]
struct Pending {
    kind: SegmentKind,
    segment: NewSegment,
    /// The running upload; `None` while waiting for a retry.
    put: Option<PutId>,
    /// The time of the next retry.
    again_at: Instant,
    /// Its last failure.
    trouble: Option<Wait>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum UploadResult {
    /// The segment is durable on all its replicas, with at least this stamp.
    Durable(SegmentKind, u64, NewSegment),
    /// The upload failed with this message and will be retried.
    Failed(String),
}

/// The segments in flight and the links to the storage nodes.
#[derive(Debug)]
pub(super) struct SegmentUploads {
    transfer: Transfer,
    /// At most one of each kind.
    pending: Vec<Pending>,
    /// The time to ask a master for the ring; `None` if the ring is not needed.
    ask_at: Option<Instant>,
    ring_timeout: Duration,
}

impl SegmentUploads {
    pub(super) fn new() -> SegmentUploads {
        let mut transfer = Transfer::new(LINKS);
        // Each segment holds the times of its tasks.
        transfer.expect_new_blocks();
        SegmentUploads { transfer, pending: Vec::new(), ask_at: None, ring_timeout: RING_TIMEOUT }
    }

    pub(super) fn set_worker_count(&mut self, worker_count: u64) {
        self.transfer.set_worker_count(worker_count);
        self.ring_timeout = paced(RING_TIMEOUT, worker_count, FRAMES_PER_S);
    }

    /// Starts to upload a segment. No other segment of this kind may be in flight.
    pub(super) fn store(
        &mut self,
        now: Instant,
        kind: SegmentKind,
        segment: NewSegment,
        network: &mut Vec<NetworkEffect>,
    ) {
        self.pending.push(Pending { kind, segment, put: None, again_at: now, trouble: None });
        self.begin(now, network);
    }

    /// Gives up the segments of the selected kinds.
    pub(super) fn abandon(&mut self, is_selected: impl Fn(SegmentKind) -> bool) {
        let abandoned = self.pending.extract_if(.., |pending| is_selected(pending.kind));
        abandoned.filter_map(|it| it.put).for_each(|put| self.transfer.cancel_put(put));
    }

    /// Starts the uploads that are due.
    fn begin(&mut self, now: Instant, network: &mut Vec<NetworkEffect>) {
        for pending in &mut self.pending {
            if pending.put.is_some() || now < pending.again_at {
                continue;
            }
            // A file of one block has the same UUID as its block.
            let source = SourceBlock {
                block: BlockId(pending.segment.file.0),
                kind: BlockKind::Content,
                length: pending.segment.content.len() as u64,
            };
            let terms = PutTerms {
                replica_count: pending.segment.lane.replica_count,
                is_only_found: false,
            };
            match self.transfer.put(now, vec![source], terms, network) {
                Ok(put) => pending.put = Some(put),
                Err(_) => pending.again_at = now + RETRY_DELAY,
            }
        }
    }

    /// Returns the bytes of the segments that are not durable yet.
    pub(super) fn bytes(&self) -> usize {
        self.pending.iter().map(|pending| pending.segment.content.len()).sum()
    }

    /// Returns the reason why the last upload of some segment failed, if one did.
    pub(super) fn trouble(&self) -> Option<&str> {
        self.trouble_of(|_| true)
    }

    pub(super) fn trouble_of(&self, is_selected: impl Fn(SegmentKind) -> bool) -> Option<&str> {
        let mut selected = self.pending.iter().filter(|pending| is_selected(pending.kind));
        selected.find_map(|pending| Some(pending.trouble.as_ref()?.reason.as_str()))
    }

    /// Returns true if some segment has failed because storage is full.
    pub(super) fn waits_for_room(&self) -> bool {
        self.pending.iter().flat_map(|pending| &pending.trouble).any(|wait| wait.is_for_room)
    }

    /// Serves the transfer's requests until none is left or an upload finishes. Returns the result
    /// of that upload.
    pub(super) fn take_stored(
        &mut self,
        now: Instant,
        network: &mut Vec<NetworkEffect>,
    ) -> Option<UploadResult> {
        while let Some(output) = self.transfer.next_output() {
            match output {
                Output::FetchRing => self.ask_at = Some(now),
                Output::ReadSource { put, index } => {
                    let pending = self.pending.iter().find(|pending| pending.put == Some(put));
                    let content = match pending {
                        Some(pending) => Ok(pending.segment.content.as_slice()),
                        None => Err("the segment is gone".into()),
                    };
                    self.transfer.source_read(now, put, index, content, network);
                }
                Output::Stored { put, result } => {
                    let at = self.pending.iter().position(|pending| pending.put == Some(put));
                    let Some(at) = at else { continue };
                    let stamp = match result {
                        Ok(report) => report.stamp,
                        Err(error) => {
                            let pending = &mut self.pending[at];
                            (pending.put, pending.again_at) = (None, now + RETRY_DELAY);
                            pending.trouble = Some(Wait {
                                is_for_room: matches!(error, TransferError::DiskFull { .. }),
                                reason: error.to_string(),
                            });
                            return Some(UploadResult::Failed(error.to_string()));
                        }
                    };
                    let Pending { kind, segment, .. } = self.pending.remove(at);
                    return Some(UploadResult::Durable(kind, stamp, segment));
                }
                // This transfer only uploads.
                Output::Opened { .. }
                | Output::Piece { .. }
                | Output::Fetched { .. }
                | Output::ReadFile(_) => {}
            }
        }
        None
    }

    /// Handles a network event. Returns false if it does not concern a storage node.
    pub(super) fn handle(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        network: &mut Vec<NetworkEffect>,
    ) -> bool {
        self.transfer.handle(now, event, network)
    }

    pub(super) fn tick(&mut self, now: Instant, network: &mut Vec<NetworkEffect>) {
        self.begin(now, network);
        // A tick visits every node, and an idle transfer has no requests to time out.
        if !self.transfer.is_idle() {
            self.transfer.tick(now, network);
        }
    }

    /// Returns a ring query for a master, if one is due.
    pub(super) fn ring_query(&mut self, now: Instant) -> Option<RingQuery> {
        if self.ask_at.is_none_or(|at| now < at) {
            return None;
        }
        self.ask_at = Some(now + self.ring_timeout);
        let ring_version = self.transfer.ring().version().0;
        Some(RingQuery { ring_version, ..RingQuery::default() })
    }

    /// Makes a pending ring query due again, because the previous master will not answer it.
    pub(super) fn master_changed(&mut self, now: Instant) {
        self.ask_at = self.ask_at.map(|_| now);
    }

    /// Handles a master's reply to the ring query. `answer` is `None` if the reply is malformed.
    pub(super) fn ring_answered(
        &mut self,
        now: Instant,
        answer: Option<RingAnswer>,
        network: &mut Vec<NetworkEffect>,
    ) {
        if self.ask_at.take().is_some() {
            self.transfer.ring_answered(now, answer, network);
        }
    }

    /// Postpones the ring query after a master refused it.
    pub(super) fn ring_refused(&mut self, again_at: Instant) {
        self.ask_at = self.ask_at.map(|_| again_at);
    }

    /// Returns the time of the next tick. The ring query counts only if a master is connected.
    pub(super) fn next_deadline(&self, now: Instant, has_master: bool) -> Option<Instant> {
        let ask_at = if has_master { self.ask_at } else { None };
        let transfer = match self.transfer.is_idle() {
            true => None,
            false => self.transfer.next_deadline(now),
        };
        let resting = self.pending.iter().filter(|pending| pending.put.is_none());
        let again_at = resting.map(|pending| pending.again_at).min();
        [ask_at, transfer, again_at].into_iter().flatten().min()
    }

    pub(super) fn check_invariants(&self) {
        self.transfer.check_invariants();
        let is_idle = self.pending.iter().all(|pending| pending.put.is_none());
        assert_eq!(self.transfer.is_idle(), is_idle, "transfers of segments only");
        let kinds: Vec<SegmentKind> = self.pending.iter().map(|pending| pending.kind).collect();
        let is_once = |kind| kinds.iter().filter(|&&other| other == kind).count() <= 1;
        assert!(kinds.iter().all(|&kind| is_once(kind)), "two segments of one kind");
    }
}
