//! Measures the space that each keeper and each owner uses, and what their removal would free.

use std::collections::BTreeMap;

use proto::keepers::Keeper;

use super::{BlockStore, BlockUse, Branch, Walk};

/// The bytes of one replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceTally {
    /// All that it needs.
    pub bytes: u64,
    /// The part that nothing else needs.
    pub own_bytes: u64,
}

/// The use of space.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpaceTallies {
    /// In the order of the keepers.
    pub keepers: Vec<SpaceTally>,
    pub owners: BTreeMap<String, SpaceTally>,
    /// The bytes of all blocks, each once.
    pub bytes: u64,
    /// True if a block that names others could not be read.
    pub is_incomplete: bool,
}

/// Who needs a branch or a block.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Users {
    Nobody,
    One(usize),
    Several,
}

impl Users {
    fn and(self, other: Users) -> Users {
        match (self, other) {
            (Users::Nobody, users) | (users, Users::Nobody) => users,
            _ if self == other => self,
            _ => Users::Several,
        }
    }
}

/// Walks the keepers.
pub(crate) fn measure<S: BlockStore>(
    keepers: &[Keeper],
    store: &mut S,
) -> Result<SpaceTallies, S::Error> {
    let mut walk = Walk::new(store);
    walk.uses = Some(Vec::new());
    let roots = walk.keepers(keepers)?;
    let mut uses = walk.uses.take().unwrap_or_default();
    uses.sort_unstable();
    uses.dedup_by_key(|used| (used.block, used.branch));
    let branches = &walk.branches;

    let mut owners = BTreeMap::<&str, Vec<usize>>::new();
    for (keeper, root) in keepers.iter().zip(&roots) {
        owners.entry(&keeper.owner).or_default().push(*root);
    }
    let alone = Vec::from_iter(roots.iter().map(std::slice::from_ref));
    let together = Vec::from_iter(owners.values().map(Vec::as_slice));
    let names = owners.keys().map(|owner| (*owner).to_owned());
    Ok(SpaceTallies {
        keepers: tallies(&alone, branches, &uses),
        owners: names.zip(tallies(&together, branches, &uses)).collect(),
        bytes: blocks(&uses).map(|block| u64::from(block[0].length)).sum(),
        is_incomplete: branches.iter().any(|branch| branch.tally.hides_more),
    })
}

fn blocks(uses: &[BlockUse]) -> impl Iterator<Item = &[BlockUse]> {
    uses.chunk_by(|one, other| one.block == other.block)
}

/// Returns a tally for each group of roots. A block counts once for each branch of a group that needs it.
fn tallies(groups: &[&[usize]], branches: &[Branch], uses: &[BlockUse]) -> Vec<SpaceTally> {
    let mut sizes = vec![0; branches.len()];
    uses.iter().for_each(|used| sizes[used.branch as usize] += u64::from(used.length));
    let mut tallies = vec![SpaceTally::default(); groups.len()];
    let mut users = vec![Users::Nobody; branches.len()];
    let mut last_visitor = vec![usize::MAX; branches.len()];
    for (group, roots) in groups.iter().enumerate() {
        let mut open = roots.to_vec();
        while let Some(branch) = open.pop() {
            if std::mem::replace(&mut last_visitor[branch], group) != group {
                users[branch] = users[branch].and(Users::One(group));
                tallies[group].bytes += sizes[branch];
                open.extend(&branches[branch].children);
            }
        }
    }
    for block in blocks(uses) {
        let all = block.iter().map(|used| users[used.branch as usize]);
        if let Users::One(group) = all.fold(Users::Nobody, Users::and) {
            tallies[group].own_bytes += u64::from(block[0].length);
        }
    }
    tallies
}
