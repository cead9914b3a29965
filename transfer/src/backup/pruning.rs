//! Deletes the blocks that no kept backup needs. A needed block is in a durable pack at every moment.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use client::Client;
use proto::ids::BlockId;
use remuda::remote::error::Result;

use super::archive::{Archive, Entry, Pack, mark_of};
use super::place::{HasTurn, check_turn};

/// Packs are rewritten until the dead bytes are at most the needed ones divided by this.
const NEEDED_PER_DEAD_BYTE: u64 = 5;

impl Archive {
    /// Deletes the packs of interrupted backups of which the new one needs nothing. They may fill the disk.
    pub(super) fn drop_left_over(&mut self, has_turn: HasTurn<'_>) -> Result<()> {
        let needed = self.needed_bytes();
        let is_dropped =
            |position: usize| self.packs[position].is_left_over && needed[position].is_none();
        let dropped =
            BTreeSet::from_iter((0..self.packs.len()).filter(|position| is_dropped(*position)));
        self.blocks.retain(|_, location| !dropped.contains(&(location.pack as usize)));
        for position in dropped {
            self.delete(&self.packs[position].name.clone(), has_turn)?;
        }
        Ok(())
    }

    /// The blocks of all kept backups must be marked as needed, and the new state must be durable.
    /// If some needed blocks are missing, a damaged pack may have their last copies.
    /// A needed block that proves damaged is copied again from the cluster.
    pub(super) fn prune(
        &mut self,
        client: &Client,
        lacks_blocks: bool,
        has_turn: HasTurn<'_>,
    ) -> Result<()> {
        self.index_needed()?;
        // This makes room for the new packs.
        self.delete_unneeded(lacks_blocks, has_turn)?;
        let mut emptied = Vec::new();
        for position in self.packs_to_rewrite() {
            let pack = self.packs[position].clone();
            let bytes = self.place.get(&pack.name)?.unwrap_or_default();
            let intact = BTreeMap::from_iter(
                pack.intact_blocks(&bytes).map(|(entry, content)| (entry.block, content)),
            );
            let with_content = |entry: &Entry| {
                let content = match intact.get(&entry.block) {
                    Some(content) => Cow::Borrowed(*content),
                    None => Cow::Owned(fetch_again(client, entry)?),
                };
                Some((*entry, content))
            };
            let needed =
                pack.entries.iter().filter(|entry| self.is_needed_from(position, entry.block));
            let Some(blocks) = needed.map(with_content).collect::<Option<Vec<_>>>() else {
                self.damaged.insert(pack.name);
                continue;
            };
            for (entry, content) in blocks {
                if self.add(entry, &content) {
                    self.replace(&mut emptied, has_turn)?;
                }
            }
            emptied.push(pack.name);
        }
        self.replace(&mut emptied, has_turn)?;
        self.delete_unneeded(lacks_blocks, has_turn)
    }

    fn is_needed_from(&self, position: usize, block: BlockId) -> bool {
        let location = self.blocks.get(&block);
        location.is_some_and(|location| location.is_needed && location.pack as usize == position)
    }

    /// Chooses those with the largest dead share, which cost the least to rewrite.
    fn packs_to_rewrite(&self) -> Vec<usize> {
        struct Use {
            position: usize,
            needed: u64,
            dead: u64,
        }
        let content_bytes =
            |pack: &Pack| pack.entries.iter().map(|entry| u64::from(entry.length)).sum::<u64>();
        let mut uses = Vec::new();
        for (position, needed) in self.needed_bytes().into_iter().enumerate() {
            let all = content_bytes(&self.packs[position]);
            uses.extend(needed.map(|needed| Use { position, needed, dead: all - needed }));
        }
        let allowed = uses.iter().map(|pack| pack.needed).sum::<u64>() / NEEDED_PER_DEAD_BYTE;
        let mut dead = uses.iter().map(|pack| pack.dead).sum::<u64>();
        uses.sort_by(|one, other| (other.dead * one.needed).cmp(&(one.dead * other.needed)));
        let mut chosen = Vec::new();
        for pack in uses {
            if pack.dead > pack.needed || pack.dead > 0 && dead > allowed {
                dead -= pack.dead;
                chosen.push(pack.position);
            }
        }
        chosen
    }

    /// Writes the open pack, and deletes the packs whose needed blocks have all moved.
    fn replace(&mut self, emptied: &mut Vec<String>, has_turn: HasTurn<'_>) -> Result<()> {
        if let Some((name, bytes)) = self.close_pack()? {
            self.place.put(&name, bytes)?;
            self.index_last()?;
        }
        emptied.drain(..).try_for_each(|name| self.delete(&name, has_turn))
    }

    fn delete_unneeded(&mut self, keeps_damaged: bool, has_turn: HasTurn<'_>) -> Result<()> {
        let mut kept = BTreeSet::new();
        for (pack, needed) in self.packs.iter().zip(self.needed_bytes()) {
            if needed.is_some() || keeps_damaged && self.damaged.contains(&pack.name) {
                kept.insert(pack.name.clone());
                kept.extend(pack.index.clone());
                if self.damaged.contains(&pack.name) {
                    kept.insert(mark_of(&pack.name));
                }
            }
        }
        let unneeded = Vec::from_iter(self.names.difference(&kept).cloned());
        unneeded.iter().try_for_each(|name| self.delete(name, has_turn))
    }

    fn delete(&mut self, name: &str, has_turn: HasTurn<'_>) -> Result<()> {
        check_turn(has_turn)?;
        self.remove(name)
    }

    /// Returns a damaged pack that a kept backup counts on.
    pub(super) fn unrepaired(&self) -> Option<&str> {
        let needed =
            self.needed_blocks().filter_map(|(_, location)| self.packs.get(location.pack as usize));
        needed.map(|pack| pack.name.as_str()).find(|name| self.damaged.contains(*name))
    }
}

fn fetch_again(client: &Client, entry: &Entry) -> Option<Vec<u8>> {
    let pending = client.begin_block(entry.block, Some(entry.kind), Some(entry.length.into()));
    Some(pending.wait().ok()?.ok()?.to_vec())
}
