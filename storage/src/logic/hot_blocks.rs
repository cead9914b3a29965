//! Sends the later readers of a large block to the workers that have read it before.
//!
//! The readers of a block form a tree in the order of their arrival, so no two wait for each other.
//! This is soft state. A wrong referral costs its reader a timeout, after which it asks again here.

use std::collections::{BTreeMap, VecDeque};

use proto::ids::{BlockId, NodeId};
use proto::messages::file::BlockReferral;
use proto::record::{Envelope, encode};
use proto::time::{Duration, Instant};

use super::Ticket;

/// The size from which a block is worth a connection to another worker.
const SHARED_BYTES: u64 = 1 << 20;

/// The readers of a block that this node serves itself.
const ROOT_COUNT: u8 = 2;

/// The readers that are sent to one holder.
const FAN_OUT: u8 = 4;

/// The readers that get a block here because their holder is late: this many, and one in
/// [`READERS_PER_SPARE`]. If more are late, the network is slow, and this node would be no faster.
const SPARE_COUNT: u32 = 2;

const READERS_PER_SPARE: u32 = 128;

/// The time without a reader after which a block is no longer hot.
const COOLING: Duration = Duration::from_secs(60);

/// The limits of blocks, of holders for each, and of addresses. They take about 40 MiB at most.
const BLOCKS: usize = 4_096;

const HOLDERS: usize = 256;

const ADDRESSES: usize = 30_000;

/// The time that a holder may take for each level of the tree above it, and for its own sending.
const LEVEL_MS: u32 = 3_000;

/// A worker that has the block or is fetching it.
#[derive(Clone, Copy, Debug)]
struct Holder {
    worker: NodeId,
    /// The number of workers on the block's way from this node, with this one.
    level: u8,
    reader_count: u8,
}

#[derive(Debug, Default)]
struct HotBlock {
    length: u64,
    root_count: u8,
    referred_count: u32,
    spare_count: u32,
    /// The holders that take more readers, oldest first.
    holders: VecDeque<Holder>,
    last_read: Instant,
}

#[derive(Debug, Default)]
pub(super) struct HotBlocks {
    blocks: BTreeMap<BlockId, HotBlock>,
    addresses: BTreeMap<NodeId, String>,
    /// The workers whose reads are at the disk.
    pub(super) reading: BTreeMap<Ticket, NodeId>,
    /// The earliest time to look for blocks that have cooled.
    tidy_from: Instant,
}

impl HotBlocks {
    /// Records the address at which a worker shares its blocks.
    pub(super) fn introduce(&mut self, worker: NodeId, address: &str) {
        if self.addresses.len() >= ADDRESSES {
            (self.addresses, self.blocks) = Default::default();
        }
        address.clone_into(self.addresses.entry(worker).or_default());
    }

    /// Returns the `block_referral` for a reader, unless this node should send the block itself.
    pub(super) fn refer(
        &mut self,
        now: Instant,
        block: BlockId,
        reader: NodeId,
        envelope: Envelope,
    ) -> Option<Vec<u8>> {
        let hot = self.blocks.get_mut(&block)?;
        if hot.root_count < ROOT_COUNT || now >= hot.last_read + COOLING {
            return None;
        }
        let holder = hot.holders.front_mut().filter(|it| it.worker != reader)?;
        holder.reader_count += 1;
        let Holder { worker, level, .. } = *holder;
        hot.holders.pop_front_if(|it| it.reader_count == FAN_OUT);
        hot.add(now, reader, level.saturating_add(1));
        hot.referred_count = hot.referred_count.saturating_add(1);
        let referral = BlockReferral {
            envelope,
            holder_uuid: worker.to_wire(),
            block_length: hot.length,
            timeout_ms: LEVEL_MS * u32::from(level),
            ..BlockReferral::default()
        };
        Some(encode(&referral, &[self.addresses.get(&worker)?.as_bytes()]))
    }

    /// Books a copy for a reader that still waits for another. Returns false if it must go on waiting.
    pub(super) fn book_spare(&mut self, now: Instant, block: BlockId) -> bool {
        let is_hot = |it: &&mut HotBlock| now < it.last_read + COOLING;
        let Some(hot) = self.blocks.get_mut(&block).filter(is_hot) else { return true };
        let is_free = hot.spare_count < SPARE_COUNT + hot.referred_count / READERS_PER_SPARE;
        hot.spare_count += u32::from(is_free);
        hot.last_read = now;
        is_free
    }

    /// Records that this node sends a block to a worker that shares it.
    pub(super) fn served(&mut self, now: Instant, block: BlockId, length: u64, reader: NodeId) {
        if length < SHARED_BYTES {
            return;
        }
        self.make_room(now);
        let hot = self.blocks.entry(block).or_default();
        if now >= hot.last_read + COOLING {
            *hot = HotBlock::default();
        }
        (hot.length, hot.root_count) = (length, hot.root_count.saturating_add(1));
        hot.add(now, reader, 1);
    }

    /// Drops the blocks that have cooled, and the older half if there are still too many.
    fn make_room(&mut self, now: Instant) {
        if now >= self.tidy_from {
            self.tidy_from = now + COOLING;
            self.blocks.retain(|_, it| now < it.last_read + COOLING);
        }
        if self.blocks.len() >= BLOCKS {
            let mut times: Vec<Instant> = self.blocks.values().map(|it| it.last_read).collect();
            let median = *times.select_nth_unstable(BLOCKS / 2).1;
            self.blocks.retain(|_, it| it.last_read > median);
        }
    }
}

impl HotBlock {
    fn add(&mut self, now: Instant, worker: NodeId, level: u8) {
        self.last_read = now;
        if self.holders.len() < HOLDERS {
            self.holders.push_back(Holder { worker, level, reader_count: 0 });
        }
    }
}

#[cfg(test)]
mod tests {
    use proto::record::Record;

    use super::*;

    /// Returns the holder to which the reader is sent.
    fn read(hot: &mut HotBlocks, now: Instant, length: u64, reader: u128) -> Option<u128> {
        hot.introduce(NodeId(reader), "tcp://10.0.0.1:1");
        let Some(record) = hot.refer(now, BlockId(1), NodeId(reader), Envelope::default()) else {
            hot.served(now, BlockId(1), length, NodeId(reader));
            return None;
        };
        Some(
            NodeId::from(
                Record::first(&record).unwrap().read::<BlockReferral>().unwrap().holder_uuid,
            )
            .0,
        )
    }

    #[test]
    fn ten_thousand_readers_cost_two_copies_and_no_holder_more_than_four() {
        let mut hot = HotBlocks::default();
        let mut counts = BTreeMap::<_, u32>::new();
        for reader in 1..=10_000 {
            let holder = read(&mut hot, Instant(1), SHARED_BYTES, reader);
            assert!(holder < Some(reader), "a reader waits only for an earlier one");
            *counts.entry(holder).or_default() += 1;
        }
        assert_eq!((counts[&None], counts.values().max()), (2, Some(&4)));
        assert_eq!((0..10_000).filter(|_try| hot.book_spare(Instant(1), BlockId(1))).count(), 80);
        assert_eq!(read(&mut hot, Instant(1) + COOLING, SHARED_BYTES, 10_001), None);
    }

    #[test]
    fn small_blocks_are_served_here_and_no_reader_is_sent_to_itself() {
        let mut hot = HotBlocks::default();
        assert!((1..9).all(|it| read(&mut hot, Instant(1), SHARED_BYTES - 1, it).is_none()));
        assert!((1..9).all(|_| read(&mut hot, Instant(1), SHARED_BYTES, 7).is_none()));
    }
}
