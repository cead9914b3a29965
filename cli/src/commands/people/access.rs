//! `remuda access` and `remuda revoke`: list and change the access list of a closed cluster.

use std::collections::BTreeSet;

use client::Code;
use node::display::span;
use node::text::first_few;
use proto::messages::owner::OwnerSet;
use proto::messages::space::OwnerTransfer;
use proto::time::Duration;
use remuda::admin;
use remuda::blocking::Cluster;
use remuda::view::{AccessKey, JobFilter, KeyState};
use terminal::connect::{OrFail, cluster, connect};
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

use crate::flags::{Access, HandOver, NewToken, Revoke, SetPerson};

/// The fewest digits that select a key or a node to revoke.
const DIGITS: usize = 8;

/// An invitation that lasts longer than this century is shown without an end.
const ENDLESS_S: u64 = 100 * 365 * 86_400;

fn keys(cluster: &Cluster) -> Result<Vec<AccessKey>, Failure> {
    let keys = cluster.access_keys()?;
    if keys.is_empty() {
        output::note(
            Code::Security,
            "this cluster is open and has no keys; see remuda cluster secure",
        );
    }
    Ok(keys)
}

/// Runs `remuda access`.
pub(crate) fn list(flags: &Access) -> Result<(), Failure> {
    let mut keys = keys(&cluster(&flags.listing.cluster_args)?)?;
    keys.retain(|it| flags.all || matches!(it.state, KeyState::Valid | KeyState::Invited));
    if flags.listing.json {
        return json::print(&keys);
    }
    let mut table = Table::new(&["key", "role", "name", "state", "age", "invited by", "node"]);
    for it in keys {
        let state = match (it.state, it.left.filter(|left| left.as_secs() < ENDLESS_S)) {
            (KeyState::Invited | KeyState::Valid, Some(left)) => {
                format!("{} for {}", it.state, span(Duration::from_std(left)))
            }
            _ => it.state.to_string(),
        };
        let [name, inviter, node] = [
            it.name.or(it.node_name),
            it.invited_by,
            it.address.or(it.node.map(|node| node.to_string())),
        ]
        .map(Option::unwrap_or_default);
        let age = span(Duration::from_std(it.age));
        table.row(vec![
            format!("{:.12}", it.key),
            it.role.to_string(),
            name,
            state,
            age,
            inviter,
            node,
        ]);
    }
    output::print(&table.render())
}

/// Runs `remuda access set`.
pub(crate) fn set(flags: &SetPerson) -> Result<(), Failure> {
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
    let client = connect(&flags.cluster_args)?;
    if flags.admin == Some(false) {
        admin::privacy::refuse_idling(&client, &flags.name)?;
    }
    client.ask(&set, &parts).or_fail().map(drop)
}

/// Runs `remuda access hand-over`.
pub(crate) fn hand_over(flags: &HandOver) -> Result<(), Failure> {
    let parts = [flags.from.as_bytes(), flags.to.as_bytes()];
    let cluster = cluster(&flags.cluster_args)?;
    let jobs = cluster.jobs(JobFilter::All, usize::MAX)?.jobs;
    let names_of = |owner: &str| {
        let named = jobs.iter().filter(|job| job.owner == owner && !job.name.is_empty());
        BTreeSet::from_iter(named.map(|job| job.name.clone()))
    };
    let shared = Vec::from_iter(&names_of(&flags.from) & &names_of(&flags.to));
    cluster.client().ask(&OwnerTransfer::default(), &parts).or_fail()?;
    if !shared.is_empty() {
        let text = format!(
            "{} has jobs named {} too; each name now means the newest job of both",
            flags.to,
            first_few(shared)
        );
        output::note(Code::OtherOwner, &text);
    }
    Ok(())
}

/// Runs `remuda token new`.
pub(crate) fn new_token(flags: &NewToken) -> Result<(), Failure> {
    let token = cluster(&flags.listing.cluster_args)?.new_token(
        &flags.name,
        flags.write,
        flags.lifetime.to_std(),
    )?;
    if flags.listing.json {
        return json::print(&token);
    }
    let role = token.role;
    let name = token.name;
    let key = token.key;
    let time = span(flags.lifetime);
    output::note(
        Code::Security,
        &format!(
            "this {role} token of {name} is a secret, and works for {time}; to end it: remuda revoke {key:.12}"
        ),
    );
    output::print(&(token.token.unwrap_or_default() + "\n"))
}

/// Runs `remuda revoke`.
pub(crate) fn revoke(flags: &Revoke) -> Result<(), Failure> {
    let cluster = cluster(&flags.cluster_args)?;
    let subject = flags.subject.as_str();
    let keys = keys(&cluster)?;
    let client = cluster.client();
    if keys.iter().any(|it| it.name.as_deref() == Some(subject)) {
        admin::keys::revoke_person(client, subject)?;
        return output::print(&format!("{subject} has no access any more\n"));
    }
    let digits = subject.to_lowercase();
    let begins = |text: &str| digits.len() >= DIGITS && text.starts_with(&digits);
    let is_meant = |it: &&AccessKey| {
        let is_node = it.node.is_some_and(|node| begins(&node.to_string()))
            || [&it.address, &it.node_name].iter().any(|it| it.as_deref() == Some(subject));
        begins(&it.key) || (is_node && it.state != KeyState::Revoked)
    };
    let found = match keys.iter().filter(is_meant).collect::<Vec<_>>().as_slice() {
        [found] => *found,
        [] => {
            return Err(Failure::failed(format!("no person, node or key matches {subject:?}"))
                .hint("list them: remuda access"));
        }
        _ => return Err(Failure::usage(format!("{subject:?} is ambiguous")).hint("give the key")),
    };
    admin::keys::revoke(client, found.key.parse().unwrap_or_default())?;
    output::print(&format!("key {:.12} ({}) is revoked\n", found.key, found.role))
}
