//! Copies the blocks of all names and jobs into an archive, and missing ones back.

use std::collections::{BTreeSet, VecDeque};
use std::thread::{Scope, ScopedJoinHandle};

use client::logic::check::{Checkup, Replicas};
use client::logic::transfer::SourceBlock;
use client::{Client, Depth};
use proto::ids::BlockId;
use proto::keepers::Keepers;
use remuda::remote::error::{Error, Result};

use super::archive::{Archive, Entry};
use crate::patience::check_interruption;

/// The limits of the blocks in flight.
const WINDOW_BLOCKS: usize = 1_024;
const WINDOW_BYTES: u64 = 32 << 20;

/// The packs that are written at once.
const WRITERS: usize = 4;

#[derive(Clone, Copy, Debug, Default)]
pub struct Tally {
    pub block_count: u64,
    pub byte_count: u64,
}

/// The blocks that were copied, and the state of the cluster's data.
#[derive(Debug)]
pub(super) struct Copied {
    pub(super) tally: Tally,
    pub(super) checkup: Checkup,
}

impl Tally {
    fn add(&mut self, content: &[u8]) {
        self.block_count += 1;
        self.byte_count += content.len() as u64;
    }
}

type Writers<'s> = VecDeque<ScopedJoinHandle<'s, Result<()>>>;

impl Archive {
    /// Marks the blocks that names and jobs need, and copies none.
    pub(super) fn keep_what_is_there(&mut self, client: &Client, keepers: &Keepers) -> Result<()> {
        let mut keep = |blocks: &[(SourceBlock, Replicas)]| {
            blocks.iter().for_each(|(source, _)| _ = self.keep(source.block, 0));
            check_interruption()
        };
        client.check_keepers(keepers, Depth::Count, &mut keep).map(drop)
    }

    /// Copies the blocks that names and jobs need and that the archive lacks.
    pub(super) fn save(
        &mut self,
        client: &Client,
        keepers: &Keepers,
        progress: &mut dyn FnMut(Tally),
    ) -> Result<Copied> {
        let mut report = |tally| {
            progress(tally);
            check_interruption()
        };
        std::thread::scope(|scope| {
            let mut tally = Tally::default();
            let mut writers = Writers::new();
            let checkup = client.check_keepers(keepers, Depth::Count, &mut |blocks| {
                report(tally)?;
                let mut new = Vec::new();
                for &(source, replicas) in blocks {
                    // The archive may have the last copy of a lost block, so that is kept too.
                    let is_saved = self.keep(source.block, replicas.wanted);
                    if !is_saved && replicas.found > 0 {
                        new.push((source, replicas));
                    }
                }
                fetch(client, &new, &mut |entry, content| {
                    tally.add(content);
                    report(tally)?;
                    let is_full = self.add(entry, content);
                    if is_full {
                        self.write_pack(scope, &mut writers, WRITERS)?;
                    }
                    Ok(())
                })
            })?;
            self.write_pack(scope, &mut writers, 0)?;
            Ok(Copied { tally, checkup })
        })
    }

    /// Starts to write the open pack, and waits until at most `most` packs are being written.
    fn write_pack<'s>(
        &mut self,
        scope: &'s Scope<'s, '_>,
        writers: &mut Writers<'s>,
        most: usize,
    ) -> Result<()> {
        if let Some(pack) = self.close_pack()? {
            let files = [self.draft()?, pack];
            let place = self.place.clone();
            writers.push_back(scope.spawn(move || {
                files.into_iter().try_for_each(|(name, bytes)| place.put(&name, bytes))
            }));
        }
        let mut oldest = writers.drain(..writers.len().saturating_sub(most));
        oldest.try_for_each(|writer| {
            writer.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        })
    }

    /// Stores the blocks that names and jobs miss. A tree that is back shows further ones, so this walks
    /// until nothing more comes back.
    pub(super) fn refill(
        &mut self,
        client: &Client,
        keepers: &Keepers,
        progress: &mut dyn FnMut(Tally),
    ) -> Result<Copied> {
        let mut tally = Tally::default();
        let mut tried = BTreeSet::new();
        loop {
            let mut missing = BTreeSet::new();
            let before = tally.block_count;
            let checkup = client.check_keepers::<Error>(keepers, Depth::Count, &mut |blocks| {
                for (source, replicas) in blocks {
                    // Each block is tried once, so that the walks end.
                    if replicas.found == 0 && tried.insert(source.block) {
                        missing.insert(source.block);
                    }
                }
                Ok(())
            })?;
            for position in 0..self.packs.len() {
                self.refill_from(client, position, &mut missing, &mut tally)?;
                progress(tally);
            }
            if tally.block_count == before {
                return Ok(Copied { tally, checkup });
            }
        }
    }

    fn refill_from(
        &mut self,
        client: &Client,
        position: usize,
        missing: &mut BTreeSet<BlockId>,
        tally: &mut Tally,
    ) -> Result<()> {
        let pack = &self.packs[position];
        let has_any = |missing: &BTreeSet<BlockId>| {
            pack.entries.iter().any(|entry| missing.contains(&entry.block))
        };
        if !has_any(missing) {
            return Ok(());
        }
        let bytes = self.place.get(&pack.name)?.unwrap_or_default();
        let mut puts = VecDeque::new();
        for (entry, content) in pack.intact_blocks(&bytes) {
            if !missing.remove(&entry.block) {
                continue;
            }
            puts.push_back(client.with_replicas(entry.replica_count).begin_put_block(
                entry.block,
                entry.kind,
                content,
            ));
            tally.add(content);
            for put in puts.drain(..puts.len().saturating_sub(WINDOW_BLOCKS)) {
                put.wait()??;
            }
        }
        if has_any(missing) {
            self.damaged.insert(pack.name.clone());
        }
        for put in puts {
            put.wait()??;
        }
        Ok(())
    }
}

/// Fetches blocks, many at once, and passes them on in order.
fn fetch(
    client: &Client,
    blocks: &[(SourceBlock, Replicas)],
    each: &mut dyn FnMut(Entry, &[u8]) -> Result<()>,
) -> Result<()> {
    let mut rest = blocks.iter();
    let mut window = VecDeque::new();
    let mut window_bytes = 0;
    loop {
        while window.len() < WINDOW_BLOCKS
            && window_bytes < WINDOW_BYTES
            && let Some((source, replicas)) = rest.next()
        {
            window_bytes += source.length;
            window.push_back((
                source,
                replicas,
                client.begin_block(source.block, Some(source.kind), Some(source.length)),
            ));
        }
        let Some((source, replicas, pending)) = window.pop_front() else { return Ok(()) };
        let content = pending.wait()?.map_err(|error| {
            Error::from(error).hint("if a block is missing or damaged, see: remuda check --verify")
        })?;
        window_bytes -= source.length;
        let length = content.len() as u32;
        let replica_count = replicas.wanted;
        each(Entry { block: source.block, kind: source.kind, length, replica_count }, &content)?;
    }
}
