//! `remuda df`: shows the used and free space of the storage nodes, and the use of owners.

use client::Code;
use node::display::format_bytes;
use remuda::flags::OutputArgs;
use remuda::view::{Owner, RingState, Storage};
use terminal::connect::cluster;
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

/// Runs `remuda df`.
pub(crate) fn run(flags: &OutputArgs) -> Result<(), Failure> {
    let space = cluster(&flags.cluster_args)?.storage()?;
    if flags.json {
        return json::print(&space);
    }
    output::print(&(nodes(&space) + &owners(&space.owners)))?;
    if let count @ 1.. = space.lacking {
        output::note(
            Code::DataAtRisk,
            &format!("{count} blocks have too few replicas; see remuda ring status"),
        );
    }
    if let count @ 1.. = space.nodes.iter().filter(|it| !it.answers).count() {
        output::note(
            Code::NodeTrouble,
            &format!("{count} storage nodes do not respond; see remuda health"),
        );
    }
    Ok(())
}

fn nodes(space: &Storage) -> String {
    let bytes = |bytes: Option<u64>| bytes.map(format_bytes).unwrap_or_default();
    let mut table =
        Table::new(&["address", "state", "used", "blocks", "free", "of", "node", "name"]);
    for it in &space.nodes {
        let state = match it.ring {
            _ if !it.answers => "down",
            Some(ring) if ring != RingState::Member => ring.name(),
            _ => "ok",
        };
        table.row(vec![
            it.address.clone(),
            state.to_owned(),
            bytes(it.used_bytes),
            it.blocks.map(|count| count.to_string()).unwrap_or_default(),
            bytes(it.free_bytes),
            bytes(it.total_bytes),
            it.node.to_string(),
            it.name.clone(),
        ]);
    }
    let used = format_bytes(space.nodes.iter().filter_map(|it| it.used_bytes).sum());
    format!(
        "{}{used} used, including all {} replicas of each file\n",
        table.render(),
        space.replicas
    )
}

/// Formats the owners as a table. It is empty for an open cluster with at most one owner.
fn owners(owners: &[Owner]) -> String {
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
