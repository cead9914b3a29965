//! Tests of the storage node: the block and register stores on a faulty mock disk, the logic on top
//! of that disk, and the whole node with sockets and threads.

#![expect(clippy::unwrap_used, reason = "a panic is the report of a test")]

mod collections;
mod compaction;
mod disk;
mod node;
mod reading;
mod registers;
mod ring;
mod service;
mod world;
