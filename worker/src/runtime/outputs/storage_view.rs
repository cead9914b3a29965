//! What a worker knows about storage: its free space, who can reach it, and which outputs wait for it.

use std::collections::BTreeMap;
use std::sync::Arc;

use client::Client;
use client::logic::answers::NodeSummary;
use client::logic::rings::{NodeRingReport, RingReport};
use client::logic::transfer::SourceBlock;
use node::clock::Clock;
use parking_lot::{Mutex, MutexGuard};
use proto::ids::BlockId;
use proto::status::Role;
use proto::time::{Duration, Instant};

use super::room_claim::{Claim, REPORT_DELAY};
use crate::logic::AttemptId;
use crate::logic::patience::{Need, Wait};
use crate::runtime::cancel::Cancel;

/// How long the leader's report on the ring is used. Storage nodes report once a second.
const REPORT_AGE: Duration = Duration::from_secs(2);

/// Outputs can be stored without the masters, so a question to them must not take long.
const MASTER_TIMEOUT: Duration = Duration::from_secs(1);

/// A storage node that the leader has heard from within this time is alive.
const HEARD_WITHIN: Duration = Duration::from_secs(5);

/// Outputs need no claim if storage has room for so many of their size.
const AMPLE: u64 = 256;

#[derive(Debug)]
pub(crate) struct StorageView {
    pub(crate) clock: Clock,
    pub(crate) client: Client,
    report: Mutex<CachedReport>,
    waits: Mutex<BTreeMap<AttemptId, Wait>>,
}

#[derive(Debug, Default)]
struct CachedReport {
    /// `None` if the masters are away, or too old to answer a worker.
    report: Option<Arc<RingReport>>,
    until: Instant,
}

/// The space for the outputs of one job.
struct Room {
    free_bytes: Vec<u64>,
    replicas: usize,
}

impl Room {
    /// Returns the free bytes of each node after replicas of this size have come.
    fn free_after(&self, bytes: u64) -> Vec<u64> {
        let share = bytes.checked_div(self.free_bytes.len() as u64).unwrap_or(0);
        self.free_bytes.iter().map(|free| free.saturating_sub(share)).collect()
    }
}

impl StorageView {
    pub(crate) fn new(clock: Clock, client: &Client) -> StorageView {
        let mut client = client.with_replicas(0);
        client.set_timeout(MASTER_TIMEOUT);
        StorageView { clock, client, report: Mutex::default(), waits: Mutex::default() }
    }

    /// Returns the attempts whose outputs wait.
    pub(crate) fn waits(&self) -> MutexGuard<'_, BTreeMap<AttemptId, Wait>> {
        self.waits.lock()
    }

    /// Returns false if outputs of this size are known to need much of the free space.
    pub(crate) fn has_ample_room(&self, bytes: u64, replica_count: u8) -> bool {
        self.room(replica_count)
            .is_none_or(|room| Need::of(bytes * AMPLE, room.replicas).fits(&room.free_bytes))
    }

    /// Claims room for blocks. Returns no claim if the room is unknown, and fails with the bytes of the
    /// missing replicas if it is too small.
    pub(crate) fn claim_room<'a>(
        &self,
        blocks: impl Iterator<Item = &'a SourceBlock>,
        replica_count: u8,
        cancel: &Cancel,
    ) -> Result<Option<Claim>, u64> {
        let Some(Room { replicas, free_bytes }) = self.room(replica_count) else { return Ok(None) };
        let lengths: BTreeMap<BlockId, u64> =
            blocks.map(|source| (source.block, source.length)).collect();
        let bytes = lengths.values().sum();
        let fits = |bytes| Need::of(bytes, replicas).fits(&free_bytes);
        if fits(bytes) && !fits(bytes * (replicas as u64 + 1)) {
            // Storage may share this worker's disk, and not have reported yet what the task has written to it.
            cancel.wait(self.clock, self.clock.now() + REPORT_DELAY);
        }
        if let Some(claim) = self.try_claim(Need::of(bytes, replicas), replica_count, cancel) {
            return Ok(Some(claim));
        }
        // Storage may have some of the blocks already.
        let Ok(found) = self.client.count_replicas(&Vec::from_iter(lengths.keys().copied())) else {
            return Ok(None);
        };
        let mut need = Need::default();
        for (length, found) in lengths.into_values().zip(found) {
            need.add(length, replicas.saturating_sub(found.into()));
        }
        self.try_claim(need, replica_count, cancel).map(Some).ok_or(need.replica_bytes)
    }

    fn try_claim(&self, need: Need, replica_count: u8, cancel: &Cancel) -> Option<Claim> {
        let fits_after =
            |bytes| self.room(replica_count).is_none_or(|room| need.fits(&room.free_after(bytes)));
        // Outputs that cannot fit must not keep others waiting.
        let mut claim = fits_after(0)
            .then(|| Claim::new(&self.client, need.replica_bytes, self.clock.now()))?;
        // An upload that has just ended counts twice, in its claim and in the free space.
        let until = self.clock.now() + REPORT_DELAY + REPORT_AGE;
        while !fits_after(claim.earlier_bytes) {
            if !fits_after(0) || until < self.clock.now() || cancel.is_cancelled() {
                return None;
            }
            cancel.wait(self.clock, self.clock.now() + REPORT_AGE);
            claim.renew(self.clock.now());
        }
        claim.is_used = true;
        Some(claim)
    }

    /// Returns true if the leader hears all storage nodes, this worker does not, and there are others.
    pub(crate) fn is_cut_off(&self) -> bool {
        let Some(report) = self.report() else { return false };
        let Ok(roster) = self.client.roster() else { return false };
        let takes_tasks = |node: &&NodeSummary| {
            node.role == Role::Worker
                && node.slot_count > 0
                && roster.profile(node.node).drain.is_none()
        };

        let worker_count = roster.nodes.iter().filter(takes_tasks).count();
        worker_count >= 2
            && members(&report).all(is_heard)
            && self.do_all_answer(&report, roster.nodes) == Some(false)
    }

    /// Returns true if the masters and all storage nodes answer this worker.
    pub(crate) fn is_back(&self) -> bool {
        let Some(report) = self.report() else { return false };
        // The leader's word is at hand, while a question to a dead node takes seconds.
        members(&report).all(is_heard)
            && self
                .client
                .nodes()
                .is_ok_and(|nodes| self.do_all_answer(&report, nodes) == Some(true))
    }

    fn do_all_answer(&self, report: &RingReport, nodes: Vec<NodeSummary>) -> Option<bool> {
        let is_member = |node: &NodeSummary| members(report).any(|member| member.node == node.node);
        let storage: Vec<NodeSummary> = nodes.into_iter().filter(is_member).collect();
        let answers = self.client.answering(&storage).ok()?;
        Some(!answers.contains(&false))
    }

    fn room(&self, replica_count: u8) -> Option<Room> {
        let report = self.report()?;
        // A node that has not reported yet may have any room.
        let free = |node: &NodeRingReport| {
            if node.progress.total_bytes == 0 { u64::MAX } else { node.progress.free_bytes }
        };
        let free_bytes: Vec<u64> = members(&report).map(free).collect();
        let wanted = if replica_count == 0 { report.replica_count } else { replica_count.into() };
        let replicas = free_bytes.len().min(wanted as usize);
        Some(Room { free_bytes, replicas })
    }

    fn report(&self) -> Option<Arc<RingReport>> {
        // The lock stays, so that all slots share one request.
        let mut cached = self.report.lock();
        if cached.until <= self.clock.now() {
            cached.report = self.client.ring_status().ok().map(Arc::new);
            cached.until = self.clock.now() + REPORT_AGE;
        }
        cached.report.clone()
    }
}

fn is_heard(node: &NodeRingReport) -> bool {
    node.silent.is_some_and(|time| time < HEARD_WITHIN)
}

fn members(report: &RingReport) -> impl Iterator<Item = &NodeRingReport> {
    report.nodes.iter().filter(|node| node.weight > 0)
}
