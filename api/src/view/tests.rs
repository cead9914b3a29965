//! The nodes and rings that the tests of views share.

use client::logic::answers::NodeSummary;
use client::logic::rings::{NodeRingReport, RingReport};
use proto::ids::{NodeId, RingVersion};
use proto::messages::node::StorageProgress;
use proto::status::{RingState, Role};
use proto::time::Duration;

pub(super) fn member(number: u128, state: RingState, progress: StorageProgress) -> NodeRingReport {
    let (node, silent) = (NodeId(number), Some(Duration::from_millis(200)));
    NodeRingReport { node, weight: 100, zone: 0, state, silent, removal: None, progress }
}

pub(super) fn report(nodes: Vec<NodeRingReport>) -> RingReport {
    RingReport { version: RingVersion(7), oldest: RingVersion(7), nodes, ..RingReport::default() }
}

pub(super) fn summary(number: u128) -> NodeSummary {
    NodeSummary::new(NodeId(number), Role::Storage, format!("tcp://a:{number}"))
}
