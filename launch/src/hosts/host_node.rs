//! Names the nodes of one host: one of each tier, and a storage node for each further disk.

use core::fmt;
use std::path::{Path, PathBuf};

use proto::status::Role;
use serde::{Deserialize, Serialize};

/// The tiers of a host, in the order of their ports.
pub(super) const TIERS: [Role; 4] = [Role::Master, Role::Balancer, Role::Storage, Role::Worker];

/// The most further disks of a host.
pub(super) const DISKS: usize = 64;

/// A node of a host. It is displayed as the name of its files: `master`, or `disk-2`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub(super) enum HostNode {
    Tier(Role),
    /// The storage node of the further disk with this position, counted from 0.
    Disk(usize),
}

impl HostNode {
    pub(super) const MASTER: HostNode = HostNode::Tier(Role::Master);

    /// Returns all that a host with so many further disks may have, in the order of their ports.
    pub(super) fn all(disk_count: usize) -> impl Iterator<Item = HostNode> {
        TIERS.map(HostNode::Tier).into_iter().chain((0..disk_count).map(HostNode::Disk))
    }

    pub(super) fn tier(self) -> Role {
        match self {
            HostNode::Tier(tier) => tier,
            HostNode::Disk(_) => Role::Storage,
        }
    }

    pub(super) fn port_offset(self) -> u16 {
        HostNode::all(DISKS).position(|it| it == self).unwrap_or(0) as u16
    }

    pub(super) fn config(self, folder: &Path) -> PathBuf {
        folder.join(format!("{self}.toml"))
    }

    /// Returns its data folder. That of a further disk is a link.
    pub(super) fn data(self, folder: &Path) -> PathBuf {
        folder.join(self.to_string())
    }
}

impl fmt::Display for HostNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HostNode::Tier(tier) => write!(f, "{tier}"),
            HostNode::Disk(position) => write!(f, "disk-{}", position + 2),
        }
    }
}

/// Released records and programs have the names of tiers with a capital.
impl From<HostNode> for String {
    fn from(node: HostNode) -> String {
        let mut text = node.to_string();
        text[..1].make_ascii_uppercase();
        text
    }
}

impl TryFrom<String> for HostNode {
    type Error = String;

    fn try_from(text: String) -> Result<HostNode, String> {
        let found = HostNode::all(DISKS).find(|it| String::from(*it) == text);
        found.ok_or_else(|| format!("{text:?} is no node of a host"))
    }
}
