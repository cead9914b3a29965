//! The changes of registers that the logic requests from the disk, and their results.

use std::sync::Arc;

use proto::ids::RingVersion;
use proto::register::{Part, Tag};

use super::Ticket;

/// One replica's copy of a register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Register {
    pub address: u64,
    /// The tag that orders this value among the register's writes.
    pub tag: Tag,
    /// The value; at most [`proto::limits::REGISTER_VALUE_BYTES`] long.
    pub value: Arc<[u8]>,
}

/// A change to make durable. Every change is idempotent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Stores each register whose tag is higher than the stored one.
    Keep(Vec<Register>),
    /// Permanently stops serving a shard under a ring version and all older versions.
    Seal {
        /// The shard to seal.
        part: Part,
        /// The highest sealed version.
        version: RingVersion,
    },
    /// Like [`Change::Seal`], but also deletes registers, because the shard has moved away.
    Forget {
        /// The shard to seal.
        part: Part,
        /// The highest sealed version.
        version: RingVersion,
        /// The addresses of the registers to delete.
        addresses: Vec<u64>,
    },
}

/// A change and its ticket.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Job {
    /// The ticket that identifies the result.
    pub ticket: Ticket,
    /// The change to make durable.
    pub change: Change,
}

/// The result of a [`Job`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JobDone {
    pub ticket: Ticket,
    /// `Ok` if the change is durable.
    pub result: Result<(), ChangeError>,
}

/// Why a change was not made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChangeError {
    /// The node has reached its limit on the number or total size of registers.
    #[error("this node keeps as many registers as it may; add storage nodes, or write fewer bytes")]
    Full,
    #[error("the disk is full")]
    DiskFull,
    /// The disk failed. After a failed sync, the node stores nothing until it restarts.
    #[error("the disk failed; see the node's log")]
    Failed,
    /// The log has lost data that was durable.
    #[error(
        "the log of the registers is damaged or missing; put back the file that was moved out of \
         `registers` and restart this node, or remove this node from the ring and let it join again \
         with an empty folder; keep the old one until `remuda check` finds nothing missing"
    )]
    Damaged,
}

/// The state that recovery read from the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Recovered {
    /// The registers, sorted by address.
    pub registers: Vec<Register>,
    /// The highest sealed version of each shard that was ever sealed.
    pub seals: Vec<(Part, RingVersion)>,
    /// The bytes of an unacknowledged write that were truncated.
    pub cut_bytes: u64,
    /// True if synced records are damaged or missing. The node must then not take part in any
    /// majority.
    pub is_damaged: bool,
}
