//! The requests of `remuda up` and `remuda down` to the program on a host, and its reply.
//!
//! They travel as JSON on standard input and output, so that no secret is an argument. A later `down`
//! sends them to an earlier program, so a field is only ever added, with a default.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use terminal::failure::{Context, Failure};

use super::host_node::HostNode;

/// The word that begins a line of a reply. A host's `.bashrc` may print other lines.
pub(super) const MARK: &str = "@remuda ";

/// The place at which the nodes of a host listen.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub(super) ip: IpAddr,
    /// The first of four ports. Each further disk takes another.
    pub(super) port: u16,
}

impl Place {
    pub(super) fn address(self, node: HostNode) -> String {
        format!("tcp://{}", SocketAddr::new(self.ip, self.port.saturating_add(node.port_offset())))
    }
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Request {
    /// Only asks for the reply.
    Show,
    /// Fails if the program has another digest, or another program has a port.
    Check {
        digest: String,
        place: Place,
        #[serde(default)]
        disk_count: usize,
    },
    /// Gives each node a configuration and a key.
    Prepare {
        name: String,
        place: Place,
        cluster: String,
        tiers: BTreeMap<HostNode, Entrance>,
    },
    /// Stops the nodes, takes this program into use, and starts them.
    Start,
    Stop {
        purge: bool,
    },
}

/// The way of a node to its key.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Entrance {
    Invitation(String),
    /// A master founds the cluster, with this admin's public key.
    Founding {
        admin: String,
        admin_name: String,
    },
}

/// The state of a host after a request.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Reply {
    pub(super) is_running: bool,
    /// The public key of each node that has joined.
    pub(super) keys: BTreeMap<HostNode, String>,
    /// True if the host has got tiers since its last start.
    pub(super) is_changed: bool,
    /// True if a unit starts the nodes after a reboot.
    pub(super) starts_at_boot: bool,
    /// The error of each node that fails at each start.
    pub(super) errors: BTreeMap<HostNode, String>,
}

/// Returns the digest of this program.
pub(super) fn own_digest() -> Result<String, Failure> {
    let program = std::fs::read("/proc/self/exe").context(|| "read this program".into())?;
    Ok(proto::digest::Digest::of(proto::status::BlockKind::Content, &program)
        .block_id()
        .to_string())
}
