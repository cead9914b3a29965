//! Walks all that names and jobs need, and tells which of them miss data.
//!
//! Garbage collection, `remuda check`, backups and refills share this walk, and so does the simulator.
//! It visits each root and each tree once, however many keepers share it. It remembers a tally for
//! each of those *branches*, and nothing for a single block.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use proto::description::NamedFile;
use proto::ids::{BlockId, FileId, NodeId};
use proto::keepers::{Keeper, Keepers, LossId};
use proto::messages::loss::LossReport;
use proto::status::RootKind;
use proto::wire::{WireUuid, bytes_of};

use super::references::{FILES_AHEAD, Visitor, content, first_reads, visit, visit_outputs};
use super::transfer::SourceBlock;

pub(crate) mod space;

/// A batch ends at this many blocks, bytes or reads, so that a caller sees steady progress.
const BATCH_BLOCKS: usize = 1 << 14;
const BATCH_BYTES: u64 = 1 << 30;
const BATCH_READS: usize = 256;

/// The number of blocks that stay in memory after a read. Neighbouring jobs share their segments.
const RECENT_BLOCKS: usize = 4;

/// The number of a job's segments that are fetched at once. A walk spends most of its time waiting for those.
const SEGMENTS_AHEAD: usize = 16;

/// The most keepers that a report names.
const EXAMPLES: usize = 3;

/// The most losses in one request to the masters, which take 32 KiB.
pub(crate) const LOSSES_PER_REQUEST: usize = 2_048;

/// The replicas of one block.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replicas {
    pub found: u8,
    /// The number that the block was stored with; 0 if no replica is found.
    pub wanted: u8,
}

/// The storage nodes, as a walk sees them.
pub trait BlockStore {
    type Error;

    /// Returns the verified bytes of a block of either kind, or `None` if they cannot be had now.
    fn read(&mut self, block: BlockId) -> Result<Option<Vec<u8>>, Self::Error>;

    /// Announces blocks that will all be read soon.
    fn read_ahead(&mut self, _blocks: &[BlockId]) {}

    /// Returns the replicas of each block. Every needed block comes here at least once.
    fn count(&mut self, blocks: &[SourceBlock]) -> Result<Vec<Replicas>, Self::Error>;

    /// Returns the number of nodes that can own a block.
    fn owner_count(&self) -> usize;

    /// Returns the nodes that may hold data, and have not answered every question.
    fn silent_nodes(&self) -> Vec<NodeId>;
}

/// The kind of harm to a keeper's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Harm {
    /// Every storage node denies having some block.
    Lost,
    /// Some block cannot be had, but a storage node may still have it.
    Away,
    /// All blocks are there, and some have too few replicas.
    Lacking,
    /// Some block is lost, and an admin has accepted that.
    GivenUp,
}

/// A keeper whose data is harmed.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Harmed {
    pub keeper: Keeper,
    pub harm: Harm,
    pub loss: LossId,
    pub missing_count: u64,
    pub lacking_count: u64,
    /// True if a missing block may name further blocks.
    pub hides_more: bool,
}

/// The result of a walk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Checkup {
    pub harmed: Vec<Harmed>,
    pub silent_nodes: Vec<NodeId>,
    /// The bytes of one replica of all that each owner keeps.
    pub owner_bytes: BTreeMap<String, u64>,
    /// The round whose live set the visited blocks are. `None` if some needed blocks may be hidden.
    pub proven_round: Option<u64>,
}

impl Harmed {
    /// Returns true if data is missing, and nobody has given it up.
    #[must_use]
    pub fn is_missing(&self) -> bool {
        matches!(self.harm, Harm::Lost | Harm::Away)
    }
}

/// Names the first few of some keepers.
pub fn examples<'a>(mut harmed: impl Iterator<Item = &'a Harmed>) -> String {
    let first: Vec<String> =
        harmed.by_ref().take(EXAMPLES).map(|it| it.keeper.to_string()).collect();
    match harmed.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}

impl Checkup {
    /// Returns the keepers that miss data which nobody has given up.
    pub fn missing(&self) -> impl Iterator<Item = &Harmed> {
        self.harmed.iter().filter(|it| it.is_missing())
    }

    /// Encodes the `loss_report` for the masters.
    #[must_use]
    pub fn report(&self, keepers: &Keepers) -> Vec<u8> {
        let count = |harm| self.harmed.iter().filter(|it| it.harm == harm).count() as u64;
        let report = LossReport {
            checked_index: keepers.index.0,
            lost_count: count(Harm::Lost),
            away_count: count(Harm::Away),
            lacking_count: count(Harm::Lacking),
            is_incomplete: self.missing().any(|it| it.hides_more).into(),
            ..LossReport::default()
        };
        // While data is away, a loss that is given up has another ID.
        let current: BTreeSet<LossId> = self.harmed.iter().map(|it| it.loss).collect();
        let mut ended = Vec::new();
        if report.away_count == 0 {
            ended.extend(
                keepers
                    .given_up
                    .difference(&current)
                    .take(LOSSES_PER_REQUEST)
                    .map(|it| WireUuid::new(it.0)),
            );
        }
        proto::record::encode(&report, &[examples(self.missing()).as_bytes(), bytes_of(&ended)])
    }
}

/// Walks the keepers. Only a live set needs the segments that are kept for backups.
///
/// # Errors
/// The first error of `store`.
pub fn check<S: BlockStore>(
    keepers: &Keepers,
    is_for_live_set: bool,
    store: &mut S,
) -> Result<Checkup, S::Error> {
    let mut walk = Walk::new(store);
    let roots = walk.keepers(&keepers.keepers)?;
    let open_round = if is_for_live_set { keepers.open_round } else { None };
    let of_round = if open_round.is_some() { &keepers.keepers[..] } else { &[] };
    let replaced = of_round.iter().flat_map(|it| &it.replaced);
    let for_backups =
        walk.keeper(&Keeper { files: replaced.copied().collect(), ..Keeper::default() })?;
    walk.count_batch()?;

    let mut checkup = Checkup { silent_nodes: walk.store.silent_nodes(), ..Checkup::default() };
    let has_silent_nodes = !checkup.silent_nodes.is_empty();
    let is_any_harmed = walk.branches.iter().any(|it| it.tally.is_harmed());
    let may_return = |it: &Tally| it.is_in_doubt || has_silent_nodes;
    let mut owners: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    for (keeper, root) in keepers.keepers.iter().zip(roots) {
        owners.entry(&keeper.owner).or_default().push(root);
        let tally = if is_any_harmed { walk.sum(vec![root]) } else { Tally::default() };
        let Tally { loss, missing_count, lacking_count, hides_more, .. } = tally;
        let harm = match () {
            () if !tally.is_harmed() => continue,
            () if missing_count == 0 && !hides_more => Harm::Lacking,
            () if missing_count == 0 || may_return(&tally) => Harm::Away,
            () if keepers.given_up.contains(&loss) => Harm::GivenUp,
            () => Harm::Lost,
        };
        let keeper = keeper.clone();
        checkup.harmed.push(Harmed {
            keeper,
            harm,
            loss,
            missing_count,
            lacking_count,
            hides_more,
        });
    }
    let bytes = owners.into_iter().map(|(owner, roots)| (owner.into(), walk.sum(roots).byte_count));
    checkup.owner_bytes = bytes.collect();
    let for_backups = walk.sum(vec![for_backups]);
    let is_incomplete = checkup.missing().any(|it| it.hides_more)
        || for_backups.hides_more && may_return(&for_backups);
    checkup.proven_round = if is_incomplete { None } else { open_round };
    Ok(checkup)
}

#[derive(Clone, Copy, Debug, Default)]
struct Tally {
    byte_count: u64,
    missing_count: u64,
    lacking_count: u64,
    loss: LossId,
    hides_more: bool,
    /// True if a block could not be read, although a node has it.
    is_in_doubt: bool,
}

impl Tally {
    fn is_harmed(&self) -> bool {
        self.missing_count > 0 || self.lacking_count > 0 || self.hides_more
    }

    fn miss(&mut self, block: BlockId) {
        self.add(&Tally { missing_count: 1, loss: LossId(block.0), ..Tally::default() });
    }

    fn add(&mut self, other: &Tally) {
        self.byte_count = self.byte_count.saturating_add(other.byte_count);
        self.missing_count += other.missing_count;
        self.lacking_count += other.lacking_count;
        self.loss.0 = self.loss.0.wrapping_add(other.loss.0);
        self.hides_more |= other.hides_more;
        self.is_in_doubt |= other.is_in_doubt;
    }
}

/// A keeper, a root or a tree, with its own blocks.
#[derive(Debug, Default)]
struct Branch {
    tally: Tally,
    children: Vec<usize>,
}

/// One need of a block. Millions are kept, so the ID has no alignment of 16.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct BlockUse {
    block: [u8; 16],
    branch: u32,
    length: u32,
}

impl BlockUse {
    fn of(block: SourceBlock, branch: usize) -> BlockUse {
        let narrow = |number: u64| u32::try_from(number).unwrap_or(u32::MAX);
        BlockUse {
            block: block.block.0.to_le_bytes(),
            branch: narrow(branch as u64),
            length: narrow(block.length),
        }
    }
}

/// The blocks whose replicas are counted together.
#[derive(Debug, Default)]
struct Batch {
    /// Each block with a branch that needs it.
    needed: Vec<(SourceBlock, usize)>,
    /// Each block that could not be read, with the branch that tried.
    unread: Vec<(BlockId, usize)>,
    byte_count: u64,
    read_count: usize,
}

struct Walk<'a, S> {
    store: &'a mut S,
    branches: Vec<Branch>,
    known: BTreeMap<(FileId, RootKind, u64), usize>,
    deferred: Vec<(NamedFile, usize)>,
    current: usize,
    batch: Batch,
    recent: VecDeque<(BlockId, Option<Arc<Vec<u8>>>)>,
    /// Each need of a block, if the walk measures space. It then counts no replicas.
    uses: Option<Vec<BlockUse>>,
}

impl<'a, S: BlockStore> Walk<'a, S> {
    fn new(store: &'a mut S) -> Walk<'a, S> {
        let (branches, known, deferred, batch, recent) = Default::default();
        Walk { store, branches, known, deferred, current: 0, batch, recent, uses: None }
    }

    /// Visits all that these keepers need, and returns their branches.
    fn keepers(&mut self, keepers: &[Keeper]) -> Result<Vec<usize>, S::Error> {
        let mut branches = Vec::new();
        for keepers in keepers.chunks(FILES_AHEAD) {
            let files = keepers.iter().flat_map(|keeper| &keeper.files);
            let new = files.filter(|it| !self.known.contains_key(&(it.file, it.kind, it.length)));
            self.read_ahead(first_reads(new.take(FILES_AHEAD)));
            for keeper in keepers {
                branches.push(self.keeper(keeper)?);
            }
        }
        Ok(branches)
    }

    /// Visits all that a keeper needs, and returns its branch.
    fn keeper(&mut self, keeper: &Keeper) -> Result<usize, S::Error> {
        self.current = self.branches.len();
        self.branches.push(Branch::default());
        keeper.files.iter().for_each(|file| self.defer(*file));
        self.visit_deferred()?;
        for segments in keeper.segments.chunks(SEGMENTS_AHEAD) {
            self.read_ahead(segments.iter().map(|(segment, _)| BlockId(segment.0)).collect());
            for (segment, wanted) in segments {
                visit_outputs(self, *segment, (keeper.job.unwrap_or_default(), wanted))?;
                self.visit_deferred()?;
            }
        }
        Ok(self.current)
    }

    fn visit_deferred(&mut self) -> Result<(), S::Error> {
        let keeper = self.current;
        while !self.deferred.is_empty() {
            let next = self.deferred.split_off(self.deferred.len().saturating_sub(FILES_AHEAD));
            if next.len() > 1 {
                self.read_ahead(first_reads(next.iter().map(|(file, _)| file)));
            }
            for (file, branch) in next.into_iter().rev() {
                self.current = branch;
                visit(self, file)?;
            }
        }
        self.current = keeper;
        Ok(())
    }

    fn count_batch(&mut self) -> Result<(), S::Error> {
        let Batch { needed, unread, .. } = std::mem::take(&mut self.batch);
        let of_unread = unread.iter().map(|(block, _)| content(*block, 0));
        let mut seen = BTreeSet::new();
        let all = needed.iter().map(|it| it.0).chain(of_unread);
        let blocks: Vec<SourceBlock> = all.filter(|it| seen.insert(it.block)).collect();
        let counted = self.store.count(&blocks)?;
        let counted: BTreeMap<BlockId, Replicas> =
            blocks.iter().map(|it| it.block).zip(counted).collect();
        let replicas = |block| counted.get(&block).copied().unwrap_or_default();
        let most = u8::try_from(self.store.owner_count()).unwrap_or(u8::MAX);
        for (SourceBlock { block, length, .. }, branch) in needed {
            let (tally, Replicas { found, wanted }) =
                (&mut self.branches[branch].tally, replicas(block));
            tally.byte_count = tally.byte_count.saturating_add(length);
            match found {
                0 => tally.miss(block),
                _ => tally.lacking_count += u64::from(found < wanted.min(most)),
            }
        }
        for (block, branch) in unread {
            self.branches[branch].tally.is_in_doubt |= replicas(block).found > 0;
        }
        Ok(())
    }

    /// Adds up these branches and all below them, each once.
    fn sum(&self, mut open: Vec<usize>) -> Tally {
        let mut sum = Tally::default();
        let mut seen = BTreeSet::new();
        while let Some(branch) = open.pop().map(|at| &self.branches[at]) {
            sum.add(&branch.tally);
            open.extend(branch.children.iter().filter(|child| seen.insert(**child)));
        }
        sum
    }
}

impl<S: BlockStore> Visitor for Walk<'_, S> {
    type Error = S::Error;

    fn read(&mut self, block: BlockId) -> Result<Option<Arc<Vec<u8>>>, S::Error> {
        let bytes = match self.recent.iter().find(|(known, _)| *known == block) {
            Some((_, bytes)) => bytes.clone(),
            None => {
                let bytes = self.store.read(block)?.map(Arc::new);
                self.batch.read_count += 1;
                self.recent.truncate(RECENT_BLOCKS - 1);
                self.recent.push_front((block, bytes.clone()));
                bytes
            }
        };
        if bytes.is_none() {
            self.branches[self.current].tally.hides_more = true;
            self.batch.unread.push((block, self.current));
        }
        Ok(bytes)
    }

    fn read_ahead(&mut self, mut blocks: Vec<BlockId>) {
        blocks.retain(|block| self.recent.iter().all(|(known, _)| known != block));
        if !blocks.is_empty() {
            self.store.read_ahead(&blocks);
        }
    }

    fn need(&mut self, block: SourceBlock) -> Result<(), S::Error> {
        if let Some(uses) = &mut self.uses {
            uses.push(BlockUse::of(block, self.current));
            return Ok(());
        }
        let batch = &mut self.batch;
        batch.needed.push((block, self.current));
        batch.byte_count += block.length;
        let is_full = batch.needed.len() >= BATCH_BLOCKS
            || batch.byte_count >= BATCH_BYTES
            || batch.read_count >= BATCH_READS;
        if is_full { self.count_batch() } else { Ok(()) }
    }

    fn defer(&mut self, file: NamedFile) {
        let branch = *self.known.entry((file.file, file.kind, file.length)).or_insert_with(|| {
            self.deferred.push((file, self.branches.len()));
            self.branches.push(Branch::default());
            self.branches.len() - 1
        });
        self.branches[self.current].children.push(branch);
    }

    fn reject(&mut self, file: FileId) -> Result<(), S::Error> {
        let tally = &mut self.branches[self.current].tally;
        tally.miss(BlockId(file.0));
        tally.hides_more = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
