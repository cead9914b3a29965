//! The shares and the use of owners, for `remuda df` and `remuda explain`.

use client::{Client, OwnerUsage};
use serde::Serialize;

use crate::output::human::Table;
use crate::quantity::format_bytes;

/// The JSON form of an owner.
#[derive(Debug, Serialize)]
pub(super) struct OwnerJson {
    pub(super) name: String,
    admin: bool,
    weight: u32,
    /// The part of the slots that is the owner's while all owners of unfinished jobs need more.
    share: f64,
    running: u64,
    jobs: u64,
    max_jobs: Option<u64>,
    /// `None` for an owner who is not in the access list.
    bytes: Option<u64>,
    max_bytes: Option<u64>,
    system_user: Option<String>,
}

/// Lists the owners. The list is empty if the masters are too old to know them.
pub(super) fn list(client: &Client) -> Vec<OwnerJson> {
    let owners = client.owners().unwrap_or_default();
    let active =
        |it: &OwnerUsage| if it.entry.job_count > 0 { it.entry.weight.into() } else { 0.0 };
    let total: f64 = owners.iter().map(active).sum();
    let shown = |it: &OwnerUsage| OwnerJson {
        name: it.name.clone(),
        admin: it.entry.is_admin == 1,
        weight: it.entry.weight,
        share: active(it) / total.max(1.0),
        running: it.entry.running_count,
        jobs: it.entry.job_count,
        max_jobs: Some(it.entry.job_limit).filter(|limit| *limit > 0),
        bytes: (it.entry.is_person == 1).then_some(it.entry.byte_count),
        max_bytes: Some(it.entry.byte_limit).filter(|limit| *limit > 0),
        system_user: Some(it.system_user.clone()).filter(|user| !user.is_empty()),
    };
    owners.iter().map(shown).collect()
}

/// Formats the owners as a table. It is empty for an open cluster with at most one owner.
pub(super) fn table(owners: &[OwnerJson]) -> String {
    if owners.len() < 2 && owners.iter().all(|it| it.bytes.is_none()) {
        return String::new();
    }
    let of = |used: String, limit: Option<String>| {
        limit.map_or(used.clone(), |it| format!("{used} of {it}"))
    };
    let mut table = Table::new(&["owner", "weight", "share", "running", "jobs", "bytes", "user"]);
    for it in owners {
        table.row(vec![
            it.name.clone(),
            it.weight.to_string(),
            format!("{:.0}%", it.share * 100.0),
            it.running.to_string(),
            of(it.jobs.to_string(), it.max_jobs.map(|limit| limit.to_string())),
            of(it.bytes.map(format_bytes).unwrap_or_default(), it.max_bytes.map(format_bytes)),
            it.system_user.clone().unwrap_or_default(),
        ]);
    }
    format!("\n{}", table.render())
}

/// Describes an owner's share, if other owners have unfinished jobs too.
pub(super) fn sentence(owners: &[OwnerJson], name: &str) -> Option<String> {
    let own = owners.iter().find(|it| it.name == name && it.jobs > 0)?;
    let count = owners.iter().filter(|it| it.jobs > 0).count();
    let running: u64 = owners.iter().map(|it| it.running).sum();
    (count > 1).then(|| {
        format!(
            "{count} owners share the slots: the share of {name} is {:.0}%, and {} of the {running} \
             running tasks are theirs",
            own.share * 100.0,
            own.running,
        )
    })
}
