//! Follows the demand over the last seconds, and converts it into numbers of workers.

use std::collections::{BTreeMap, VecDeque};

use client::logic::demand::{Demand, TaskSize};
use proto::time::{Duration, Instant};

use super::size::WorkerSize;

/// How long tasks must wait before they count. Workers with free slots take them sooner.
const SETTLING: Duration = Duration::from_secs(3);

/// The time over which the rate of outcomes is measured.
const WINDOW: Duration = Duration::from_secs(30);

/// Tasks that will have started within this time at the present rate are not worth an allocation.
const SOON: Duration = Duration::from_secs(60);

#[derive(Clone, Copy, Debug, Default)]
struct Row {
    lanes: u64,
    waiting_count: u64,
    running_count: u64,
    unfinished_count: u64,
}

/// The recent demand for one size of worker.
#[derive(Debug, Default)]
pub(super) struct Trend {
    /// The tasks that fit, oldest observation first.
    history: VecDeque<(Instant, BTreeMap<TaskSize, Row>)>,
    /// True if the last observation shows that a task of a size that waited has started or ended.
    pub(super) has_progress: bool,
    /// The need of a waiting task that does not fit.
    pub(super) unmet: Option<String>,
}

impl Trend {
    pub(super) fn observe(&mut self, now: Instant, size: &WorkerSize, demand: &[Demand]) {
        let mut rows = BTreeMap::<_, Row>::new();
        self.unmet = None;
        for it in demand {
            match size.lanes(&it.size) {
                Ok(lanes) => {
                    let row = rows.entry(it.size.clone()).or_default();
                    row.lanes = lanes;
                    row.waiting_count += it.waiting_count;
                    row.unfinished_count += it.unfinished_count;
                    row.running_count += it.running_count;
                }
                Err(need) if it.waiting_count > 0 => self.unmet = Some(need),
                Err(_) => {}
            }
        }
        let has_moved = |(size, old): (&TaskSize, &Row)| {
            let new = rows.get(size).copied().unwrap_or_default();
            old.waiting_count > 0
                && (new.running_count > old.running_count
                    || new.unfinished_count < old.unfinished_count)
        };
        self.has_progress =
            self.history.back().is_some_and(|(_, before)| before.iter().any(has_moved));
        self.history.push_back((now, rows));
        self.history.retain(|(at, _)| now.since(*at) <= WINDOW);
    }

    /// Returns the workers that would start all waiting tasks.
    pub(super) fn usable_count(&self) -> u64 {
        self.workers_for(|_, row| row.waiting_count)
    }

    /// Returns the workers that are worth starting.
    pub(super) fn wanted_count(&self, now: Instant) -> u64 {
        self.workers_for(|size, row| {
            // The observations since tasks of this size began to wait, the newest first.
            let waits = self.history.iter().rev().map_while(|(at, rows)| {
                rows.get(size).filter(|it| it.waiting_count > 0).map(|it| (*at, it))
            });
            let waits: Vec<(Instant, &Row)> = waits.collect();
            let Some(since) = waits.last().map(|it| it.0).filter(|it| now.since(*it) >= SETTLING)
            else {
                return 0;
            };
            let ended = |pair: &[(Instant, &Row)]| {
                pair[1].1.unfinished_count.saturating_sub(pair[0].1.unfinished_count)
            };
            // The rate of workers that have left says nothing about the next minute.
            let is_stalled =
                row.running_count == 0 && waits.windows(2).next().is_none_or(|it| ended(it) == 0);
            let ended_count = if is_stalled { 0 } else { waits.windows(2).map(ended).sum() };
            let rate = ended_count as f64 / now.since(since).0 as f64;
            // Tasks that have only just arrived are left for a later round.
            let settled = waits.iter().take_while(|it| now.since(it.0) <= SETTLING);
            let count = settled.map(|it| it.1.waiting_count).fold(row.waiting_count, u64::min);
            if count as f64 > rate * SOON.0 as f64 { count } else { 0 }
        })
    }

    fn workers_for(&self, count: impl Fn(&TaskSize, &Row) -> u64) -> u64 {
        let rows = self.history.back().into_iter().flat_map(|(_, rows)| rows);
        let shares = rows.map(|(size, row)| count(size, row) as f64 / row.lanes as f64);
        shares.sum::<f64>().ceil() as u64
    }
}
