//! Tells scattered reads, which fetch only a range of a block, from those that need whole blocks.

use std::collections::VecDeque;
use std::ops::Range;

use proto::ids::{BlockId, FileId};
use proto::limits::BLOCK_BYTES;

use super::lru::Lru;

/// A reader is sequential once it has read this much in a row. No smaller file is worth a range.
const RUN_BYTES: u64 = 256 << 10;

/// The size of a first read from which a reader is taken to want the whole file. The kernel asks for
/// less if a program reads only a header.
const EAGER_BYTES: u64 = 64 << 10;

/// The number of readers that are followed in each file.
const READERS: usize = 16;

/// The number of ranges after which a block is fetched whole, and so gets into the cache on disk. They
/// have then taken about as long as the block does.
const RANGES_PER_BLOCK: u32 = 32;

/// The numbers of files and of blocks that are remembered.
const FILES: u64 = 1 << 10;
const BLOCKS: u64 = 1 << 16;

/// Reads that have followed each other.
#[derive(Clone, Copy, Debug)]
struct Run {
    end: u64,
    bytes: u64,
}

/// The recent reads of a mount.
#[derive(Debug)]
pub struct Scatter {
    /// The runs of each file, oldest first.
    runs: Lru<FileId, VecDeque<Run>>,
    range_counts: Lru<BlockId, u32>,
}

impl Default for Scatter {
    fn default() -> Scatter {
        Scatter { runs: Lru::new(FILES), range_counts: Lru::new(BLOCKS) }
    }
}

impl Scatter {
    /// Records a read in a file of `length` bytes. Returns true if it is scattered.
    pub fn read(&mut self, file: FileId, length: u64, range: &Range<u64>) -> bool {
        if length <= RUN_BYTES {
            return false;
        }
        let size = range.end - range.start;
        let is_eager = range.start == 0 && (size >= EAGER_BYTES || length <= BLOCK_BYTES as u64);
        let mut runs = self.runs.remove(&file).unwrap_or_default();
        // The kernel's reads for one reader may overtake each other.
        let continued = runs.iter().rposition(|run| run.end.abs_diff(range.start) <= size);
        let before = continued.and_then(|at| runs.remove(at)).map_or(0, |run| run.bytes);
        let bytes = size + if is_eager { RUN_BYTES } else { before };
        if runs.len() == READERS {
            runs.pop_front();
        }
        runs.push_back(Run { end: range.end, bytes });
        self.runs.insert(file, runs, 1);
        bytes < RUN_BYTES
    }

    /// Counts a scattered read that has to be fetched. Returns false if the whole block is due.
    pub fn allow_range(&mut self, block: BlockId) -> bool {
        let count = self.range_counts.remove(&block).unwrap_or(0);
        let is_allowed = count < RANGES_PER_BLOCK;
        // If the block is evicted later, it starts anew.
        if is_allowed {
            self.range_counts.insert(block, count + 1, 1);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;

    /// Returns which reads are scattered. Each has an offset and a size in KiB.
    fn scattered(length_kib: u64, reads: &[(u64, u64)]) -> Vec<bool> {
        let mut scatter = Scatter::default();
        let read = |&(offset, size): &(u64, u64)| {
            scatter.read(FileId(1), length_kib * KIB, &(offset * KIB..(offset + size) * KIB))
        };
        reads.iter().map(read).collect()
    }

    #[test]
    fn jumps_strides_and_headers_are_scattered() {
        let strides = Vec::from_iter((0..200).map(|at| (at * 4096, 4)));
        assert!(scattered(1 << 20, &strides).into_iter().all(|it| it));
        assert_eq!(scattered(1 << 20, &[(0, 16), (9000, 128), (50, 4)]), [true; 3]);
    }

    #[test]
    fn sequential_readers_soon_get_whole_blocks_also_beside_others() {
        let reads = [(9000, 64), (70_000, 4), (9064, 128), (500, 4), (9192, 128), (9320, 4)];
        assert_eq!(scattered(1 << 20, &reads), [true, true, true, true, false, false]);
        assert_eq!(scattered(1 << 20, &[(0, 128), (128, 4), (7000, 1024)]), [false; 3]);
    }

    #[test]
    fn a_small_file_and_the_start_of_one_block_are_read_whole() {
        assert_eq!(scattered(256, &[(100, 4)]), [false]);
        assert_eq!(scattered(4096, &[(3000, 4), (0, 16)]), [true, false]);
    }

    #[test]
    fn a_block_that_is_hit_often_is_fetched_whole() {
        let mut scatter = Scatter::default();
        let count = (0..).take_while(|_| scatter.allow_range(BlockId(1))).count();
        assert_eq!(count, RANGES_PER_BLOCK as usize);
        assert!(scatter.allow_range(BlockId(2)));
    }
}
