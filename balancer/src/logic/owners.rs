//! Shares the slots among owners: their queues of jobs, their weights and their current load.
//!
//! The load counts CPUs. A task that is shorter than the prefetch window counts by the part of the
//! window that it fills, so that a thousand short tasks in a worker's queue are not a thousand CPUs.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use proto::access::OwnerId;
use proto::ids::{JobId, LogIndex};
use proto::messages::owner::{OwnerShares, ShareItem};
use proto::record::Record;
use proto::wire::items_of;

use super::plan::OwnerView;

/// A job's place in its owner's queue: by rank, then by priority, then by age.
pub(super) type Place = (Reverse<(i32, i32)>, LogIndex, JobId);

/// The weights and ranks that the masters of a closed cluster send.
#[derive(Clone, Debug, Default)]
pub(super) struct Shares {
    weights: BTreeMap<u128, i32>,
    ranks: BTreeMap<u128, i32>,
}

impl Shares {
    /// Decodes the `owner_shares` record at the start of `bytes`.
    pub(super) fn read(bytes: &[u8]) -> Option<Shares> {
        let (_, parts) = Record::first(bytes).ok()?.open::<OwnerShares, 2>().ok()?;
        let [weights, ranks] = parts.map(|part| {
            let items = items_of::<ShareItem>(part).unwrap_or_default();
            items.iter().map(|it| (it.subject_uuid.value(), it.value)).collect()
        });
        Some(Shares { weights, ranks })
    }
}

/// An owner with jobs in this group.
#[derive(Clone, Debug, Default)]
struct Owner {
    job_count: usize,
    /// The jobs with dispatchable tasks.
    waiting: BTreeSet<Place>,
    load: u64,
    /// The load that was ever dispatched, divided by the weight. It decides between owners with the
    /// same load, as on a cluster with fewer slots than owners.
    served: f64,
}

/// All owners with jobs in this group.
#[derive(Clone, Debug, Default)]
pub(super) struct Owners {
    owners: BTreeMap<OwnerId, Owner>,
    /// `None` in an open cluster, where everybody may set priorities across owners.
    pub(super) shares: Option<Shares>,
    /// The `served` of the last owner before its last dispatch. An owner who was idle continues
    /// from here, and so cannot save up turns.
    clock: f64,
}

impl Owners {
    /// Returns a job's priority across owners.
    pub(super) fn rank(&self, id: JobId, owner: OwnerId, priority: i32) -> i32 {
        match &self.shares {
            Some(shares) if owner != OwnerId::NONE => shares.ranks.get(&id.0).copied().unwrap_or(0),
            _ => priority,
        }
    }

    fn weight(&self, owner: OwnerId) -> f64 {
        let weight = self.shares.as_ref().and_then(|it| it.weights.get(&owner.0));
        f64::from(weight.map_or(1, |weight| (*weight).max(1)))
    }

    pub(super) fn add_job(&mut self, owner: OwnerId) {
        self.owners.entry(owner).or_default().job_count += 1;
    }

    pub(super) fn remove_job(&mut self, owner: OwnerId) {
        if let Some(known) = self.owners.get_mut(&owner).filter(|it| it.job_count > 1) {
            known.job_count -= 1;
        } else {
            self.owners.remove(&owner);
        }
    }

    /// Replaces a job's place and its part of the load.
    pub(super) fn update(
        &mut self,
        owner: OwnerId,
        old: (Option<Place>, u64),
        new: (Option<Place>, u64),
    ) {
        let Some(known) = self.owners.get_mut(&owner) else { return };
        known.load = known.load.wrapping_sub(old.1).wrapping_add(new.1);
        if old.0 != new.0 {
            if known.waiting.is_empty() {
                known.served = known.served.max(self.clock);
            }
            old.0.iter().for_each(|place| _ = known.waiting.remove(place));
            known.waiting.extend(new.0);
        }
    }

    /// Records a dispatch.
    pub(super) fn serve(&mut self, owner: OwnerId, load: u64) {
        let weight = self.weight(owner);
        if let Some(known) = self.owners.get_mut(&owner) {
            self.clock = self.clock.max(known.served);
            known.served += load as f64 / weight;
        }
    }

    pub(super) fn is_drained(&self) -> bool {
        self.owners.values().all(|owner| owner.waiting.is_empty())
    }

    /// Returns the planner's view of an owner.
    pub(super) fn view(&self, owner: OwnerId) -> OwnerView {
        let (load, served) = self.owners.get(&owner).map_or((0, 0.0), |it| (it.load, it.served));
        let weight = self.weight(owner);
        OwnerView { id: owner, weight, load: load as f64 / weight, served }
    }

    /// Returns the jobs with dispatchable tasks: the first of each owner, then the second of each,
    /// and so on. One owner's thousand jobs therefore hide nobody's.
    pub(super) fn waiting(&self) -> impl Iterator<Item = JobId> {
        let mut owners: Vec<&Owner> =
            self.owners.values().filter(|it| !it.waiting.is_empty()).collect();
        owners.sort_by_key(|it| {
            (it.waiting.first().map(|(Reverse((rank, _)), ..)| Reverse(*rank)), it.load)
        });
        let mut queues: std::collections::VecDeque<_> =
            owners.into_iter().map(|it| it.waiting.iter()).collect();
        std::iter::from_fn(move || {
            loop {
                let mut queue = queues.pop_front()?;
                if let Some((_, _, job)) = queue.next() {
                    queues.push_back(queue);
                    return Some(*job);
                }
            }
        })
    }
}
