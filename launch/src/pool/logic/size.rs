//! The size of a pool's workers, and the tasks that fit into one.

use std::collections::BTreeMap;
use std::fmt;

use client::logic::demand::TaskSize;
use node::display::{format_bytes, span};
use proto::description::ALL_CPUS;
use proto::time::Duration;

/// The part of an allocation's time that its worker needs to start and to leave.
const OVERHEAD: Duration = Duration::from_secs(60);

/// The size of one worker. Unknown memory or time counts as enough.
#[derive(Clone, Debug, Default)]
pub(crate) struct WorkerSize {
    pub(crate) cpu_count: u32,
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) time: Option<Duration>,
    /// The amount of each resource, or `None` for a label.
    pub(crate) resources: BTreeMap<String, Option<u64>>,
}

impl WorkerSize {
    /// Returns true if a worker fits the first size of such a task, but not its second.
    pub(crate) fn fits_only_first(&self, task: &TaskSize) -> bool {
        self.lanes(task).is_ok()
            && self.memory_bytes.is_some_and(|it| it < task.second_memory_bytes)
    }

    /// Returns how many such tasks a worker runs at a time, or else what a task needs.
    pub(crate) fn lanes(&self, task: &TaskSize) -> Result<u64, String> {
        let fit = |has: u64, needs: u64, words: String| match has.checked_div(needs) {
            Some(0) => Err(words),
            lanes => Ok(lanes.unwrap_or(u64::MAX)),
        };
        let own_milli = u64::from(self.cpu_count) * 1_000;
        let milli = if task.cpu_milli == ALL_CPUS { own_milli } else { task.cpu_milli.into() };
        let memory = format!("{} of memory", format_bytes(task.memory_bytes));
        let mut lanes = fit(own_milli, milli, format!("{} CPUs", milli as f64 / 1e3))?.min(fit(
            self.memory_bytes.unwrap_or(u64::MAX),
            task.memory_bytes,
            memory,
        )?);
        for (name, needs) in &task.resources {
            let has = self.resources.get(name).map_or(0, |it| it.unwrap_or(u64::MAX));
            lanes = lanes.min(fit(has, *needs, format!("{name}={needs}"))?);
        }
        if self.time.is_some_and(|time| task.time.0 > time.0.saturating_sub(OVERHEAD.0)) {
            return Err(format!("{}, and a minute to start", span(task.time)));
        }
        Ok(lanes.min(self.cpu_count.into()))
    }
}

impl fmt::Display for WorkerSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let plural = if self.cpu_count == 1 { "" } else { "s" };
        let mut parts = vec![format!("{} CPU{plural}", self.cpu_count)];
        parts.extend(self.memory_bytes.map(format_bytes));
        parts.extend(self.resources.iter().map(|(name, amount)| match amount {
            Some(amount) => format!("{name}={amount}"),
            None => name.clone(),
        }));
        parts.extend(self.time.map(span));
        f.write_str(&parts.join(", "))
    }
}
