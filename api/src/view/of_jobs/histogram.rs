//! Summarises many numbers in little memory.

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Serialize;

/// The statistics of a quantity, in its unit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Statistics {
    /// The total of all values.
    pub sum: u64,
    /// The mean, rounded down.
    pub mean: u64,
    /// The median, accurate to 1 %.
    pub p50: u64,
    /// The 95th percentile, accurate to 1 %.
    pub p95: u64,
    /// The largest value.
    pub max: u64,
}

/// The values of a quantity, in its unit.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Distribution {
    /// The total, the mean and the percentiles.
    pub statistics: Statistics,
    /// The bounds of at most 24 bins, so one more than `counts`. The bins grow in width if the
    /// values are far apart.
    pub bounds: Vec<u64>,
    /// The number of values in each bin.
    pub counts: Vec<u64>,
}

/// A compact histogram that buckets values by their eight most significant bits.
#[derive(Clone, Debug, Default)]
pub(crate) struct Histogram {
    pub(crate) count: u64,
    sum: u64,
    max: u64,
    /// The number of values in each bucket. The key encodes the leading bits and the number of
    /// dropped bits.
    counts: BTreeMap<u64, u64>,
}

impl Histogram {
    /// The number of significant bits after the leading one.
    const DIGITS: u32 = 7;

    pub(crate) fn add(&mut self, value: u64) {
        self.count += 1;
        self.sum = self.sum.saturating_add(value);
        self.max = self.max.max(value);
        *self.counts.entry(Histogram::bucket(value)).or_default() += 1;
    }

    /// Returns a value's bucket. Buckets are ordered like their values.
    fn bucket(value: u64) -> u64 {
        let dropped = (u64::BITS - value.leading_zeros()).saturating_sub(Histogram::DIGITS + 1);
        (u64::from(dropped) << Histogram::DIGITS) + (value >> dropped)
    }

    /// Returns the value in the middle of a bucket.
    fn middle(bucket: u64) -> u64 {
        let dropped = (bucket >> Histogram::DIGITS).saturating_sub(1);
        let digits = bucket - (dropped << Histogram::DIGITS);
        (digits << dropped) + ((1u64 << dropped) >> 1)
    }

    /// Returns the value that `percent` percent of all values do not exceed.
    fn percentile(&self, percent: u64) -> u64 {
        let rank = self.count.saturating_mul(percent).div_ceil(100);
        let mut seen = 0;
        for (&bucket, &count) in &self.counts {
            seen += count;
            if seen >= rank {
                return Histogram::middle(bucket).min(self.max);
            }
        }
        self.max
    }

    pub(crate) fn distribution(&self) -> Distribution {
        const BINS: u32 = 24;
        let value = |bucket: &u64| Histogram::middle(*bucket).min(self.max);
        let least = self.counts.keys().next().map_or(0, value) as f64;
        // Narrower bins would show the gaps between buckets.
        let most = (self.max as f64).max(least * 1.25);
        let bound = |bin: u32| match f64::from(bin) / f64::from(BINS) {
            part if most > 20.0 * (least + 1.0) => {
                (least + 1.0) * ((most + 1.0) / (least + 1.0)).powf(part) - 1.0
            }
            part => least + (most - least) * part,
        };
        let mut bounds: Vec<u64> = (0..=BINS).map(|bin| bound(bin).round() as u64).collect();
        bounds.dedup();
        bounds.resize(bounds.len().max(2), self.max.saturating_add(1));
        let mut counts = vec![0; bounds.len() - 1];
        for (bucket, count) in &self.counts {
            counts[bounds[1..bounds.len() - 1].partition_point(|it| *it <= value(bucket))] += count;
        }
        Distribution { statistics: self.statistics(), bounds, counts }
    }

    pub(crate) fn statistics(&self) -> Statistics {
        Statistics {
            sum: self.sum,
            mean: self.sum.checked_div(self.count).unwrap_or(0),
            p50: self.percentile(50),
            p95: self.percentile(95),
            max: self.max,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_accurate_to_one_percent() {
        for scale in [1, 997, 1_000_003, 1 << 40] {
            let mut spread = Histogram::default();
            (1..=1_000u64).rev().for_each(|value| spread.add(value * scale));
            let figures = spread.statistics();
            assert_eq!((figures.max, figures.sum), (1_000 * scale, 500_500 * scale));
            for (found, wanted) in [(figures.p50, 500 * scale), (figures.p95, 950 * scale)] {
                assert!(found.abs_diff(wanted) <= wanted / 100, "{found} instead of {wanted}");
            }
        }
        let mut spread = Histogram::default();
        assert_eq!(spread.statistics(), Statistics { sum: 0, mean: 0, p50: 0, p95: 0, max: 0 });
        spread.add(u64::MAX);
        assert!(spread.statistics().p50 >= u64::MAX / 100 * 99);
    }

    #[test]
    fn bins_hold_every_value() {
        for values in [&[][..], &[0], &[7, 7], &[0, 1, 2], &[5, 1 << 40, u64::MAX], &[1_000, 1_001]]
        {
            let mut histogram = Histogram::default();
            values.iter().for_each(|it| histogram.add(*it));
            let Distribution { bounds, counts, .. } = histogram.distribution();
            assert_eq!(counts.iter().sum::<u64>(), values.len() as u64);
            assert!(bounds.is_sorted() && bounds.len() == counts.len() + 1, "{bounds:?}");
        }
    }

    #[test]
    fn small_values_are_exact() {
        let exact = (0..256).all(|value| Histogram::middle(Histogram::bucket(value)) == value);
        assert!(exact);
    }
}
