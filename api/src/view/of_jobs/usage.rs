//! Summarises the accounting of any number of tasks in little memory.

use std::collections::BTreeMap;
use std::ops::Range;

use client::Roster;
use proto::ids::NodeId;
use proto::segment::AccountingEntry;
use schemars::JsonSchema;
use serde::Serialize;

use super::histogram::{Distribution, Histogram};
use super::memory_needs::MemoryNeeds;
use super::timeline::{Bar, BusyTime, Timeline};

/// The number of slowest and of largest tasks.
const EXTREMES: usize = 20;

/// A worker with fewer tasks is never called slow.
const JUDGED_TASKS: u64 = 20;

/// The time and memory of the tasks that were read.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Usage {
    /// The number of these tasks.
    pub tasks: u64,
    /// True if all stored accounting was read. That of a task can be late or lost.
    pub is_complete: bool,
    /// The run times.
    pub wall_us: Distribution,
    /// The CPUs that each task kept busy, in thousandths. Tasks under a millisecond are left out.
    pub cpu_milli: Distribution,
    /// The peaks of memory.
    pub peak_memory_bytes: Distribution,
    /// The 20 tasks with the longest run times, in microseconds.
    pub slowest: Vec<Extreme>,
    /// The 20 tasks with the highest peaks of memory, in bytes.
    pub largest: Vec<Extreme>,
    /// The tasks of each worker over time.
    pub timeline: Timeline,
    /// A worker whose typical task took more than twice as long as on the others, and the factor.
    #[serde(skip)]
    pub(crate) slow_worker: Option<(String, f64)>,
    #[serde(skip)]
    pub(crate) needs: MemoryNeeds,
}

/// A task with one of the highest values of a quantity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Extreme {
    /// Its position in the job.
    pub task: u64,
    /// Its value.
    pub value: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Tally {
    wall: Histogram,
    cpu: Histogram,
    memory: Histogram,
    slowest: Vec<Extreme>,
    largest: Vec<Extreme>,
    busy: BusyTime,
    needs: MemoryNeeds,
    /// For each worker, the number of tasks and the sum of the logarithms of their run times.
    paces: BTreeMap<NodeId, (u64, f64)>,
}

impl Tally {
    pub(crate) fn add(&mut self, entry: &AccountingEntry) {
        let task = entry.task_index;
        let wall_us = entry.wall_us;
        self.wall.add(wall_us);
        if wall_us >= 1_000 {
            self.cpu.add(entry.cpu_us.saturating_mul(1_000) / wall_us);
        }
        self.memory.add(entry.peak_memory_bytes);
        self.needs.add(entry.peak_memory_bytes, wall_us);
        keep_highest(&mut self.slowest, Extreme { task, value: wall_us });
        keep_highest(&mut self.largest, Extreme { task, value: entry.peak_memory_bytes });
        self.busy.add(entry);
        let (count, logarithms) = self.paces.entry(entry.node_uuid.into()).or_default();
        *count += 1;
        *logarithms += (wall_us.max(1) as f64).ln();
    }

    pub(crate) fn usage(
        &self,
        roster: &Roster,
        bars: Vec<(NodeId, Bar)>,
        is_complete: bool,
    ) -> Usage {
        Usage {
            tasks: self.wall.count,
            is_complete,
            wall_us: self.wall.distribution(),
            cpu_milli: self.cpu.distribution(),
            peak_memory_bytes: self.memory.distribution(),
            needs: self.needs.clone(),
            slowest: self.slowest.clone(),
            largest: self.largest.clone(),
            timeline: self.busy.timeline(|it| roster.name(it), bars),
            slow_worker: self.slow_worker().map(|(worker, factor)| (roster.name(worker), factor)),
        }
    }

    /// Returns the time from the first start to the last end.
    pub(crate) fn span_us(&self) -> Option<Range<u64>> {
        self.busy.span_us.clone()
    }

    /// Returns the part of the tasks that a worker ran, from 0 to 1.
    pub(crate) fn share(&self, roster: &Roster, worker: &str) -> f64 {
        let own = self.paces.iter().filter(|(node, _)| roster.name(**node) == worker);
        own.map(|(_, (count, _))| *count as f64).sum::<f64>() / self.wall.count.max(1) as f64
    }

    /// Compares geometric means, so that a few long tasks do not make their worker look slow.
    fn slow_worker(&self) -> Option<(NodeId, f64)> {
        let all: f64 = self.paces.values().map(|it| it.1).sum();
        let factors = self.paces.iter().filter_map(|(worker, &(count, own))| {
            let other_count = self.wall.count - count;
            let factor = (own / count as f64 - (all - own) / other_count as f64).exp();
            (count.min(other_count) >= JUDGED_TASKS && factor > 2.0).then_some((*worker, factor))
        });
        factors.max_by(|one, other| one.1.total_cmp(&other.1))
    }
}

fn keep_highest(highest: &mut Vec<Extreme>, new: Extreme) {
    if highest.get(EXTREMES - 1).is_none_or(|least| least.value < new.value) {
        highest.insert(highest.partition_point(|it| it.value >= new.value), new);
        highest.truncate(EXTREMES);
    }
}
