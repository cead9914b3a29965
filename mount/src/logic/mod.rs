//! The mount's data structures and policies, without disk, sockets, clocks or threads.
//!
//! [`tree`] numbers the entries of a tree file, and [`inputs`] builds such a tree for a job.
//! [`inodes`] maps inode numbers to those entries, and [`listing`] numbers the entries of changing
//! folders. [`image`] lays out a tree as an EROFS image. [`disk`] indexes the disk cache with an
//! [`lru`], [`read_ahead`] chooses what to prefetch, and [`scatter`] which reads need no whole block.
//! [`mounts`] parses the kernel's mount table.

pub mod disk;
pub mod failed_reads;
pub mod image;
pub mod inodes;
pub mod inputs;
pub mod listing;
pub mod lru;
pub mod mounts;
pub mod read_ahead;
pub mod read_retries;
pub mod scatter;
pub mod tree;
