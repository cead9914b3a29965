//! Attaches a finding to the node that it is about.

use client::Roster;
use client::logic::answers::NodeSummary;
use node::checks::Finding;
use serde::Serialize;

use crate::commands::roster;

/// A finding, with the node that it is about.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Entry {
    /// The node's UUID, name and tier; `None` for a finding about the cluster or this machine.
    node: Option<String>,
    name: Option<String>,
    tier: Option<&'static str>,
    /// The node in words.
    #[serde(skip)]
    pub(super) subject: String,
    #[serde(flatten)]
    pub(super) finding: Finding,
}

impl From<Finding> for Entry {
    fn from(finding: Finding) -> Entry {
        Entry { node: None, name: None, tier: None, subject: String::new(), finding }
    }
}

/// Creates the entry of a finding about a node.
pub(super) fn entry(roster: &Roster, node: &NodeSummary, finding: Finding) -> Entry {
    Entry {
        node: Some(node.node.to_string()),
        name: Some(roster.name(node.node)),
        tier: Some(node.role.name()),
        subject: format!("{} {}: ", node.role, roster::place(roster, node)),
        finding,
    }
}
