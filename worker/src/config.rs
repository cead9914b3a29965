//! The settings of a worker: those common to all daemons, and the table `[worker]`.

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

/// The default limit on the processes and threads of one task.
///
/// It is more than a single-machine program starts, and low enough to keep the machine responsive.
/// A machine with two CPUs needed minutes to kill 4,096 busy processes.
pub const TASK_PROCESSES: u32 = 1_024;

/// Table `[worker]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(deny_unknown_fields, default)]
pub struct WorkerConfig {
    /// The number of tasks that run at a time; 0 means the number of CPUs.
    pub slots: u32,
    /// The thousandths of a CPU that all tasks together may use; 0 means 1,000 per slot.
    pub cpu_milli: u64,
    /// The bytes of memory that all tasks together may use; 0 means all of the machine's memory.
    pub memory_bytes: u64,
    /// The limit on the processes and threads of one task; 0 means [`TASK_PROCESSES`].
    pub task_processes: u32,
    /// The name or ID of the user that runs tasks if the worker is root; empty means `nobody`. With
    /// members who are no admins, each person has a user ID instead. A worker that is not root runs tasks
    /// as its own user. `owner` prefers the system user that an admin has set for the job's owner.
    pub user: String,
    /// True if tasks get all environment variables of the worker, except Remuda's own.
    pub inherit_env: bool,
    /// True for the child of a `remuda run`. No file can set it.
    #[serde(skip)]
    pub is_attached: bool,
    /// How inputs are provided to tasks.
    pub inputs: InputsWay,
    /// The kind of mount, if inputs are mounted.
    pub mount_way: MountWay,
    /// The bytes that inputs, or the mount's cache, may occupy in the data folder; 0 means 80 % of
    /// the space that is free at startup.
    pub inputs_bytes: u64,
    /// The worker's failure zone, such as a rack or a building; empty if there is only one zone.
    pub zone: String,
    /// The time by which the worker must have exited: a duration from its start such as `4h`, or a
    /// time in UTC such as `2027-01-31T18:00:00Z`. Empty means the end of its Slurm or PBS
    /// allocation.
    #[serde(deserialize_with = "until")]
    pub until: String,
    /// How long the worker stays without a task before it leaves, such as `10m`. Empty means
    /// forever.
    #[serde(deserialize_with = "idle_timeout")]
    pub idle_timeout: String,
    /// True if the worker runs no tasks of users. It only merges results and finds unused files.
    pub upkeep_only: bool,
    /// True if the worker offers no GPUs or other devices, because another worker on its machine
    /// does. A task that requests no GPU sees the same ones as without this setting.
    pub no_devices: bool,
    /// True if transfers without a secret use this machine's rights in S3: its variables, or the role
    /// that a cloud's metadata address gives.
    pub machine_credentials: bool,
    /// The seconds for which a server may be silent in a transfer; 0 means 30.
    pub transfer_timeout_s: u32,
    /// Table `[worker.resources]`: the devices, amounts and labels that tasks can request.
    #[serde(deserialize_with = "resources")]
    pub resources: BTreeMap<String, Resource>,
}

impl WorkerConfig {
    /// Returns the time left until `until`.
    pub(crate) fn time_left(&self) -> Option<Duration> {
        let end = humantime::parse_rfc3339_weak(&self.until).ok();
        let end = end.and_then(|end| end.duration_since(std::time::UNIX_EPOCH).ok());
        let left =
            end.map(|end| Duration::from_secs(end.as_secs()).0.saturating_sub(time_of_day().0));
        // Here `18:00:00` could also be a time of day.
        left.map(Duration)
            .or_else(|| if self.until.contains(':') { None } else { duration(&self.until).ok() })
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

/// How inputs are provided to tasks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum InputsWay {
    /// Mounted if possible, otherwise materialised.
    #[default]
    Auto,
    /// Mounted, so that only the data that tasks read is fetched. The worker does not start if it
    /// cannot mount.
    Mount,
    /// Fetched in full to local files before the job's first task starts.
    Materialise,
}

/// The kind of mount that provides the inputs of a job.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum MountWay {
    /// EROFS if the kernel and the worker's privileges allow it, otherwise a plain mount.
    #[default]
    Auto,
    /// EROFS. The worker does not start if that is not possible.
    Erofs,
    /// A plain FUSE mount, which serves every request itself.
    Plain,
}
