//! Reads the status that a node has published.

use node::status::{BalancerStatus, MasterStatus, NodeStatus, Status, StorageStatus, WorkerStatus};
use proto::status::Role;
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};

/// The status of a node of any tier. All parts are empty if it has not answered.
#[derive(Debug, Default)]
#[expect(missing_docs, reason = "their types say it")]
pub struct Published {
    pub node: NodeStatus,
    pub master: Option<MasterStatus>,
    pub balancer: Option<BalancerStatus>,
    pub worker: Option<WorkerStatus<Map<String, Value>>>,
    pub storage: Option<StorageStatus>,
}

impl Published {
    /// Parses an answer. It is empty until the node has published its first status.
    #[must_use]
    pub fn read(role: Role, json: Option<&str>) -> Published {
        let mut all = Published::default();
        let Some(json) = json.filter(|it| !it.is_empty()) else { return all };
        match role {
            Role::Master => all.master = all.take(json),
            Role::Balancer => all.balancer = all.take(json),
            Role::Worker => all.worker = all.take(json),
            _ => all.storage = all.take(json),
        }
        all
    }

    /// Keeps the fields of every node, and returns those of its tier.
    fn take<T: DeserializeOwned>(&mut self, json: &str) -> Option<T> {
        match serde_json::from_str(json) {
            Ok(Status { tier, node }) => {
                self.node = node;
                Some(tier)
            }
            Err(error) => {
                self.node.faults.push(format!("its status is unreadable: {error}"));
                None
            }
        }
    }

    /// Returns the status of a master that leads.
    pub(crate) fn leader(&self) -> Option<&MasterStatus> {
        self.master.as_ref().filter(|it| it.leads)
    }

    /// Returns the status of a balancer that dispatches.
    pub(crate) fn primary(&self) -> Option<&BalancerStatus> {
        self.balancer.as_ref().filter(|it| it.is_primary)
    }

    /// Returns whether a master votes, if it says so.
    #[must_use]
    pub fn votes(&self) -> Option<bool> {
        self.master.as_ref()?.votes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_status_that_is_there_and_unreadable_is_a_fault() {
        let fault_count = |json| Published::read(Role::Master, json).node.faults.len();
        let all = [None, Some(""), Some(r#"{"newer":1}"#), Some(r#"{"leads":"yes"}"#)];
        assert_eq!(all.map(fault_count), [0, 0, 0, 1]);
    }
}
