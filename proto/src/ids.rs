//! Identifier types. Each kind of id has its own type, so that ids are never passed as bare
//! numbers.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::wire::WireUuid;

/// The error for a string that cannot be parsed as an id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotAnId {
    what: &'static str,
    text: String,
}

impl fmt::Display for NotAnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is not a {} (a UUID such as ", self.text, self.what)?;
        write!(f, "6ba7b810-9dad-41d1-80b4-00c04fd430c8)")
    }
}

impl std::error::Error for NotAnId {}

macro_rules! uuid_ids {
    ($($(#[$doc:meta])* $name:ident, $what:literal;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize)]
        pub struct $name(pub u128);

        impl $name {
            /// Returns the wire form of the id: its upper and lower half.
            #[must_use]
            pub const fn to_wire(self) -> WireUuid {
                WireUuid::new(self.0)
            }

            /// Returns the id as a standard UUID.
            #[must_use]
            pub const fn to_uuid(self) -> Uuid {
                Uuid::from_u128(self.0)
            }

            /// Creates a UUIDv4 from 128 random bits that the caller supplies.
            #[must_use]
            pub const fn from_random(bits: u128) -> $name {
                $name(uuid::Builder::from_random_bytes(bits.to_be_bytes()).into_uuid().as_u128())
            }

            /// Returns true for the all-zero id, which means "none".
            #[must_use]
            pub const fn is_nil(self) -> bool {
                self.0 == 0
            }
        }

        impl From<WireUuid> for $name {
            fn from(wire: WireUuid) -> $name {
                $name(wire.value())
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.to_uuid().hyphenated(), f)
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{self}")
            }
        }

        impl FromStr for $name {
            type Err = NotAnId;
            fn from_str(text: &str) -> Result<$name, NotAnId> {
                Uuid::parse_str(text)
                    .map(|uuid| $name(uuid.as_u128()))
                    .map_err(|_| NotAnId { what: $what, text: text.chars().take(80).collect() })
            }
        }
    )*};
}

uuid_ids! {
    /// The UUID of a cluster. `cluster init` generates it, and every `hello` carries it.
    ClusterId, "cluster UUID";
    /// The UUID of a node or client. A daemon keeps its UUID in its data folder; a client generates
    /// a new one at each start.
    NodeId, "node UUID";
    /// The UUID of a job. The client chooses it, so that repeating a submission is harmless.
    JobId, "job UUID";
    /// The UUID of a file, derived from the digest of its only block or of its manifest.
    FileId, "file UUID";
    /// The UUID of a block, derived from the digest of its bytes.
    BlockId, "block UUID";
    /// The UUID of a storage node's data folder. An emptied folder gets a new UUID.
    StoreId, "store UUID";
    /// The UUID of a machine, or nil if unknown. Nodes on the same machine reach each other without
    /// a network.
    MachineId, "machine UUID";
}

macro_rules! number_ids {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(
            Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Serialize, Deserialize,
        )]
        pub struct $name(pub u64);

        impl $name {
            /// Returns the next number.
            #[must_use]
            pub const fn next(self) -> $name {
                $name(self.0 + 1)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    )*};
}

number_ids! {
    /// The fencing number of a lease; messages with a lower epoch are refused. Epochs come from one
    /// cluster-wide counter that never resets. 0 is lower than every granted epoch.
    Epoch;
    /// The number of a state of the storage ring.
    RingVersion;
    /// Position of an entry in the Raft log.
    LogIndex;
    /// The number of times that a node was started with its data folder. It distinguishes a
    /// restarted process from its predecessor without comparing clocks.
    Incarnation;
    /// The number of a node's connection: `(incarnation << 32) | sockets opened since the start`.
    /// Later connections have higher numbers.
    Generation;
    /// The number of a request, unique within the lifetime of its sender. The masters remember the
    /// reply to a changing request under this number.
    RequestId;
    /// The number of one execution of a range of tasks: `max(lease epoch, move number) << 32 |
    /// sequence`. A later attempt always has a higher number.
    Attempt;
    /// Index of a task in its job.
    TaskIndex;
}

/// One task: a job and an index in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TaskId {
    /// The job.
    pub job: JobId,
    /// The index of the task in the job.
    pub index: TaskIndex,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.job, self.index)
    }
}

impl Generation {
    /// Returns the generation of the `opened`-th socket of an incarnation.
    #[must_use]
    pub const fn of(incarnation: Incarnation, opened: u32) -> Generation {
        Generation((incarnation.0 << 32) | opened as u64)
    }
}
