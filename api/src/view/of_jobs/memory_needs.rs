//! Finds the two sizes of memory with which a job's tasks would have reserved least.

use std::collections::BTreeMap;

/// The number of tasks and their microseconds, by the limit that they need.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct MemoryNeeds(BTreeMap<u64, (u64, f64)>);

/// Returns a limit that leaves some room above a peak.
pub(crate) fn limit_for(peak_bytes: u64) -> u64 {
    peak_bytes.saturating_add(peak_bytes / 4).max(64 << 20)
}

impl MemoryNeeds {
    pub(crate) fn add(&mut self, peak_bytes: u64, wall_us: u64) {
        // Four steps for each doubling give round numbers.
        let limit = limit_for(peak_bytes).min(1 << 60);
        let (count, time) =
            self.0.entry(limit.next_multiple_of(1 << (limit.ilog2() - 2))).or_default();
        (*count, *time) = (*count + 1, *time + wall_us as f64);
    }

    /// Returns the bytes times microseconds that the tasks reserve. A large one may exceed the first size
    /// only at its end.
    pub(crate) fn reserved(&self, [first, second]: [u64; 2]) -> f64 {
        let bytes = |need: u64| first as f64 + if need > first { second as f64 } else { 0.0 };
        self.0.iter().map(|(need, (_, time))| bytes(*need) * time).sum()
    }

    /// Returns the best pair and the number of tasks above its first size, if that halves what the best
    /// single size reserves.
    pub(crate) fn best_pair(&self) -> Option<([u64; 2], u64)> {
        let second = *self.0.last_key_value()?.0;
        let pairs = self.0.keys().map(|first| [*first, second]);
        let best =
            pairs.min_by(|one, other| self.reserved(*one).total_cmp(&self.reserved(*other)))?;
        let large_count = self.0.range(best[0] + 1..).map(|it| it.1.0).sum();
        (self.reserved(best) * 2.0 < self.reserved([second, 0])).then_some((best, large_count))
    }
}
