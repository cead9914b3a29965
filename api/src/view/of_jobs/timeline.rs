//! The busy time of each worker, in a fixed number of lanes and bins.

use std::collections::BTreeMap;
use std::ops::Range;

use proto::ids::NodeId;
use proto::segment::AccountingEntry;
use schemars::JsonSchema;
use serde::Serialize;

const LANES: usize = 64;
const BINS: u64 = 256;

/// The times at which workers ran the tasks of a job, by the workers' clocks.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Timeline {
    /// The start of the first bin.
    pub start_unix_us: u64,
    /// The width of each bin.
    pub bin_us: u64,
    /// At most 64 lanes, by name. Further workers share them.
    pub lanes: Vec<Lane>,
}

/// The tasks of one worker, or of several.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Lane {
    /// The name of its first worker.
    pub worker: String,
    /// The number of workers that share it.
    pub workers: usize,
    /// The mean number of running tasks in each of at most 256 bins.
    pub busy: Vec<f32>,
    /// The single tasks, if the job has at most 2,000.
    pub bars: Vec<Bar>,
}

/// The attempt that gave a task its outcome.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Bar {
    /// The task's position in the job.
    pub task: u64,
    /// The start time.
    pub start_unix_us: u64,
    /// The time from its start to its end.
    pub wall_us: u64,
    /// True if the task has failed.
    pub is_failed: bool,
}

/// Collects attempts in any order. Bins double in width until they cover all attempts.
#[derive(Debug, Default)]
pub(crate) struct BusyTime {
    /// A bin lasts 2^`shift` microseconds, and bin N begins at N times that.
    shift: u32,
    pub(crate) span_us: Option<Range<u64>>,
    /// The microseconds of each lane. Bin N is at position N modulo [`BINS`].
    lanes: Vec<[f64; BINS as usize]>,
    /// The order in which the workers appeared. Modulo [`LANES`] it is their lane.
    workers: BTreeMap<NodeId, usize>,
}

impl BusyTime {
    pub(crate) fn add(&mut self, entry: &AccountingEntry) {
        let start = entry.start_unix_us;
        let end = entry.start_unix_us.saturating_add(entry.wall_us);
        let known = self.span_us.clone().unwrap_or(start..end);
        let span = known.start.min(start)..known.end.max(end);
        while (span.end >> self.shift) - (span.start >> self.shift) >= BINS {
            self.widen();
        }
        self.span_us = Some(span);
        let next = self.workers.len();
        let lane = *self.workers.entry(entry.node_uuid.into()).or_insert(next) % LANES;
        self.lanes.resize(self.lanes.len().max(lane + 1), [0.0; BINS as usize]);
        for bin in start >> self.shift..=end >> self.shift {
            let from = bin << self.shift;
            let busy = end.min(from.saturating_add(1 << self.shift)) - start.max(from);
            self.lanes[lane][(bin % BINS) as usize] += busy as f64;
        }
    }

    fn bins(&self) -> impl Iterator<Item = u64> + use<> {
        let shift = self.shift;
        self.span_us.clone().into_iter().flat_map(move |it| it.start >> shift..=it.end >> shift)
    }

    fn widen(&mut self) {
        let bins: Vec<u64> = self.bins().collect();
        for lane in &mut self.lanes {
            let narrow = std::mem::replace(lane, [0.0; BINS as usize]);
            for bin in &bins {
                lane[(bin / 2 % BINS) as usize] += narrow[(bin % BINS) as usize];
            }
        }
        self.shift += 1;
    }

    pub(crate) fn timeline(
        &self,
        name: impl Fn(NodeId) -> String,
        bars: Vec<(NodeId, Bar)>,
    ) -> Timeline {
        let bin_us = 1u64 << self.shift;
        let lane = |busy: &[f64; BINS as usize]| Lane {
            worker: String::new(),
            workers: 0,
            busy: self
                .bins()
                .map(|bin| (busy[(bin % BINS) as usize] / bin_us as f64) as f32)
                .collect(),
            bars: Vec::new(),
        };
        let mut lanes: Vec<Lane> = self.lanes.iter().map(lane).collect();
        for (worker, order) in &self.workers {
            lanes[order % LANES].workers += 1;
            if *order < LANES {
                lanes[*order].worker = name(*worker);
            }
        }
        bars.into_iter()
            .for_each(|(worker, bar)| lanes[self.workers[&worker] % LANES].bars.push(bar));
        lanes.sort_by(|one, other| one.worker.cmp(&other.worker));
        Timeline { start_unix_us: self.bins().next().unwrap_or(0) << self.shift, bin_us, lanes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attempts_in_any_order_give_the_same_timeline_with_all_their_time() {
        let mut entries: Vec<AccountingEntry> = (0..3_000)
            .map(|task: u64| AccountingEntry {
                start_unix_us: 1_700_000_000_000_000 + task * task * 977,
                wall_us: task * 7_919 % 100_000_000,
                node_uuid: NodeId(u128::from(task % 70)).to_wire(),
                ..AccountingEntry::default()
            })
            .collect();
        let mut totals = Vec::new();
        for _ in 0..2 {
            let mut busy = BusyTime::default();
            entries.iter().for_each(|it| busy.add(it));
            let timeline = busy.timeline(|it| it.to_string(), Vec::new());
            assert_eq!(timeline.lanes.iter().map(|it| it.workers).sum::<usize>(), 70);
            let in_bin =
                |bin: u64| busy.lanes.iter().map(|it| it[(bin % BINS) as usize]).sum::<f64>();
            totals.push(busy.bins().map(in_bin).collect::<Vec<f64>>());
            entries.reverse();
        }
        assert_eq!(totals[0], totals[1]);
        assert_eq!(
            totals[0].iter().sum::<f64>(),
            entries.iter().map(|it| it.wall_us as f64).sum::<f64>()
        );
    }
}
