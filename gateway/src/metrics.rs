//! Answers Prometheus. All scrapes share one survey of the cluster, which runs only when they ask.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric, text};
use prometheus_client::metrics::MetricType;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::Registry;
use remuda::blocking::Cluster;
use remuda::view::Metric;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::problem::{Code, Result};

pub(crate) const MEDIA_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// The age up to which a scrape takes a survey without a new one.
const FRESH: Duration = Duration::from_secs(4);

/// The longest wait for a survey. Prometheus gives up after ten seconds.
const SURVEY_TIMEOUT: Duration = Duration::from_secs(8);

/// The age up to which a survey stands in for one that takes longer.
const USABLE: Duration = Duration::from_secs(120);

/// The last survey with the time at which it ended. It is empty if no master answered.
type Survey = Option<(Vec<Metric>, Instant)>;

#[derive(Debug, Default)]
pub(crate) struct Metrics {
    survey: watch::Sender<Survey>,
    surveyor: Arc<tokio::sync::Mutex<()>>,
    /// The number of answers by route and status.
    requests: Mutex<BTreeMap<(&'static str, u16), u64>>,
}

impl Metrics {
    pub(crate) fn count(&self, route: &'static str, status: u16) {
        *self.requests.lock().entry((route, status)).or_default() += 1;
    }

    pub(crate) async fn text(&self, cluster: &Cluster) -> Result<String> {
        let is_fresh = |it: &Survey| it.as_ref().is_some_and(|it| it.1.elapsed() < FRESH);
        if !is_fresh(&self.survey.borrow())
            && let Ok(turn) = self.surveyor.clone().try_lock_owned()
        {
            let cluster = cluster.clone();
            let survey = self.survey.clone();
            let take = move || {
                survey.send_replace(Some((cluster.metrics().unwrap_or_default(), Instant::now())))
            };
            tokio::task::spawn_blocking(move || (take(), turn));
        }
        let _ = timeout(SURVEY_TIMEOUT, self.survey.subscribe().wait_for(is_fresh)).await.is_ok();
        let last = self.survey.borrow().clone().filter(|it| it.1.elapsed() < USABLE);
        let (mut metrics, taken) =
            last.ok_or_else(|| Code::Busy.because("the survey of the cluster has not ended yet"))?;
        let requests = self.requests.lock().clone();
        let requests = requests
            .into_iter()
            .map(|((route, status), count)| ([route.to_owned(), status.to_string()], count));
        metrics.extend([
            Metric::single(
                "reachable",
                "1 if a master has answered",
                u64::from(!metrics.is_empty()),
            ),
            Metric::single(
                "survey_age_seconds",
                "The age of these figures",
                taken.elapsed().as_secs(),
            ),
            Metric::new(
                "http_requests_total",
                "The answers of this server",
                ["route", "status"],
                requests,
            ),
        ]);
        let mut registry = Registry::with_prefix("remuda");
        let mut encoded = String::new();
        registry.register_collector(Box::new(Scrape(metrics)));
        text::encode(&mut encoded, &registry).map_err(|it| Code::Failed.because(it.to_string()))?;
        Ok(encoded)
    }
}

#[derive(Debug)]
struct Scrape(Vec<Metric>);

impl Collector for Scrape {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        for Metric { name, help, series, .. } in &self.0 {
            let counter = name.strip_suffix("_total");
            let kind = if counter.is_some() { MetricType::Counter } else { MetricType::Gauge };
            let mut family =
                encoder.encode_descriptor(counter.unwrap_or(name), help, None, kind)?;
            for (labels, value) in series {
                let encoder = family.encode_family(labels)?;
                match counter {
                    Some(_) => ConstCounter::new(*value).encode(encoder)?,
                    None => ConstGauge::new(i64::try_from(*value).unwrap_or(i64::MAX))
                        .encode(encoder)?,
                }
            }
        }
        Ok(())
    }
}
