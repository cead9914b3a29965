//! `remuda access` and `remuda revoke`: list and change the access list of a closed cluster.

use client::Client;
use proto::access::{PublicKey, key_of};
use proto::ids::NodeId;
use proto::messages::access::{AccessEntry, AccessQuery, AccessRevoke};
use proto::messages::owner::OwnerSet;
use proto::status::KeyRole;
use proto::time::Duration;
use serde::Serialize;

use super::connect::{OrFail, connect};
use crate::failure::Failure;
use crate::flags::{Access, Revoke, SetPerson};
use crate::output::human::Table;
use crate::output::{self, json};
use crate::quantity::span;

/// The fewest digits that select a key or a node to revoke.
const DIGITS: usize = 8;

/// An invitation that lasts longer than this century is shown without an end.
const ENDLESS_S: u64 = 100 * 365 * 86_400;

/// The JSON form of a key.
#[derive(Debug, Serialize)]
struct KeyJson {
    key: String,
    role: &'static str,
    state: &'static str,
    name: Option<String>,
    node: Option<String>,
    node_name: Option<String>,
    address: Option<String>,
    invited_by: Option<String>,
    age_s: u64,
    /// The seconds until an invitation ends.
    left_s: Option<u64>,
}

fn state(entry: &AccessEntry) -> &'static str {
    match *entry {
        AccessEntry { is_revoked: 1, .. } => "revoked",
        AccessEntry { is_invitation: 0, .. } => "valid",
        AccessEntry { use_count: 0, .. } => "used",
        AccessEntry { left_us: 0, .. } => "expired",
        _ => "invited",
    }
}

fn keys(client: &Client) -> Result<Vec<KeyJson>, Failure> {
    let (reply, roster) =
        (client.ask(&AccessQuery::default(), &[]).or_fail()?, client.roster().or_fail()?);
    let addresses: std::collections::BTreeMap<_, _> =
        roster.nodes.iter().map(|it| (key_of(&it.address), it.plain_address())).collect();
    let mut keys = Vec::new();
    for entry in reply.open() {
        let (entry, parts) = entry.or_fail()?;
        let [name, invited_by] = parts
            .map(|it: &[u8]| (!it.is_empty()).then(|| String::from_utf8_lossy(it).into_owned()));
        let (key, node) = (PublicKey(entry.public_key), NodeId::from(entry.entry_uuid));
        keys.push(KeyJson {
            key: key.to_string(),
            role: KeyRole::from_wire(entry.role).unwrap_or(KeyRole::Unknown).name(),
            state: state(&entry),
            name,
            node: (!node.is_nil()).then(|| node.to_string()),
            node_name: Some(roster.profile(node).name.clone()).filter(|it| !it.is_empty()),
            address: addresses.get(&Some(key)).map(|it| (*it).to_owned()),
            invited_by,
            age_s: entry.age_us / 1_000_000,
            left_s: (entry.is_invitation == 1).then_some(entry.left_us / 1_000_000),
        });
    }
    if keys.is_empty() {
        output::note("this cluster is open and has no keys; see remuda cluster secure");
    }
    keys.sort_by_cached_key(|it| (it.node.is_some(), it.role, it.name.clone(), it.address.clone()));
    Ok(keys)
}

/// Runs `remuda access`.
pub(super) fn list(flags: &Access) -> Result<(), Failure> {
    let mut keys = keys(&connect(&flags.listing.cluster_args)?)?;
    keys.retain(|it| flags.all || matches!(it.state, "valid" | "invited"));
    if flags.listing.json {
        return json::print(&keys);
    }
    let mut table = Table::new(&["key", "role", "name", "state", "age", "invited by", "node"]);
    for it in keys {
        let state = match it.left_s.filter(|left_s| it.state == "invited" && *left_s < ENDLESS_S) {
            Some(left_s) => format!("invited for {}", span(Duration::from_secs(left_s))),
            None => it.state.to_owned(),
        };
        let [name, inviter, node] =
            [it.name.or(it.node_name), it.invited_by, it.address.or(it.node)]
                .map(Option::unwrap_or_default);
        let age = span(Duration::from_secs(it.age_s));
        table.row(vec![format!("{:.12}", it.key), it.role.into(), name, state, age, inviter, node]);
    }
    output::print(&table.render())
}

/// Runs `remuda access set`.
pub(super) fn set(flags: &SetPerson) -> Result<(), Failure> {
    let set = OwnerSet {
        weight: flags.weight.unwrap_or(u32::MAX),
        job_limit: flags.max_jobs.unwrap_or(u64::MAX),
        byte_limit: flags.max_bytes.unwrap_or(u64::MAX),
        is_admin: flags.admin.map_or(u8::MAX, u8::from),
        has_system_user: flags.system_user.is_some().into(),
        ..OwnerSet::default()
    };
    let parts =
        [flags.name.as_bytes(), flags.system_user.as_deref().unwrap_or_default().as_bytes()];
    connect(&flags.cluster_args)?.ask(&set, &parts).or_fail().map(drop)
}

/// Runs `remuda revoke`.
pub(super) fn revoke(flags: &Revoke) -> Result<(), Failure> {
    let (client, subject) = (connect(&flags.cluster_args)?, flags.subject.as_str());
    let keys = keys(&client)?;
    if keys.iter().any(|it| it.name.as_deref() == Some(subject)) {
        client.ask(&AccessRevoke::default(), &[subject.as_bytes()]).or_fail()?;
        return output::print(&format!("{subject} has no access any more\n"));
    }
    let digits = subject.to_lowercase();
    let begins = |text: &str| digits.len() >= DIGITS && text.starts_with(&digits);
    let is_meant = |it: &&KeyJson| {
        let is_node = it.node.as_deref().is_some_and(begins)
            || [&it.address, &it.node_name].iter().any(|it| it.as_deref() == Some(subject));
        begins(&it.key) || (is_node && it.state != "revoked")
    };
    let found = match keys.iter().filter(is_meant).collect::<Vec<_>>().as_slice() {
        [found] => *found,
        [] => {
            return Err(Failure::failed(format!("no person, node or key matches {subject:?}"))
                .hint("list them: remuda access"));
        }
        _ => return Err(Failure::usage(format!("{subject:?} is ambiguous")).hint("give the key")),
    };
    let PublicKey(public_key) = found.key.parse().unwrap_or_default();
    client.ask(&AccessRevoke { public_key, ..AccessRevoke::default() }, &[b""]).or_fail()?;
    output::print(&format!("key {:.12} ({}) is revoked\n", found.key, found.role))
}
