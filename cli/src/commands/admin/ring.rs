//! `remuda ring status` and `remuda ring lacking`.

use client::Code;
use node::display::{format_bytes, span};
use proto::time::Duration;
use remuda::Uuid;
use remuda::flags::OutputArgs;
use remuda::view::RingNode;
use terminal::connect::{OrFail, cluster};
use terminal::failure::Failure;
use terminal::output::human::Table;
use terminal::output::{self, json};

/// Runs `remuda ring status`.
pub(crate) fn status(flags: &OutputArgs) -> Result<(), Failure> {
    let ring = cluster(&flags.cluster_args)?.ring()?;
    if flags.json {
        return json::print(&ring);
    }
    let mut table = Table::new(&[
        "address", "node", "zone", "weight", "state", "blocks", "bytes", "lacking", "foreign",
        "moved", "silent", "name",
    ]);
    for it in ring.nodes {
        let unheard = match it.unheard_for {
            Some(time) if time < RingNode::UNRESPONSIVE_AFTER => String::new(),
            Some(time) => span(Duration::from_std(time)),
            None => "never heard".to_owned(),
        };
        table.row(vec![
            it.address,
            it.node.to_string(),
            it.zone,
            it.weight.to_string(),
            it.state.to_string(),
            it.blocks.to_string(),
            format_bytes(it.block_bytes),
            it.lacking.to_string(),
            it.foreign.to_string(),
            format_bytes(it.moved_bytes),
            unheard,
            it.name,
        ]);
    }
    output::print(&format!("{}{}\n", table.render(), ring.text.join("\n")))
}

/// Names the data that the last check has missed, and returns true if there is any. Storage nodes know
/// only the blocks that they have.
pub(crate) fn note_missing(client: &client::Client) -> Result<bool, Failure> {
    let (_, examples) = client.loss_state().or_fail()?;
    if !examples.is_empty() {
        output::note(
            Code::DataAtRisk,
            &format!("the last check has missed data of {examples}; see: remuda check"),
        );
    }
    Ok(!examples.is_empty())
}

/// Runs `remuda ring lacking`.
pub(crate) fn lacking(flags: &OutputArgs) -> Result<(), Failure> {
    let cluster = cluster(&flags.cluster_args)?;
    let lacking = cluster.lacking_blocks()?;
    let roster = cluster.client().roster().or_fail()?;
    let has_missing = note_missing(cluster.client())?;
    if flags.json {
        return json::print(&lacking.blocks);
    } else if lacking.total == 0 && has_missing {
        return output::print("the remaining blocks have enough replicas\n");
    } else if lacking.total == 0 {
        return output::print("all blocks have enough replicas\n");
    }
    let place = |node: &Uuid| match roster.nodes.iter().find(|it| it.node.to_uuid() == *node) {
        Some(found) => roster.place(found),
        None => node.to_string(),
    };
    let mut table = Table::new(&["block", "kind", "bytes", "replicas", "held by", "missing on"]);
    for it in &lacking.blocks {
        table.row(vec![
            it.block.to_string(),
            it.kind.to_string(),
            format_bytes(it.bytes),
            format!("{} of {}", it.owners.saturating_sub(it.missing.len()), it.owners),
            place(&it.holder),
            it.missing.iter().map(place).collect::<Vec<_>>().join(", "),
        ]);
    }
    let count = lacking.blocks.len() as u64;
    let total = lacking.total;
    let shown = if count < total {
        format!(", the first {count} of which are listed")
    } else {
        String::new()
    };
    output::print(&format!(
        "{}{total} blocks have fewer replicas than they should{shown}\n",
        table.render()
    ))
}
