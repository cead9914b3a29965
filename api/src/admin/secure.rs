//! Gives the nodes of an open cluster keys.

use client::logic::answers::NodeSummary;
use client::{Client, Roster};
use node::keys::Credentials;
use proto::access::{Permit, PublicKey, with_key};
use proto::messages::access::{ClusterSecure, PermitItem};
use proto::status::{KeyRole, Role};
use proto::wire::bytes_of;

use super::keys::{DAY, invite};
use super::masters::members;
use super::nodes::described;
use crate::error::{Error, Result};

/// The keys in one log entry.
const KEYS_PER_REQUEST: usize = 500;

/// The nodes of an open cluster, with the keys that they offer.
#[derive(Debug)]
pub struct Offers {
    roster: Roster,
    keys: Vec<PublicKey>,
}

impl Offers {
    /// Asks every node for its key. Changes nothing in the cluster.
    pub fn collect(client: &Client) -> Result<Offers> {
        if client.credentials().is_some() {
            return Err(Error::failed("this cluster is closed already"));
        }
        let roster = client.roster()?;
        let nodes = &roster.nodes;
        if members(client)?.iter().any(|it| it.node.is_nil()) {
            return Err(Error::failed("a master does not vote yet, and would get no key")
                .with_hint("remove it, and invite it afterwards: remuda cluster masters"));
        }
        let keys = all_answer(&roster, client.offered_keys(nodes, "")?)?;
        Ok(Offers { roster, keys })
    }

    /// Returns each node with its key.
    pub fn nodes(&self) -> impl Iterator<Item = (&NodeSummary, &PublicKey)> {
        self.roster.nodes.iter().zip(&self.keys)
    }

    /// Enters the keys into the access list, and returns the invitation of the first admin.
    pub fn accept(&self, client: &Client) -> Result<String> {
        let permit = |(node, key): (&NodeSummary, &PublicKey)| {
            Permit { node: node.node, ..Permit::new(*key, KeyRole::of(node.role)) }.to_wire()
        };
        let permits: Vec<PermitItem> = self.nodes().map(permit).collect();
        for (at, permits) in permits.chunks(KEYS_PER_REQUEST).enumerate() {
            let secure = ClusterSecure { is_first: (at == 0).into(), ..ClusterSecure::default() };
            client.ask(&secure, &[bytes_of(permits)])?;
        }
        let key = invite(client, KeyRole::Admin, "", 1, DAY)?;
        let masters = self.nodes().filter(|(node, _)| node.role == Role::Master);
        let masters: Vec<String> =
            masters.map(|(node, key)| with_key(&node.address, *key)).collect();
        all_answer(&self.roster, client.offered_keys(&self.roster.nodes, &masters.join(","))?)?;
        Ok(Credentials { key, masters, file: None }.invitation())
    }
}

fn all_answer(roster: &Roster, keys: Vec<Option<PublicKey>>) -> Result<Vec<PublicKey>> {
    let silent = roster.nodes.iter().zip(&keys).filter(|(_, key)| key.is_none());
    let silent: String =
        silent.map(|(node, _)| format!("\n  {}", described(roster, node))).collect();
    keys.into_iter().collect::<Option<_>>().ok_or_else(|| {
        Error::failed(format!("these nodes are down, or run an older version:{silent}")).with_hint(
            "upgrade and start them, or remove them (remuda nodes forget); then try again",
        )
    })
}
