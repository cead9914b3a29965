//! The state machine of a storage node: it handles requests and moves blocks to their owners.
//!
//! [`Storage`] does no I/O: it takes the time and events, and returns effects. `blocks`, `assembly`
//! and `registers` serve requests within the limits of `admission`, and `hot_blocks` refers readers to
//! workers. `membership` keeps the ring and the lease.
//! In the background, `reconcile` and `offers` replicate blocks, `scrub` and `repair`
//! find and repair damage, and `collection` collects garbage.
//!
//! Block content passes through only on its way to the disk. Data that was read stays at the edge
//! under a ticket until it is sent or discarded. See `disk.rs` for the disk layout, and `edge.rs`
//! and `service.rs` for how effects are performed.

mod admission;
mod assembly;
mod backlog;
mod blocks;
mod collection;
mod effects;
mod fetches;
mod hot_blocks;
mod membership;
mod offers;
mod pending_effects;
pub(crate) mod reads;
mod reconcile;
mod refusals;
pub mod register_changes;
mod registers;
mod repair;
mod requester;
mod rings;
mod scrub;
mod storage;
mod ticket;
pub mod writes;

pub use self::admission::{Bounds, MaintenanceRates, StorageLimits};
pub use self::effects::{
    BlockInfo, ContentType, DiskUsage, Effect, Event, FileAnswer, Form, UnusedBlocks,
};
pub use self::membership::{FolderState, Registration};
pub use self::storage::Storage;
pub use self::ticket::Ticket;
