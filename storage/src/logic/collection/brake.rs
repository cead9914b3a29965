//! A safeguard against mass deletion: no single live set deletes more than half of a node's blocks.
//!
//! A live set that would do so may be forged or wrong. The node then deletes only the blocks that
//! the previous live set omitted too. A restart forgets the previous live set, which costs one
//! extra round.

use std::collections::BTreeSet;

use proto::ids::BlockId;

/// The deletions that wait for a second live set to confirm them.
#[derive(Debug, Default)]
pub(in crate::logic) struct Brake {
    /// The blocks that the last live set would have deleted, sorted.
    withheld: Vec<BlockId>,
    alert: Option<String>,
}

impl Brake {
    /// Returns those of a round's unlisted blocks that a node with `held_count` blocks may delete.
    pub(super) fn allow(
        &mut self,
        round: u64,
        unmarked: BTreeSet<BlockId>,
        held_count: u64,
    ) -> Vec<BlockId> {
        let before = std::mem::take(&mut self.withheld);
        if unmarked.len() as u64 * 2 <= held_count {
            return unmarked.into_iter().collect();
        }
        let (agreed, withheld): (Vec<_>, Vec<_>) =
            unmarked.into_iter().partition(|block| before.binary_search(block).is_ok());
        let count = withheld.len() as u64;
        let left = held_count.saturating_sub(agreed.len() as u64);
        if count * 2 > left {
            self.alert = Some(format!(
                "sweep round {round} would delete {count} of {left} blocks of this node: they stay \
                 until the next round agrees"
            ));
        }
        self.withheld = withheld;
        agreed
    }

    pub(in crate::logic) fn take_alert(&mut self) -> Option<String> {
        self.alert.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mass_deletion_removes_only_blocks_that_two_live_sets_omit() {
        let blocks = |count| (0..count).map(BlockId).collect::<BTreeSet<_>>();
        let mut brake = Brake::default();
        assert_eq!(brake.allow(3, blocks(60), 100), []);
        assert_eq!(brake.allow(4, blocks(100), 100), Vec::from_iter(blocks(60)));
        assert!(brake.take_alert().unwrap().contains("40 of 40"));
    }
}
