//! The facts about nodes that format 3 adds to the roster: their introductions, and drains.

use imbl::OrdMap;
use node::logic::network::Introduction;
use proto::ids::{LogIndex, NodeId};
use serde::{Deserialize, Serialize};

/// The facts about one node.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct Profile {
    /// The introduction of the last process that registered with one.
    introduction: Introduction,
    /// The reason for the drain, or `None` if the worker takes tasks.
    drain: Option<String>,
    /// The log index of the last drain or resume.
    drain_index: LogIndex,
}

/// The profiles of the nodes in the roster. Part of the replicated state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Profiles {
    #[serde(deserialize_with = "super::maps::read")]
    profiles: OrdMap<NodeId, Profile>,
    /// The log index of the last drain or resume of any worker.
    pub(super) last_drain: LogIndex,
}

impl Profiles {
    /// Returns a node's introduction, or `None` if its program is too old to give one.
    pub(super) fn introduction(&self, node: NodeId) -> Option<&Introduction> {
        self.profiles.get(&node).map(|it| &it.introduction).filter(|it| it.start != 0)
    }

    /// Returns true for a worker whose data folder is removed when it stops.
    pub(super) fn is_temporary(&self, node: NodeId) -> bool {
        self.introduction(node).is_some_and(|it| it.is_temporary)
    }

    /// Returns the reason why a worker is drained, or `None` if it takes tasks.
    pub(super) fn drain(&self, node: NodeId) -> Option<&str> {
        self.profiles.get(&node)?.drain.as_deref()
    }

    pub(super) fn drained_or_resumed_after(&self, index: LogIndex) -> impl Iterator<Item = NodeId> {
        self.profiles.iter().filter(move |(_, it)| it.drain_index > index).map(|(node, _)| *node)
    }

    pub(super) fn introduce(&mut self, node: NodeId, introduction: Introduction) {
        self.profiles.entry(node).or_default().introduction = introduction;
    }

    pub(super) fn set_drain(&mut self, node: NodeId, drain: Option<String>, index: LogIndex) {
        let profile = self.profiles.entry(node).or_default();
        (profile.drain, profile.drain_index, self.last_drain) = (drain, index, index);
    }

    pub(super) fn forget(&mut self, node: NodeId) {
        self.profiles.remove(&node);
    }
}
