//! The blocks of a backup, in packs that never change.
//!
//! A pack has [`MAGIC`], the bytes of its blocks, the list of its [`Entry`]s, and the length of that
//! list. An index repeats the lists of some packs, so that nobody has to read those. It is only a
//! cache: a pack without an index, as after an interruption, is read instead. The name of an index is
//! its digest.

use std::collections::{BTreeMap, BTreeSet};

use proto::digest::{Digest, verify};
use proto::ids::BlockId;
use proto::status::BlockKind;
use remuda::remote::error::{Result, fail};
use serde::{Deserialize, Serialize};

use super::place::Place;

const MAGIC: &[u8] = b"RmdPack\x01";

/// The size at which a pack is closed. A refill reads a whole pack for one block.
const PACK_BYTES: usize = 16 << 20;

/// The blocks at which an index is closed. It then has about 25 MB.
const INDEX_ENTRIES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) block: BlockId,
    pub(super) kind: BlockKind,
    pub(super) length: u32,
    pub(super) replica_count: u8,
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct Pack {
    pub(super) name: String,
    length: u64,
    pub(super) entries: Vec<Entry>,
    /// The name of an index that lists the pack.
    #[serde(skip)]
    index: Option<String>,
    /// True if the new backup needs one of its blocks.
    #[serde(skip)]
    is_needed: bool,
}

/// The pack that new blocks are added to. It is only in memory.
#[derive(Default)]
struct OpenPack {
    entries: Vec<Entry>,
    bytes: Vec<u8>,
}

/// The packs in one place.
pub(super) struct Archive<'a> {
    pub(super) place: Place<'a>,
    /// The names that were there at the start.
    old_names: BTreeSet<String>,
    pub(super) packs: Vec<Pack>,
    /// The position of each block's pack. That of the open pack is past the end.
    pub(super) blocks: BTreeMap<BlockId, usize>,
    open: OpenPack,
    /// The packs that are cut off or damaged, as far as they were looked at.
    pub(super) damaged: BTreeSet<String>,
}

impl<'a> Archive<'a> {
    /// Returns true if a backup with files was completed in this place.
    pub(super) fn exists(place: Place<'_>) -> Result<bool> {
        Ok(place.list()?.keys().any(|name| ending(name) == Some("index")))
    }

    /// Finds the packs. If `verifies` is set, reads them all, and leaves out those with any damage.
    pub(super) fn open(place: Place<'a>, verifies: bool) -> Result<Archive<'a>> {
        let mut lengths = place.list()?;
        lengths.retain(|name, _| ending(name).is_some());
        let names_with = |wanted| lengths.keys().filter(move |name| ending(name) == Some(wanted));
        let mut indexed = BTreeMap::new();
        for name in names_with("index") {
            for pack in read_index(place, name)? {
                indexed.insert(pack.name.clone(), pack);
            }
        }
        let mut archive = Archive {
            place,
            old_names: lengths.keys().cloned().collect(),
            packs: Vec::new(),
            blocks: BTreeMap::new(),
            open: OpenPack::default(),
            damaged: BTreeSet::new(),
        };
        for name in names_with("pack") {
            let mut pack = match indexed.remove(name) {
                Some(pack) => pack,
                None => Pack { name: name.clone(), length: lengths[name], ..Pack::default() },
            };
            let mut is_intact = pack.length == lengths[name];
            if verifies || pack.index.is_none() {
                let bytes = place.get(name)?.unwrap_or_default();
                pack.entries = entries_of(&bytes).unwrap_or_default();
                let intact_count = pack.intact_blocks(&bytes).count();
                is_intact &= intact_count > 0 && intact_count == pack.entries.len();
            }
            if is_intact {
                for entry in &pack.entries {
                    let other_pack = archive.blocks.insert(entry.block, archive.packs.len());
                    // A block is only saved again if its pack is damaged. Find out which one that is.
                    if other_pack.is_some() && !verifies {
                        return Archive::open(place, true);
                    }
                }
            } else {
                archive.damaged.insert(name.clone());
            }
            // A refill still takes the intact blocks of a damaged pack.
            archive.packs.push(pack);
        }
        Ok(archive)
    }

    #[must_use]
    pub(super) fn is_empty(&self) -> bool {
        self.packs.is_empty()
    }

    /// Returns true if the archive has a block, and then keeps it for the new backup.
    pub(super) fn keep(&mut self, block: BlockId) -> bool {
        let Some(&position) = self.blocks.get(&block) else { return false };
        // The open pack is not listed yet, and is needed anyway.
        if let Some(pack) = self.packs.get_mut(position) {
            pack.is_needed = true;
        }
        true
    }

    /// Adds a block to the open pack. Returns true if that is full.
    pub(super) fn add(&mut self, entry: Entry, content: &[u8]) -> bool {
        let OpenPack { entries, bytes } = &mut self.open;
        if entries.is_empty() {
            bytes.reserve(PACK_BYTES + proto::limits::BLOCK_BYTES);
            bytes.extend_from_slice(MAGIC);
        }
        self.blocks.insert(entry.block, self.packs.len());
        entries.push(entry);
        bytes.extend_from_slice(content);
        bytes.len() + size_of_val(&entries[..]) >= PACK_BYTES
    }

    /// Closes the open pack, unless it is empty. The caller writes the bytes under the name.
    pub(super) fn close_pack(&mut self) -> Result<Option<(String, Vec<u8>)>> {
        let OpenPack { entries, mut bytes } = std::mem::take(&mut self.open);
        if entries.is_empty() {
            return Ok(None);
        }
        let list = postcard::to_stdvec(&entries)?;
        bytes.extend_from_slice(&list);
        bytes.extend_from_slice(&(list.len() as u32).to_le_bytes());
        let name = format!("{:032x}.pack", node::random::bits()?);
        let length = bytes.len() as u64;
        self.packs.push(Pack { name: name.clone(), length, entries, index: None, is_needed: true });
        Ok(Some((name, bytes)))
    }

    /// Makes sure that every needed pack is there, and has an index. The new state may follow.
    pub(super) fn complete(&mut self) -> Result<()> {
        let lengths = self.place.list()?;
        for pack in self.packs.iter().filter(|pack| pack.is_needed) {
            if lengths.get(&pack.name) != Some(&pack.length) {
                fail!("the pack {} was removed or changed during the backup", pack.name);
            }
        }
        let mut unindexed =
            self.packs.iter_mut().filter(|pack| pack.is_needed && pack.index.is_none()).peekable();
        while unindexed.peek().is_some() {
            let mut packs = Vec::new();
            let mut count = 0;
            while let Some(pack) = unindexed.next_if(|_| count < INDEX_ENTRIES) {
                count += pack.entries.len();
                packs.push(pack);
            }
            let bytes = postcard::to_stdvec(&packs)?;
            let name = index_name(&bytes);
            self.place.put(&name, bytes)?;
            for pack in packs {
                pack.index = Some(name.clone());
            }
        }
        Ok(())
    }

    /// Deletes what only earlier backups needed. The new state must be durable.
    pub(super) fn prune(self, may_delete: impl Fn() -> bool) -> Result<()> {
        let mut unneeded = self.old_names;
        for pack in self.packs.iter().filter(|pack| pack.is_needed) {
            unneeded.remove(&pack.name);
            if let Some(index) = &pack.index {
                unneeded.remove(index);
            }
        }
        for name in unneeded {
            // Another backup may get the lock meanwhile, and rely on these packs.
            if !may_delete() {
                break;
            }
            self.place.remove(&name)?;
        }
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
}

/// Returns no packs for a damaged index, so that they are read themselves.
fn read_index(place: Place<'_>, name: &str) -> Result<Vec<Pack>> {
    let Some(bytes) = place.get(name)?.filter(|bytes| index_name(bytes) == name) else {
        return Ok(Vec::new());
    };
    let mut packs: Vec<Pack> = postcard::from_bytes(&bytes).unwrap_or_default();
    for pack in &mut packs {
        pack.index = Some(name.to_owned());
    }
    Ok(packs)
}

fn entries_of(pack: &[u8]) -> Option<Vec<Entry>> {
    let (rest, length) = pack.strip_prefix(MAGIC)?.split_last_chunk()?;
    let begin = rest.len().checked_sub(u32::from_le_bytes(*length) as usize)?;
    postcard::from_bytes(&rest[begin..]).ok()
}

fn index_name(bytes: &[u8]) -> String {
    format!("{:032x}.index", Digest::of(BlockKind::Content, bytes).to_uuid())
}

/// Returns the ending of a pack, an index or an unfinished one. Any other file is not of the backup.
fn ending(name: &str) -> Option<&str> {
    let (stem, ending) = name.split_once('.')?;
    let is_own = matches!(
        ending.split('.').collect::<Vec<_>>()[..],
        ["pack" | "index"] | ["pack" | "index", _, "new"]
    );
    (is_own && stem.len() == 32 && stem.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then_some(ending)
}
