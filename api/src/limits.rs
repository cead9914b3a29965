//! The resources and limits of a job's tasks.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::description::{ALL_CPUS, JobDescription, Options};

use crate::error::{Error, Result};

/// The resources and limits of tasks, for a [`Command`](crate::Command) or a
/// [`Retry`](crate::Retry). A limit that you do not set keeps its value.
///
/// ```
/// let mut limits = remuda::Limits::new();
/// limits.cpus(4.0).memory(8 << 30).resource("gpu", 1).at_most(20);
/// ```
#[derive(Clone, Debug, Default)]
pub struct Limits {
    /// In thousandths. 0 stands for a number that is out of range.
    pub(crate) cpu_milli: Option<u32>,
    memory_bytes: Option<u64>,
    resources: BTreeMap<String, u64>,
    time_limit: Option<Duration>,
    time_request: Option<Duration>,
    grace: Option<Duration>,
    at_most: Vec<(String, u64)>,
    retries: Option<u32>,
    duplicate_after: Option<u32>,
}

impl Limits {
    /// Creates limits that change nothing.
    #[must_use]
    pub fn new() -> Limits {
        Limits::default()
    }

    /// Sets the CPUs of each task, from 0.001 on. The default is 1.
    pub fn cpus(&mut self, count: f64) -> &mut Limits {
        self.cpu_milli = Some(u32::try_from((count * 1_000.0).round() as i64).unwrap_or(0));
        self
    }

    /// Lets each task have its worker to itself.
    pub fn all_cpus(&mut self) -> &mut Limits {
        self.cpu_milli = Some(ALL_CPUS);
        self
    }

    /// Sets the memory of each task in bytes. A task that takes more is killed.
    pub fn memory(&mut self, bytes: u64) -> &mut Limits {
        self.memory_bytes = Some(bytes);
        self
    }

    /// Lets each task need an amount of a named resource, such as `gpu`.
    pub fn resource(&mut self, name: impl Into<String>, amount: u64) -> &mut Limits {
        self.resources.insert(name.into(), amount);
        self
    }

    /// Sets the time after which an attempt is stopped.
    pub fn time_limit(&mut self, limit: Duration) -> &mut Limits {
        self.time_limit = Some(limit);
        self
    }

    /// Starts a task only on a worker with this much time left. The default is the time limit.
    pub fn time_request(&mut self, time: Duration) -> &mut Limits {
        self.time_request = Some(time);
        self
    }

    /// Sets the time between SIGTERM and SIGKILL. The default is 10 s.
    pub fn grace(&mut self, time: Duration) -> &mut Limits {
        self.grace = Some(time);
        self
    }

    /// Runs at most this many tasks of the job at once.
    pub fn at_most(&mut self, count: u64) -> &mut Limits {
        self.at_most_named("", count)
    }

    /// Runs at most this many tasks at once, of all jobs that use this name.
    pub fn at_most_named(&mut self, name: impl Into<String>, count: u64) -> &mut Limits {
        let name = name.into();
        self.at_most.retain(|(known, _)| *known != name);
        self.at_most.push((name, count));
        self
    }

    /// Runs a failed task again, up to this many times. The default is 0.
    pub fn retries(&mut self, count: u32) -> &mut Limits {
        self.retries = Some(count);
        self
    }

    /// Gives a task a second attempt on an idle worker when it has run `factor` times as long as the
    /// job's median. The first outcome counts. The default is 0, for never.
    pub fn duplicate_after(&mut self, factor: u32) -> &mut Limits {
        self.duplicate_after = Some(factor);
        self
    }

    /// Takes over the limits that are set in `newer`.
    pub(crate) fn merge(&mut self, newer: &Limits) {
        self.cpu_milli = newer.cpu_milli.or(self.cpu_milli);
        self.memory_bytes = newer.memory_bytes.or(self.memory_bytes);
        self.resources.extend(newer.resources.clone());
        self.time_limit = newer.time_limit.or(self.time_limit);
        self.time_request = newer.time_request.or(self.time_request);
        self.grace = newer.grace.or(self.grace);
        self.retries = newer.retries.or(self.retries);
        self.duplicate_after = newer.duplicate_after.or(self.duplicate_after);
        for (name, count) in &newer.at_most {
            self.at_most_named(name, *count);
        }
    }

    /// Fails for values that the masters would read as "no limit".
    pub(crate) fn check(&self) -> Result<()> {
        if self.cpu_milli == Some(0) {
            return Err(Error::invalid("a task takes from 0.001 to 4,000,000 CPUs"));
        } else if self.memory_bytes == Some(0) {
            return Err(Error::invalid("a memory limit is at least 1 byte"));
        }
        Ok(())
    }

    pub(crate) fn apply(&self, job: &mut JobDescription, options: &mut Options) {
        let micros = |span: Option<Duration>| span.map(proto::time::Duration::from_std);
        job.cpu_milli = self.cpu_milli.unwrap_or(job.cpu_milli);
        job.memory_bytes = self.memory_bytes.unwrap_or(job.memory_bytes);
        job.resources.extend(self.resources.clone());
        job.time_limit = micros(self.time_limit).or(job.time_limit);
        job.retries = self.retries.unwrap_or(job.retries);
        options.time_request = micros(self.time_request).or(options.time_request);
        options.grace = micros(self.grace).or(options.grace);
        options.duplicate_after = self.duplicate_after.unwrap_or(options.duplicate_after);
        options.at_most.retain(|(name, _)| self.at_most.iter().all(|(new, _)| new != name));
        options.at_most.extend(self.at_most.iter().cloned());
    }
}
