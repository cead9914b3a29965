//! Prints the figures of a benchmark as text or JSON.

use proto::time::Duration;
use schemars::JsonSchema;
use serde::Serialize;
use terminal::failure::Failure;
use terminal::output;

/// One result, as it is printed.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
pub struct Line {
    /// The name of the benchmark.
    pub(super) bench: &'static str,
    /// The name of the figure.
    pub(super) metric: &'static str,
    /// The figure itself.
    pub(super) value: f64,
    /// Its unit.
    unit: &'static str,
    #[serde(flatten)]
    limit: Option<Limit>,
    #[serde(flatten)]
    spread: Option<Spread>,
    /// The number of masters, if the benchmark runs with several numbers of them.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "u32")]
    pub(super) masters: Option<u32>,
}

/// The limit that was measured in the same run.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
struct Limit {
    /// The maximum that this machine can reach, measured in the same run.
    limit: f64,
    /// The name of that limit.
    limit_name: &'static str,
    /// The value divided by the limit.
    ratio: f64,
}

/// The upper tail of the measured values.
#[derive(Clone, Debug, PartialEq, Serialize, JsonSchema)]
struct Spread {
    /// The 95th percentile. If it is present, `value` is the median.
    pub(super) p95: f64,
    /// The largest value.
    pub(super) max: f64,
}

impl Line {
    pub(super) fn new(
        bench: &'static str,
        metric: &'static str,
        value: f64,
        unit: &'static str,
    ) -> Line {
        let value = rounded(value);
        Line { bench, metric, value, unit, limit: None, spread: None, masters: None }
    }

    pub(super) fn beside(self, limit: f64, limit_name: &'static str) -> Line {
        let ratio = rounded(self.value / limit);
        Line { limit: Some(Limit { limit: rounded(limit), limit_name, ratio }), ..self }
    }

    pub(super) fn up_to(self, p95: f64, max: f64) -> Line {
        Line { spread: Some(Spread { p95: rounded(p95), max: rounded(max) }), ..self }
    }

    pub(super) fn text(&self) -> String {
        let figure = format!("{}.{}", self.bench, self.metric);
        let mut text = format!("{figure:28} {:>14} {}", self.value, self.unit);
        if let Some(masters) = self.masters {
            text += &format!(" with {masters} masters");
        }
        if let Some(Spread { p95, max }) = &self.spread {
            text += &format!("  (p95 {p95}, max {max})");
        }
        match &self.limit {
            Some(Limit { limit, limit_name, ratio }) => {
                format!("{text}  ({ratio} of {limit}: {limit_name})")
            }
            None => text,
        }
    }
}

/// Rounds to three decimal places, which is already more than any run reproduces.
fn rounded(value: f64) -> f64 {
    (value * 1e3).round() / 1e3
}

pub(super) fn mib(bytes: u64) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

pub(super) fn ms(time: Duration) -> f64 {
    time.as_micros() as f64 / 1e3
}

/// Returns the `share` quantile of the sorted times.
pub(super) fn quantile(sorted: &[Duration], share: f64) -> Option<Duration> {
    let last = sorted.len().checked_sub(1)?;
    sorted.get((last as f64 * share).round() as usize).copied()
}

/// A printer of results, as text or JSON.
#[derive(Clone, Copy, Debug)]
pub(super) struct Printer {
    pub(super) json: bool,
    /// The number of masters, if the benchmark runs with several numbers of them.
    pub(super) masters: Option<u32>,
}

impl Printer {
    pub(super) fn line(self, line: &Line) -> Result<(), Failure> {
        let line = Line { masters: self.masters, ..line.clone() };
        if self.json {
            output::json::print(&line)
        } else {
            output::print(&format!("{}\n", line.text()))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::time::Duration;

    #[test]
    fn a_figure_is_one_line_of_json() {
        let line = Line::new("noop", "tasks_per_s", 1_234.567_8, "tasks/s");
        let json = serde_json::to_string(&line).unwrap();
        let plain = r#"{"bench":"noop","metric":"tasks_per_s","value":1234.568,"unit":"tasks/s"}"#;
        assert_eq!(json, plain);
        let line = Line::new("latency", "p50_ms", 2.0, "ms").beside(0.8, "the least there can be");
        assert_eq!(
            serde_json::to_string(&line).unwrap(),
            r#"{"bench":"latency","metric":"p50_ms","value":2.0,"unit":"ms","limit":0.8,"limit_name":"the least there can be","ratio":2.5}"#
        );
        assert!(line.text().contains("(2.5 of 0.8: the least"), "{}", line.text());
        let line = Line::new("recover", "worker_ms", 2.0, "ms").up_to(3.0, 4.0);
        let line = Line { masters: Some(5), ..line };
        assert_eq!(
            serde_json::to_string(&line).unwrap(),
            r#"{"bench":"recover","metric":"worker_ms","value":2.0,"unit":"ms","p95":3.0,"max":4.0,"masters":5}"#
        );
        assert!(line.text().ends_with("2 ms with 5 masters  (p95 3, max 4)"), "{}", line.text());
    }

    #[test]
    fn quantiles_are_values_that_occurred() {
        let times: Vec<Duration> = (1..=100).map(Duration).collect();
        assert_eq!(quantile(&times, 0.5), Some(Duration(51)));
        assert_eq!(quantile(&times, 0.99), Some(Duration(99)));
        assert_eq!(quantile(&times, 1.0), Some(Duration(100)));
        assert_eq!(quantile(&[], 0.5), None);
    }
}
