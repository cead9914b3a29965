//! `remuda ring lacking`: lists the under-replicated blocks.

use client::{Roster, UnderReplicatedBlock};
use proto::ids::NodeId;
use proto::status::Role;
use serde::Serialize;

use super::connect::{OrFail, connect};
use crate::failure::Failure;
use crate::flags::OutputArgs;
use crate::output::human::Table;
use crate::output::{self, json};
use crate::quantity::format_bytes;

/// The JSON form of an under-replicated block.
#[derive(Debug, Serialize)]
struct LackingBlockJson {
    block: String,
    kind: &'static str,
    bytes: u64,
    /// A node that has the block.
    holder: String,
    /// The number of nodes that should have the block.
    owners: usize,
    /// The owners that have not confirmed their replica.
    missing: Vec<String>,
}

impl LackingBlockJson {
    fn of(it: &UnderReplicatedBlock) -> LackingBlockJson {
        LackingBlockJson {
            block: it.block.to_string(),
            kind: it.kind.name(),
            bytes: it.bytes,
            holder: it.holder.to_string(),
            owners: it.owner_count,
            missing: it.missing.iter().map(ToString::to_string).collect(),
        }
    }
}

/// Runs `remuda ring lacking`.
pub(super) fn list(flags: &OutputArgs) -> Result<(), Failure> {
    let client = connect(&flags.cluster_args)?;
    let roster = client.roster().or_fail()?;
    let mut nodes = roster.nodes.clone();
    nodes.retain(|node| node.role == Role::Storage);
    let lacking = client.lacking(&nodes).or_fail()?;
    if flags.json {
        return json::print(&lacking.blocks.iter().map(LackingBlockJson::of).collect::<Vec<_>>());
    }
    output::print(&text(&lacking.blocks, lacking.total, &roster))
}

fn text(blocks: &[UnderReplicatedBlock], total: u64, roster: &Roster) -> String {
    if total == 0 {
        return "all blocks have enough replicas\n".to_owned();
    }
    let place = |node: &NodeId| match roster.nodes.iter().find(|it| it.node == *node) {
        Some(found) => super::roster::place(roster, found),
        None => node.to_string(),
    };
    let mut table = Table::new(&["block", "kind", "bytes", "replicas", "held by", "missing on"]);
    for it in blocks {
        let missing: Vec<String> = it.missing.iter().map(place).collect();
        table.row(vec![
            it.block.to_string(),
            it.kind.name().to_owned(),
            format_bytes(it.bytes),
            format!("{} of {}", it.owner_count.saturating_sub(missing.len()), it.owner_count),
            place(&it.holder),
            missing.join(", "),
        ]);
    }
    let shown = match blocks.len() as u64 {
        count if count < total => format!(", the first {count} of which are listed"),
        _ => String::new(),
    };
    table.render() + &format!("{total} blocks have fewer replicas than they should{shown}\n")
}

#[cfg(test)]
mod tests {
    use proto::ids::BlockId;
    use proto::status::BlockKind;

    use super::*;
    use crate::commands::ring::tests::summary;
    use crate::commands::roster::tests::roster_of;

    #[test]
    fn blocks_are_shown_with_their_holder_and_missing_owners() {
        assert_eq!(text(&[], 0, &Roster::default()), "all blocks have enough replicas\n");
        let block = UnderReplicatedBlock {
            block: BlockId(5),
            kind: BlockKind::Content,
            bytes: 4 << 20,
            holder: NodeId(1),
            owner_count: 3,
            missing: vec![NodeId(2), NodeId(9)],
        };
        let shown = text(&[block], 7, &roster_of([(summary(1), ""), (summary(2), "nas")]));
        let (id, gone) = (BlockId(5), NodeId(9));
        assert_eq!(
            shown.lines().skip(1).collect::<Vec<_>>(),
            [
                format!("{id}  content  4.0 MiB  1 of 3    tcp://a:1  nas at tcp://a:2, {gone}"),
                "7 blocks have fewer replicas than they should, the first 1 of which are listed"
                    .to_owned(),
            ]
        );
    }
}
