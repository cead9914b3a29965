//! The status that each node publishes every second, as one JSON object.
//!
//! Nodes of earlier releases lack some fields, so each has a default. An `Option` is a field whose
//! absence must not read as zero.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// A whole status: the fields of a tier, and those of every node.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Status<T> {
    #[serde(flatten)]
    pub tier: T,
    #[serde(flatten)]
    pub node: NodeStatus,
}

/// What every node says about itself.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeStatus {
    /// The connections and requests that it has refused because of their key.
    pub refused_count: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_free_bytes: Option<u64>,
    /// The same for all nodes on one file system.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk_warning: Option<String>,
    /// The ways in which the node harms work, one sentence each.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<String>,
}

/// The reason why each sick node is sick, by its UUID.
pub type SickNodes = BTreeMap<String, String>;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MasterStatus {
    pub leads: bool,
    pub term: u64,
    pub applied_index: u64,
    pub jobs: usize,
    pub has_room: bool,
    pub deletion_paused: bool,
    /// True if no further task can save a first checkpoint.
    pub checkpoints_full: bool,
    pub votes: Option<bool>,
    /// The storage nodes that it cannot reach.
    pub sick_nodes: SickNodes,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BalancerStatus {
    pub group: u64,
    pub epoch: u64,
    pub is_primary: bool,
    pub job_count: usize,
    pub pending_count: u64,
    pub busy_count: u64,
    pub worker_count: usize,
    pub reachable_count: usize,
    pub slot_count: u32,
    #[serde(rename = "auxiliary_in_step")]
    pub has_auxiliary: bool,
    #[serde(rename = "sick_nodes")]
    pub sick_workers: SickNodes,
}

/// `R` is the map of its named resources.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, bound(deserialize = "R: Default + Deserialize<'de>"))]
pub struct WorkerStatus<R> {
    pub slots: u64,
    pub free_slots: u64,
    pub held_ranges: usize,
    pub waiting_tasks: u64,
    pub ended_tasks: u64,
    pub result_bytes: usize,
    /// The way in which it provides inputs.
    pub inputs: String,
    pub inputs_jobs: usize,
    pub inputs_bytes: u64,
    pub inputs_bytes_limit: u64,
    pub resources: Option<R>,
    /// The way in which it enforces them.
    pub memory_limits: String,
    pub drained: bool,
    /// True if it has reached none of its balancers for some seconds.
    pub cut_off: bool,
    pub explanation: String,
    pub machine: Option<MachineUse>,
    /// The release of its program. Those before 0.4.0 do not say.
    pub version: Option<String>,
}

/// The CPUs and the memory of a worker's machine, and their use by all its processes.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MachineUse {
    pub cpu_count: u64,
    pub busy_cpu_milli: u64,
    pub memory_bytes: u64,
    pub used_memory_bytes: u64,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StorageStatus {
    pub ring_version: u64,
    pub blocks: u64,
    pub block_bytes: u64,
    pub puts: u64,
    pub gets: u64,
    pub get_bytes: u64,
    /// The damaged blocks that it has found since its start.
    pub damaged: u64,
    /// Those of them that await repair.
    pub unrepaired: Option<u64>,
}
