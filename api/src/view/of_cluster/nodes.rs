//! The roster, with each node's responsiveness.

use schemars::JsonSchema;
use serde::Serialize;
use serde_json::{Map, Value};
use uuid::Uuid;

use super::ring::report_if_quick;
use super::status::Published;
use crate::blocking::Cluster;
use crate::error::{Error, ErrorKind, Result};
use crate::view::text::plain_text;
use crate::view::words::{InputWay, RingState, Tier};

/// A node of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct Node {
    /// The node's UUID.
    pub node: Uuid,
    /// Its name; empty for a node that has not started since release 0.2.0.
    pub name: String,
    /// The reason why a worker is drained, unless it takes tasks.
    pub drained: Option<String>,
    /// The kind of the node.
    pub tier: Tier,
    /// True for the leading master and for a primary balancer.
    pub leads: bool,
    /// True if it responded to this request.
    pub answers: bool,
    /// Its address for other nodes and clients.
    pub address: String,
    /// The address on which it publishes telemetry.
    pub telemetry: String,
    /// The number of its starts.
    pub incarnation: u64,
    /// The balancer group of a balancer or worker.
    pub group: u64,
    /// The number of tasks that a worker runs at a time.
    pub slots: u32,
    /// The slots in use, of a worker that responds.
    pub busy_slots: Option<u64>,
    /// Its failure zone.
    pub zone: String,
    /// Its machine, the same for all nodes there; unknown for masters.
    pub machine: Option<Uuid>,
    /// A storage node's state in the ring, if a master leads.
    pub ring: Option<RingState>,
    /// The way in which a worker that responds provides inputs; `materialised` means fully fetched.
    pub inputs: Option<InputWay>,
    /// The named resources of a worker that responds.
    pub resources: Option<Map<String, Value>>,
    /// The CPUs of the machine of a worker that responds.
    pub cpus: Option<u64>,
    /// Those that all its processes have kept busy in the last seconds, in thousandths.
    pub busy_cpu_milli: Option<u64>,
    /// The memory of that machine.
    pub memory_bytes: Option<u64>,
    /// The part of it that is not available.
    pub used_memory_bytes: Option<u64>,
}

/// # Nodes
impl Cluster {
    /// Lists the nodes, by tier and address.
    pub fn nodes(&self) -> Result<Vec<Node>> {
        let roster = self.client().roster()?;
        let statuses = self.client().recent_statuses(&roster.nodes)?;
        let ring = report_if_quick(self.client());
        let nodes = roster.nodes.iter().zip(statuses).map(|(node, status)| {
            let profile = roster.profile(node.node);
            let answers = status.is_some();
            let worker = Published::read(node.role, status.as_deref()).worker;
            let machine = worker.as_ref().and_then(|it| it.machine);
            Node {
                cpus: machine.map(|it| it.cpu_count),
                busy_cpu_milli: machine.map(|it| it.busy_cpu_milli),
                memory_bytes: machine.map(|it| it.memory_bytes),
                used_memory_bytes: machine.map(|it| it.used_memory_bytes),
                node: node.node.to_uuid(),
                name: profile.name.clone(),
                drained: profile.drain.clone(),
                tier: Tier::of(node.role),
                leads: node.leads,
                answers,
                address: node.plain_address().to_owned(),
                telemetry: node.telemetry_address.clone(),
                incarnation: node.incarnation.0,
                group: node.group,
                slots: node.slot_count,
                busy_slots: worker.as_ref().map(|it| it.slots.saturating_sub(it.free_slots)),
                zone: node.zone.clone(),
                machine: (!node.machine.is_nil()).then(|| node.machine.to_uuid()),
                ring: ring
                    .as_ref()
                    .and_then(|it| it.node(node.node))
                    .map(|it| RingState::of(it.state)),
                inputs: worker
                    .as_ref()
                    .and_then(|it| serde_json::from_value((*it.inputs).into()).ok()),
                resources: worker.and_then(|it| it.resources),
            }
        });
        let mut nodes: Vec<Node> = nodes.collect();
        nodes.sort_by_cached_key(|it| (it.tier.name(), it.address.clone()));
        Ok(nodes)
    }

    /// Returns the last 200 lines that a node has logged since its start, as plain text.
    pub fn node_log(&self, node: Uuid) -> Result<String> {
        let roster = self.client().roster()?;
        let found = roster.nodes.iter().find(|it| it.node.to_uuid() == node);
        let found = found
            .ok_or_else(|| Error::new(ErrorKind::NotFound, format!("there is no node {node}")))?;
        let failed = |why| {
            Error::new(ErrorKind::Other, format!("{} gives no log: {why}", roster.name(found.node)))
        };
        Ok(plain_text(&self.client().log_of(found)?.map_err(failed)?))
    }
}
