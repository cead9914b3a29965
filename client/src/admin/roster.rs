//! Reads the roster with the names of its nodes, and drains workers.

use std::collections::BTreeMap;

use proto::ids::NodeId;
use proto::messages::node::{NodeDrain, NodeEntry, NodeList};
use proto::record::{Record, RecordError, Records};

use crate::connection::blocking::Client;
use crate::connection::reply::unreadable;
use crate::error::ClientError;
use crate::logic::answers::{NodeSummary, read_node};

/// The nodes of a cluster, as the masters list them.
#[derive(Clone, Debug, Default)]
pub struct Roster {
    pub nodes: Vec<NodeSummary>,
    profiles: BTreeMap<NodeId, NodeProfile>,
}

/// The facts about a node that [`NodeSummary`] lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct NodeProfile {
    /// The node's name. Empty if its program is too old to have one.
    pub name: String,
    /// The reason why a worker is drained, or `None` if it takes tasks.
    pub drain: Option<String>,
    /// True for a worker whose data folder is removed when it stops.
    pub is_temporary: bool,
}

impl Roster {
    /// Returns the profile of a node. It is empty for a node that is not listed.
    #[must_use]
    pub fn profile(&self, node: NodeId) -> &NodeProfile {
        static NONE: NodeProfile =
            NodeProfile { name: String::new(), drain: None, is_temporary: false };
        self.profiles.get(&node).unwrap_or(&NONE)
    }

    /// Returns the name of a node, or its UUID if it has none.
    #[must_use]
    pub fn name(&self, node: NodeId) -> String {
        Some(self.profile(node).name.clone())
            .filter(|it| !it.is_empty())
            .unwrap_or(node.to_string())
    }

    /// Returns a node's address, after its name if it has one.
    #[must_use]
    pub fn place(&self, node: &NodeSummary) -> String {
        match &*self.profile(node.node).name {
            "" => node.plain_address().to_owned(),
            name => format!("{name} at {}", node.plain_address()),
        }
    }

    /// Returns the names of the first few of these nodes, each once.
    #[must_use]
    pub fn listed(&self, nodes: impl IntoIterator<Item = NodeId>) -> String {
        node::text::first_few(nodes.into_iter().map(|node| self.name(node)).collect())
    }

    pub fn add(&mut self, node: NodeSummary, profile: NodeProfile) {
        self.profiles.insert(node.node, profile);
        self.nodes.push(node);
    }

    /// Adds the node of a `node_entry`.
    pub(crate) fn read(&mut self, record: &Record<'_>) -> Result<(), RecordError> {
        let (entry, [_, _, _, name, reason]) = record.open::<NodeEntry, 5>()?;
        let text = |bytes| String::from_utf8_lossy(bytes).replace(char::is_control, " ");
        let drain = (entry.is_drained == 1).then(|| text(reason));
        let profile =
            NodeProfile { name: text(name), drain, is_temporary: entry.is_temporary == 1 };
        self.add(read_node(record)?, profile);
        Ok(())
    }
}

impl Client {
    /// Like [`Client::nodes`], with the nodes' profiles.
    pub fn roster(&self) -> Result<Roster, ClientError> {
        let reply = self.ask(&NodeList::default(), &[])?;
        let mut roster = Roster::default();
        Records::of(&reply.records).try_for_each(|it| roster.read(&it?)).map_err(unreadable)?;
        Ok(roster)
    }

    /// Drains a worker for a reason, or lets it take tasks again if that is `None`. A drained worker
    /// finishes its tasks and starts no others, also after a restart.
    ///
    /// # Errors
    /// [`ClientError`], for example if the node is not a worker.
    pub fn set_drain(&self, worker: NodeId, reason: Option<&str>) -> Result<(), ClientError> {
        let entry_uuid = worker.to_wire();
        let is_drained = reason.is_some().into();
        let drain = NodeDrain { entry_uuid, is_drained, ..NodeDrain::default() };
        self.ask(&drain, &[reason.unwrap_or_default().as_bytes()]).map(drop)
    }
}
