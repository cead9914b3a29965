//! Settings of a worker: what every daemon has, and the table `[worker]`.

use std::collections::BTreeMap;

use node::clock::time_of_day;
use node::config::NodeConfig;
use node::units::duration;
use proto::description::is_resource_name;
use proto::limits::RESOURCES_PER_WORKER;
use proto::time::Duration;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use crate::logic::capacity::{GPU, Resource};

/// All settings of a worker.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub struct Config {
    /// Table `[node]`.
    pub node: NodeConfig,
    /// Table `[worker]`.
    #[serde(default)]
    pub worker: WorkerConfig,
}

/// Processes and threads that a task may have at a time unless told otherwise: more than a program
/// for one machine starts, and few enough for the machine to go on: with 4,096 that never rest, one of
/// two CPUs was not able to end them for minutes.
pub const TASK_PROCESSES: u32 = 1_024;

/// Table `[worker]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkerConfig {
    /// Tasks that it executes at a time; 0 for as many as the machine has CPUs.
    pub slots: u32,
    /// Thousandths of a CPU that tasks may use together; 0 for 1,000 for each slot.
    pub cpu_milli: u64,
    /// Bytes of memory that tasks may use together; 0 for what the machine has.
    pub memory_bytes: u64,
    /// Processes and threads that a task may have at a time; 0 for [`TASK_PROCESSES`].
    pub task_processes: u32,
    /// Who tasks run as where the worker is root: a name or number; empty for `nobody`. A worker that
    /// is not root runs them as itself.
    pub user: String,
    /// How tasks see their inputs.
    pub inputs: InputsWay,
    /// How the mount shows them, where there is one.
    pub mount_way: MountWay,
    /// Bytes that inputs of tasks may take below the data folder, or the mount's cache of them; 0 for
    /// 80 % of what is free at the start.
    pub inputs_bytes: u64,
    /// Its failure zone (a rack, a building); empty where there is only one.
    pub zone: String,
    /// When the worker must be gone: a duration from its start such as `4h`, or a time in UTC such as
    /// `2027-01-31T18:00:00Z`. Empty for the end of its allocation in Slurm or PBS.
    #[serde(deserialize_with = "until")]
    pub until: String,
    /// The worker leaves after this long without a task, such as `10m`. Empty for never.
    #[serde(deserialize_with = "idle_timeout")]
    pub idle_timeout: String,
    /// Table `[worker.resources]`: devices, amounts and labels that tasks may ask for.
    #[serde(deserialize_with = "resources")]
    pub resources: BTreeMap<String, Resource>,
}

impl WorkerConfig {
    /// The time from now to `until`.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let end = humantime::parse_rfc3339_weak(&self.until).ok();
        let end = end.and_then(|end| end.duration_since(std::time::UNIX_EPOCH).ok());
        let left =
            end.map(|end| Duration::from_secs(end.as_secs()).0.saturating_sub(time_of_day().0));
        left.map(Duration).or_else(|| duration(&self.until).ok())
    }
}

fn until<'a, D: Deserializer<'a>>(value: D) -> Result<String, D::Error> {
    let config = WorkerConfig { until: String::deserialize(value)?, ..WorkerConfig::default() };
    if config.until.is_empty() || config.time_left().is_some() {
        return Ok(config.until);
    }
    Err(D::Error::custom("expected a duration such as 4h, or a time such as 2027-01-31T18:00:00Z"))
}

fn idle_timeout<'a, D: Deserializer<'a>>(value: D) -> Result<String, D::Error> {
    let text = String::deserialize(value)?;
    match duration(&text) {
        Err(error) if !text.is_empty() => Err(D::Error::custom(error)),
        _ => Ok(text),
    }
}

fn resources<'a, D: Deserializer<'a>>(table: D) -> Result<BTreeMap<String, Resource>, D::Error> {
    let resources = BTreeMap::<String, Resource>::deserialize(table)?;
    let others = RESOURCES_PER_WORKER - 1;
    if resources.keys().filter(|name| *name != GPU).count() > others {
        return Err(D::Error::custom(format!("a worker has at most {others} resources and {GPU}")));
    }
    let is_device = |device: &String| !device.is_empty() && !device.contains([',', '\0']);
    for (name, resource) in &resources {
        let problem = match resource {
            _ if !is_resource_name(name) => "needs a name of letters, digits and - _ . /",
            Resource::Devices(devices) if !devices.iter().all(is_device) => {
                "needs one entry for each device, as in [\"0\", \"1\"]"
            }
            Resource::Label(true) if name == GPU => "needs a list of devices or their number",
            _ => continue,
        };
        return Err(D::Error::custom(format!("the resource {name:?} {problem}")));
    }
    Ok(resources)
}

/// How tasks see their inputs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum InputsWay {
    /// Through a mount where one can be had, else materialised.
    #[default]
    Auto,
    /// Through a mount, of which only what is read is fetched; without one, the worker does not
    /// start.
    Mount,
    /// As files that are fetched as a whole before a job's first task starts.
    Materialise,
}

/// How a mount shows the inputs of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MountWay {
    /// As EROFS where the kernel and the worker's rights allow it, else by the plain way.
    #[default]
    Auto,
    /// As EROFS; where that is not possible, the worker does not start.
    Erofs,
    /// By the connection that answers every question itself.
    Plain,
}
