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
pub(crate) struct Profiles {
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    profiles: OrdMap<NodeId, Profile>,
    /// The log index of the last drain or resume of any worker.
    pub(crate) last_drain: LogIndex,
}

impl Profiles {
    /// Returns a node's introduction, or `None` if its program is too old to give one.
    pub(crate) fn introduction(&self, node: NodeId) -> Option<&Introduction> {
        self.profiles.get(&node).map(|it| &it.introduction).filter(|it| it.start != 0)
    }

    /// Returns true for a worker whose data folder is removed when it stops.
    pub(crate) fn is_temporary(&self, node: NodeId) -> bool {
        self.introduction(node).is_some_and(|it| it.is_temporary)
    }

    pub(crate) fn temporary(&self) -> impl Iterator<Item = NodeId> {
        self.profiles.iter().filter(|(_, it)| it.introduction.is_temporary).map(|(node, _)| *node)
    }

    /// Returns the reason why a worker is drained, or `None` if it takes tasks.
    pub(crate) fn drain(&self, node: NodeId) -> Option<&str> {
        self.profiles.get(&node)?.drain.as_deref()
    }

    pub(crate) fn drained_or_resumed_after(&self, index: LogIndex) -> impl Iterator<Item = NodeId> {
        self.profiles.iter().filter(move |(_, it)| it.drain_index > index).map(|(node, _)| *node)
    }

    pub(crate) fn introduce(&mut self, node: NodeId, introduction: Introduction) {
        self.profiles.entry(node).or_default().introduction = introduction;
    }

    pub(crate) fn set_drain(&mut self, node: NodeId, drain: Option<String>, index: LogIndex) {
        let profile = self.profiles.entry(node).or_default();
        (profile.drain, profile.drain_index, self.last_drain) = (drain, index, index);
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.profiles.remove(&node);
    }
}
