//! `remuda cluster secure`: gives the nodes of an open cluster keys.

use std::io::IsTerminal;

use client::logic::answers::NodeSummary;
use node::keys::Credentials;
use proto::access::{Permit, PublicKey, with_key};
use proto::messages::access::{ClusterSecure, PermitItem};
use proto::status::{KeyRole, Role};
use proto::wire::bytes_of;

use super::connect::{OrFail, connect};
use super::invitations::{DAY, add_invitation};
use super::roster::described;
use crate::failure::{Context, Failure};
use crate::flags::ClusterArgs;
use crate::output;
use crate::output::human::Table;

/// The keys in one log entry.
const KEYS_PER_REQUEST: usize = 500;

/// Runs `remuda cluster secure`.
pub(super) fn run(is_confirmed: bool, cluster: &ClusterArgs) -> Result<(), Failure> {
    let client = connect(cluster)?;
    if client.credentials().is_some() {
        return Err(Failure::failed("this cluster is closed already"));
    }
    let roster = client.roster().or_fail()?;
    let nodes = &roster.nodes;
    if super::masters::members(&client)?.iter().any(|it| it.node.is_nil()) {
        return Err(Failure::failed("a master does not vote yet, and would get no key")
            .hint("remove it, and invite it afterwards: remuda cluster masters"));
    }
    let keys = all_answer(&roster, client.offered_keys(nodes, "").or_fail()?)?;
    let mut table = Table::new(&["tier", "address", "key"]);
    for (node, key) in nodes.iter().zip(&keys) {
        table.row(vec![node.role.to_string(), node.address.clone(), format!("{key:?}")]);
    }
    output::print(&table.render())?;
    if !is_confirmed {
        confirm()?;
    }
    let permit = |(node, key): (&NodeSummary, &PublicKey)| {
        Permit { node: node.node, ..Permit::new(*key, KeyRole::of(node.role)) }.to_wire()
    };
    let permits: Vec<PermitItem> = nodes.iter().zip(&keys).map(permit).collect();
    for (at, permits) in permits.chunks(KEYS_PER_REQUEST).enumerate() {
        let secure = ClusterSecure { is_first: (at == 0).into(), ..ClusterSecure::default() };
        client.ask(&secure, &[bytes_of(permits)]).or_fail()?;
    }
    let key = add_invitation(&client, KeyRole::Admin, "", 1, DAY)?;
    let masters = nodes.iter().zip(&keys).filter(|(node, _)| node.role == Role::Master);
    let masters: Vec<String> = masters.map(|(node, key)| with_key(&node.address, *key)).collect();
    all_answer(&roster, client.offered_keys(nodes, &masters.join(",")).or_fail()?)?;
    output::note(
        "remove `insecure` and restart the nodes, masters first; then run this within a day:",
    );
    output::print(&format!(
        "remuda join '{}'\n",
        Credentials { key, masters, file: None }.invitation()
    ))
}

fn all_answer(
    roster: &client::Roster,
    keys: Vec<Option<PublicKey>>,
) -> Result<Vec<PublicKey>, Failure> {
    let silent = roster.nodes.iter().zip(&keys).filter(|(_, key)| key.is_none());
    let silent: String =
        silent.map(|(node, _)| format!("\n  {}", described(roster, node))).collect();
    keys.into_iter().collect::<Option<_>>().ok_or_else(|| {
        Failure::failed(format!("these nodes are down, or run an older version:{silent}"))
            .hint("upgrade and start them, or remove them (remuda nodes forget); then try again")
    })
}

fn confirm() -> Result<(), Failure> {
    let refused =
        Failure::usage("nothing was changed").hint("if all these nodes are yours, add --yes");
    if !std::io::stdin().is_terminal() {
        return Err(refused);
    }
    output::note("until now anybody could add a node. Are all of these yours? [yes/no]");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer).context(|| "read the answer".into())?;
    if matches!(answer.trim(), "y" | "yes") { Ok(()) } else { Err(refused) }
}
