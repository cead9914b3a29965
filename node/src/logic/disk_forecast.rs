//! Predicts when a disk will be full, from one sample of its free space per day.

/// The seconds of a day.
const DAY_S: u64 = 86_400;

/// The number of samples that are kept.
const SAMPLES: usize = 30;

/// The fewest samples for a forecast. One large job must not look like a trend.
const FEWEST_SAMPLES: usize = 4;

/// A disk is announced this many days before it is full.
const WARNING_DAYS: u64 = 30;

/// A disk is also announced when less than this share is free.
const WARNING_PERCENT: u64 = 10;

/// The samples of one disk: the time of day in seconds, and the free bytes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskForecast(pub Vec<(u64, u64)>);

impl DiskForecast {
    /// Adds a sample if the last one is a day old. Returns true if it did.
    pub fn sample(&mut self, time_s: u64, free_bytes: u64) -> bool {
        // Samples from the future are left by a clock that was wrong.
        self.0.retain(|(at, _)| *at <= time_s);
        let is_due = self.0.last().is_none_or(|(at, _)| time_s - at >= DAY_S);
        if is_due {
            self.0.push((time_s, free_bytes));
            self.0.drain(..self.0.len().saturating_sub(SAMPLES));
        }
        is_due
    }

    /// Returns the days until the disk is full, if it is filling. The rate is the median of the
    /// rates between all pairs of samples, so a single jump does not count.
    fn days_left(&self, free_bytes: u64) -> Option<u64> {
        let mut rates: Vec<f64> = Vec::new();
        for (at, (then, free_then)) in self.0.iter().enumerate() {
            let later = self.0[at + 1..].iter().filter(|(time, _)| time > then);
            rates.extend(later.map(|(time, free)| {
                (*free_then as f64 - *free as f64) * DAY_S as f64 / (time - then) as f64
            }));
        }
        rates.sort_by(f64::total_cmp);
        let daily = *rates.get(rates.len().checked_sub(1)? / 2)?;
        (self.0.len() >= FEWEST_SAMPLES && daily > 0.0).then(|| (free_bytes as f64 / daily) as u64)
    }

    /// Returns the warning for an operator, if the disk needs one.
    #[must_use]
    pub fn warning(&self, total_bytes: u64, free_bytes: u64) -> Option<String> {
        let percent = (u128::from(free_bytes) * 100).checked_div(total_bytes.into())?;
        match self.days_left(free_bytes).filter(|days| *days <= WARNING_DAYS) {
            Some(days) => Some(format!("the disk is filling up: full in about {days} days")),
            None if percent < WARNING_PERCENT.into() => {
                Some(format!("the disk is filling up: {percent}% is free"))
            }
            None => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first day with a warning, for a disk of 1,000 bytes.
    fn first_warning(free: impl Fn(u64) -> u64) -> Option<(u64, String)> {
        let mut forecast = DiskForecast::default();
        (0..24 * 200).find_map(|hour| {
            forecast.sample(hour * 3_600, free(hour / 24));
            Some((hour / 24, forecast.warning(1_000, free(hour / 24))?))
        })
    }

    #[test]
    fn a_disk_that_fills_over_months_is_announced_a_month_before() {
        let (day, text) = first_warning(|day| 1_000 - 8 * day).unwrap();
        assert_eq!((day, text.as_str()), (95, "the disk is filling up: full in about 30 days"));
    }

    #[test]
    fn a_single_jump_is_no_trend_and_a_nearly_full_disk_is_announced() {
        assert_eq!(first_warning(|day| if day < 40 { 900 } else { 700 }), None);
        assert_eq!(first_warning(|_| 99).unwrap().1, "the disk is filling up: 9% is free");
    }
}
