//! The keys and invitations of a closed cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use proto::access::{PublicKey, key_of};
use proto::ids::NodeId;
use proto::messages::access::{AccessEntry, AccessQuery};
use schemars::JsonSchema;
use serde::Serialize;
use uuid::Uuid;

use crate::blocking::Cluster;
use crate::error::Result;
use crate::view::numbers::whole_seconds;
use crate::view::words::{KeyRole, KeyState};

/// A key or an invitation in the access list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[non_exhaustive]
pub struct AccessKey {
    /// The public key, as 64 hexadecimal digits.
    pub key: String,
    /// Its role, or the role that the invitation gives.
    pub role: KeyRole,
    /// The last three states are for invitations.
    pub state: KeyState,
    /// The person, the holder of a token, or the owner of a personal worker.
    pub name: Option<String>,
    /// The node that has the key.
    pub node: Option<Uuid>,
    /// The node's name, if it is in the roster.
    pub node_name: Option<String>,
    /// The node's address, if it is in the roster.
    pub address: Option<String>,
    /// The person who made the invitation or token.
    pub invited_by: Option<String>,
    /// The time since the key was added or revoked.
    #[serde(rename = "age_s", serialize_with = "whole_seconds")]
    #[schemars(with = "u64")]
    pub age: Duration,
    /// The time until the invitation or token ends.
    #[serde(rename = "left_s", serialize_with = "whole_seconds")]
    #[schemars(with = "Option<u64>")]
    pub left: Option<Duration>,
}

/// # Access
impl Cluster {
    /// Lists the keys and invitations of a closed cluster.
    pub fn access_keys(&self) -> Result<Vec<AccessKey>> {
        let reply = self.client().ask(&AccessQuery::default(), &[])?;
        let roster = self.client().roster()?;
        let addresses: BTreeMap<_, _> =
            roster.nodes.iter().map(|it| (key_of(&it.address), it.plain_address())).collect();
        let mut keys = Vec::new();
        for entry in reply.open() {
            let (entry, parts) = entry?;
            let [name, invited_by] = parts.map(|it: &[u8]| {
                (!it.is_empty()).then(|| String::from_utf8_lossy(it).into_owned())
            });
            let key = PublicKey(entry.public_key);
            let node = NodeId::from(entry.entry_uuid);
            keys.push(AccessKey {
                key: key.to_string(),
                role: KeyRole::of(entry.role),
                state: state(&entry),
                name,
                node: (!node.is_nil()).then(|| node.to_uuid()),
                node_name: Some(roster.profile(node).name.clone()).filter(|it| !it.is_empty()),
                address: addresses.get(&Some(key)).map(|it| (*it).to_owned()),
                invited_by,
                age: Duration::from_micros(entry.age_us),
                left: (entry.is_invitation == 1 || entry.left_us > 0 && entry.is_revoked == 0)
                    .then(|| Duration::from_micros(entry.left_us)),
            });
        }
        keys.sort_by_cached_key(|it| {
            (it.node.is_some(), it.role.name(), it.name.clone(), it.address.clone())
        });
        Ok(keys)
    }
}

fn state(entry: &AccessEntry) -> KeyState {
    match *entry {
        AccessEntry { is_revoked: 1, .. } => KeyState::Revoked,
        AccessEntry { is_invitation: 0, .. } => KeyState::Valid,
        AccessEntry { use_count: 0, .. } => KeyState::Used,
        AccessEntry { left_us: 0, .. } => KeyState::Expired,
        _ => KeyState::Invited,
    }
}
