//! The blocks of a place's backups, in packs that never change.
//!
//! A pack has [`MAGIC`], the bytes of its blocks, the list of its [`Entry`]s, and the length of that
//! list. An index repeats the lists of some packs, so that nobody has to read those. A pack without
//! one is read instead. A *draft* is the index of one pack of a backup that has not ended. The name of
//! either is its digest. An empty file with `.damaged` behind a pack's name makes later commands verify
//! that pack before they trust it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use proto::digest::{Digest, verify};
use proto::ids::BlockId;
use proto::status::BlockKind;
use remuda::remote::error::{Result, fail};
use serde::{Deserialize, Serialize};

use super::place::Place;

const MAGIC: &[u8] = b"RmdPack\x01";

const PACK: &str = "pack";
const INDEX: &str = "index";
const DRAFT: &str = "draft";
const MARK: &str = "pack.damaged";

/// The size at which a pack is closed. A refill reads a whole pack for one block.
const PACK_BYTES: usize = 16 << 20;

/// The blocks at which an index is closed. It then has about 25 MB.
const INDEX_ENTRIES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) block: BlockId,
    pub(super) kind: BlockKind,
    pub(super) length: u32,
    /// An index may have a higher number than the pack.
    pub(super) replica_count: u8,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pack {
    pub(super) name: String,
    pub(super) length: u64,
    pub(super) entries: Vec<Entry>,
    /// The name of an index that has these entries.
    #[serde(skip)]
    pub(super) index: Option<String>,
    /// True if only an interrupted backup has used it.
    #[serde(skip)]
    pub(super) is_left_over: bool,
}

/// The entry of a block in an intact pack.
#[derive(Clone, Copy, Debug)]
pub(super) struct Location {
    /// The open pack is past the end.
    pub(super) pack: u32,
    pub(super) entry: u32,
    /// True if the new backup needs the block. During pruning, it is true if any kept backup does.
    pub(super) is_needed: bool,
}

/// The pack that new blocks are added to. It is only in memory.
#[derive(Default)]
struct OpenPack {
    entries: Vec<Entry>,
    bytes: Vec<u8>,
}

/// A name in a place, with its bytes.
pub(super) type NewFile = (String, Vec<u8>);

/// The packs in one place.
pub(super) struct Archive {
    pub(super) place: Place,
    /// The names of all packs, indexes, drafts and marks, and of unfinished ones.
    pub(super) names: BTreeSet<String>,
    pub(super) packs: Vec<Pack>,
    pub(super) blocks: BTreeMap<BlockId, Location>,
    open: OpenPack,
    /// The packs that are cut off or damaged, as far as they were looked at.
    pub(super) damaged: BTreeSet<String>,
    /// The intact blocks of those packs. A new backup does not count on them.
    salvageable: BTreeSet<BlockId>,
}

impl Archive {
    /// Returns true if a backup with files was completed in this place.
    pub(super) fn exists(place: &Place) -> Result<bool> {
        Ok(place.list()?.keys().any(|name| ending(name) == Some(INDEX)))
    }

    /// Finds the packs. If `verifies` is set, reads them all, and leaves out those with any damage.
    pub(super) fn open(place: &Place, verifies: bool) -> Result<Archive> {
        let mut lengths = place.list()?;
        lengths.retain(|name, _| ending(name).is_some());
        let mut listed = read_indexes(place, &lengths)?;
        let mut archive = Archive {
            place: place.clone(),
            names: lengths.keys().cloned().collect(),
            packs: Vec::new(),
            blocks: BTreeMap::new(),
            open: OpenPack::default(),
            damaged: BTreeSet::new(),
            salvageable: BTreeSet::new(),
        };
        let mut verified = BTreeSet::new();
        for (name, &length) in lengths.iter().filter(|(name, _)| ending(name) == Some(PACK)) {
            let unlisted = || Pack { name: name.clone(), length, ..Pack::default() };
            let pack = listed.remove(name).unwrap_or_else(unlisted);
            let position = archive.packs.len();
            let is_suspect = pack.length != length || lengths.contains_key(&mark_of(name));
            // A refill still takes the intact blocks of a damaged pack.
            archive.packs.push(pack);
            if verifies || is_suspect || archive.packs[position].entries.is_empty() {
                archive.verify(position)?;
                verified.insert(position);
            }
        }
        // A block is in two packs if one of them is damaged, or after a kill during pruning.
        let sharing = archive.locate_blocks();
        if !sharing.is_empty() {
            sharing.difference(&verified).try_for_each(|position| archive.verify(*position))?;
            archive.locate_blocks();
        }
        Ok(archive)
    }

    fn verify(&mut self, position: usize) -> Result<()> {
        let pack = &mut self.packs[position];
        let bytes = self.place.get(&pack.name)?.unwrap_or_default();
        let own_list = entries_of(&bytes).unwrap_or_default();
        let has_own_list = !own_list.is_empty()
            && (pack.entries.is_empty() || blocks_of(&own_list).eq(blocks_of(&pack.entries)));
        if pack.entries.is_empty() {
            pack.entries = own_list;
        }
        let intact = Vec::from_iter(pack.intact_blocks(&bytes).map(|(entry, _)| entry.block));
        if !has_own_list || bytes.len() as u64 != pack.length || intact.len() < pack.entries.len() {
            self.damaged.insert(pack.name.clone());
            self.salvageable.extend(intact);
        }
        Ok(())
    }

    /// Records the damaged packs that stay.
    pub(super) fn mark_damaged(&self) -> Result<()> {
        for name in self.damaged.intersection(&self.names) {
            if !self.names.contains(&mark_of(name)) {
                self.place.put(&mark_of(name), Vec::new())?;
            }
        }
        Ok(())
    }

    /// Returns true if a block can be read, as far as the packs were looked at.
    pub(super) fn is_readable(&self, block: BlockId) -> bool {
        self.blocks.contains_key(&block) || self.salvageable.contains(&block)
    }

    /// Fills `blocks`. Returns the positions of the packs that share a block with another.
    fn locate_blocks(&mut self) -> BTreeSet<usize> {
        let mut sharing = BTreeSet::new();
        self.blocks.clear();
        for (pack, position) in self.packs.iter().zip(0..) {
            if self.damaged.contains(&pack.name) {
                continue;
            }
            for (block, entry) in blocks_of(&pack.entries).zip(0..) {
                let location = Location { pack: position, entry, is_needed: false };
                if let Some(other) = self.blocks.insert(block, location) {
                    sharing.extend([other.pack as usize, position as usize]);
                }
            }
        }
        sharing
    }

    /// Returns true if the archive has a block, and then keeps it with at least so many replicas.
    pub(super) fn keep(&mut self, block: BlockId, replica_count: u8) -> bool {
        let Some(location) = self.blocks.get_mut(&block) else { return false };
        location.is_needed = true;
        // The open pack is not listed yet, and has the present numbers.
        if let Some(pack) = self.packs.get_mut(location.pack as usize)
            && let entry = &mut pack.entries[location.entry as usize]
            && entry.replica_count < replica_count
        {
            entry.replica_count = replica_count;
            pack.index = None;
        }
        true
    }

    pub(super) fn needed_blocks(&self) -> impl Iterator<Item = (BlockId, Location)> {
        let all = self.blocks.iter().map(|(block, location)| (*block, *location));
        all.filter(|(_, location)| location.is_needed)
    }

    /// Returns the needed bytes of each pack, or `None` if it has no needed block. One may be empty.
    pub(super) fn needed_bytes(&self) -> Vec<Option<u64>> {
        let mut bytes = vec![None; self.packs.len()];
        for (_, Location { pack, entry, .. }) in self.needed_blocks() {
            let length = self.packs[pack as usize].entries[entry as usize].length;
            *bytes[pack as usize].get_or_insert(0) += u64::from(length);
        }
        bytes
    }

    /// Adds a needed block to the open pack. Returns true if that is full.
    pub(super) fn add(&mut self, entry: Entry, content: &[u8]) -> bool {
        let OpenPack { entries, bytes } = &mut self.open;
        if entries.is_empty() {
            bytes.reserve(PACK_BYTES + proto::limits::BLOCK_BYTES);
            bytes.extend_from_slice(MAGIC);
        }
        let location = Location {
            pack: self.packs.len() as u32,
            entry: entries.len() as u32,
            is_needed: true,
        };
        self.blocks.insert(entry.block, location);
        entries.push(entry);
        bytes.extend_from_slice(content);
        bytes.len() + size_of_val(&entries[..]) >= PACK_BYTES
    }

    /// Closes the open pack, unless it is empty. The caller writes it.
    pub(super) fn close_pack(&mut self) -> Result<Option<NewFile>> {
        let OpenPack { entries, mut bytes } = std::mem::take(&mut self.open);
        if entries.is_empty() {
            return Ok(None);
        }
        let list = postcard::to_stdvec(&entries)?;
        bytes.extend_from_slice(&list);
        bytes.extend_from_slice(&(list.len() as u32).to_le_bytes());
        let name = format!("{:032x}.{PACK}", node::random::bits()?);
        let length = bytes.len() as u64;
        self.packs.push(Pack { name: name.clone(), length, entries, ..Pack::default() });
        self.names.insert(name.clone());
        Ok(Some((name, bytes)))
    }

    /// Returns the draft of the pack that was closed last. The caller writes it before that pack, so
    /// that the next backup need not read the packs of an interrupted one.
    pub(super) fn draft(&mut self) -> Result<NewFile> {
        let bytes = postcard::to_stdvec(&self.packs[self.packs.len() - 1..])?;
        let name = name_of(&bytes, DRAFT);
        self.names.insert(name.clone());
        Ok((name, bytes))
    }

    /// Makes sure that every needed pack is there, and has an index. The new state may follow.
    pub(super) fn complete(&mut self) -> Result<()> {
        let lengths = self.place.list()?;
        for (pack, needed) in self.packs.iter().zip(self.needed_bytes()) {
            if needed.is_some() && lengths.get(&pack.name) != Some(&pack.length) {
                fail!("the pack {} was removed or changed during the backup", pack.name);
            }
        }
        self.index_needed()?;
        // If its index were lost later, a draft would make a needed pack look left over. Keys that may
        // not delete leave the drafts, but also the packs.
        let drafts = self.names.iter().filter(|name| ending(name) == Some(DRAFT));
        for name in Vec::from_iter(drafts.cloned()) {
            if self.remove(&name).is_err() {
                break;
            }
        }
        Ok(())
    }

    /// Writes indexes for the needed packs that have none.
    pub(super) fn index_needed(&mut self) -> Result<()> {
        let needed = self.needed_bytes();
        let lacks_index =
            |position: &usize| needed[*position].is_some() && self.packs[*position].index.is_none();
        self.index(&Vec::from_iter((0..self.packs.len()).filter(lacks_index)))
    }

    /// Writes an index for the pack that was closed last.
    pub(super) fn index_last(&mut self) -> Result<()> {
        self.index(&[self.packs.len() - 1])
    }

    fn index(&mut self, mut positions: &[usize]) -> Result<()> {
        while !positions.is_empty() {
            let mut entry_count = 0;
            let mut own = Vec::new();
            while entry_count < INDEX_ENTRIES
                && let Some(&position) = positions.split_off_first()
            {
                entry_count += self.packs[position].entries.len();
                own.push(position);
            }
            let packs = Vec::from_iter(own.iter().map(|position| &self.packs[*position]));
            let bytes = postcard::to_stdvec(&packs)?;
            let name = name_of(&bytes, INDEX);
            self.place.put(&name, bytes)?;
            own.into_iter().for_each(|position| self.packs[position].index = Some(name.clone()));
            self.names.insert(name);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, name: &str) -> Result<()> {
        self.place.remove(name)?;
        self.names.remove(name);
        Ok(())
    }
}

impl Pack {
    /// Returns those blocks in the pack's bytes that match their digests.
    pub(super) fn intact_blocks<'b>(
        &self,
        bytes: &'b [u8],
    ) -> impl Iterator<Item = (Entry, &'b [u8])> {
        let mut rest = bytes.get(MAGIC.len()..).unwrap_or_default();
        let all = self
            .entries
            .iter()
            .map_while(move |entry| Some((*entry, rest.split_off(..entry.length as usize)?)));
        all.filter(|(entry, content)| verify(entry.kind, entry.block, content).is_ok())
    }

    /// Returns the place of each block in the pack's bytes.
    pub(super) fn ranges(&self) -> Vec<Range<u64>> {
        let mut end = MAGIC.len() as u64;
        let range = |entry: &Entry| {
            let start = end;
            end += u64::from(entry.length);
            start..end
        };
        self.entries.iter().map(range).collect()
    }

    fn replica_count(&self) -> u64 {
        self.entries.iter().map(|entry| u64::from(entry.replica_count)).sum()
    }
}

/// Returns the packs that the indexes and drafts list, by their names. Passes over a damaged one.
fn read_indexes(place: &Place, lengths: &BTreeMap<String, u64>) -> Result<BTreeMap<String, Pack>> {
    let mut listed = BTreeMap::<String, Pack>::new();
    for kind in [INDEX, DRAFT] {
        for name in lengths.keys().filter(|name| ending(name) == Some(kind)) {
            let bytes = place.get(name)?.filter(|bytes| name_of(bytes, kind) == *name);
            let packs = bytes.and_then(|bytes| postcard::from_bytes::<Vec<Pack>>(&bytes).ok());
            for mut pack in packs.into_iter().flatten() {
                pack.index = (kind == INDEX).then(|| name.clone());
                pack.is_left_over = kind == DRAFT;
                // The numbers of replicas only grow, so the highest are the newest.
                let known = listed.get(&pack.name);
                if known.is_none_or(|known| known.replica_count() < pack.replica_count()) {
                    listed.insert(pack.name.clone(), pack);
                }
            }
        }
    }
    Ok(listed)
}

pub(super) fn mark_of(pack: &str) -> String {
    format!("{pack}.damaged")
}

fn blocks_of(entries: &[Entry]) -> impl Iterator<Item = BlockId> {
    entries.iter().map(|entry| entry.block)
}

fn entries_of(pack: &[u8]) -> Option<Vec<Entry>> {
    let (rest, length) = pack.strip_prefix(MAGIC)?.split_last_chunk()?;
    let begin = rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?;
    postcard::from_bytes(&rest[begin..]).ok()
}

fn name_of(bytes: &[u8], ending: &str) -> String {
    format!("{:032x}.{ending}", Digest::of(BlockKind::Content, bytes).to_uuid())
}

/// Returns the ending of a file of the archive, also of an unfinished one.
fn ending(name: &str) -> Option<&str> {
    let (stem, ending) = name.split_once('.')?;
    let is_own = ending == MARK
        || matches!(
            ending.split('.').collect::<Vec<_>>()[..],
            [PACK | INDEX | DRAFT] | [PACK | INDEX | DRAFT, _, "new"]
        );
    (is_own && stem.len() == 32 && stem.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then_some(ending)
}
