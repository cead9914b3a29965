//! A writable FUSE view of the files on the machine of `remuda run`, for one task at a time.
//!
//! `facts` asks that machine. `tree` has the names that the task has met or made, `contents` reads and writes its
//! files, and `changes` reports and undoes what it has done. One thread serves the kernel, and may wait for an answer.

mod changes;
mod contents;
mod facts;
mod fuse;
mod mounted;
mod nodes;
mod shared_files;
mod tree;

pub use self::facts::{Facts, Unanswered};
pub use self::mounted::MirrorMount;
pub use self::tree::{MirrorConfig, WorkerEntries};
