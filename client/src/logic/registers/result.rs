//! The result of an operation on a register: a value or an error.

use std::fmt;

use proto::ids::NodeId;
use proto::limits::REGISTER_VALUE_BYTES;
use proto::register::Tag;

/// The maximum number of concurrent operations. Further operations are refused.
pub(super) const OPERATIONS: usize = 4096;

/// A value that was read or written, with its tag.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaggedValue {
    /// The tag of the write that produced the value, or the default if there was no write.
    pub tag: Tag,
    pub value: Vec<u8>,
}

impl TaggedValue {
    /// Returns true if the register was ever written.
    #[must_use]
    pub fn is_written(&self) -> bool {
        self.tag != Tag::default()
    }
}

/// The reason why an operation failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RegisterError {
    /// The value is too long for a register.
    TooLong {
        /// The length in bytes.
        length: usize,
    },
    /// The node to inspect is not in the ring.
    NoNode { node: NodeId },
    /// No master provided the ring within the timeout. A write has not taken effect.
    NoRing,
    /// No majority of the replicas answered within the timeout. A write has not taken effect.
    Unavailable {
        address: u64,
        /// The last error.
        why: String,
    },
    /// Some replicas may have the new value, but no majority confirmed it within the timeout. Other
    /// clients may or may not read it.
    OutcomeUnknown {
        address: u64,
        /// The last error.
        why: String,
    },
    /// Too many operations are in progress.
    TooMany,
}

impl fmt::Display for RegisterError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RegisterError::TooLong { length } => write!(
                f,
                "the value has {length} bytes where a register holds at most {REGISTER_VALUE_BYTES}"
            ),
            RegisterError::NoNode { node } => {
                write!(f, "the ring has no storage node {node}")
            }
            RegisterError::NoRing => f.write_str("no master tells where registers are"),
            RegisterError::Unavailable { address, why } => {
                write!(f, "register {address} is unavailable at present: {why}")
            }
            RegisterError::OutcomeUnknown { address, why } => {
                write!(f, "whether register {address} was written is not known: {why}")
            }
            RegisterError::TooMany => {
                write!(f, "more than {OPERATIONS} operations on registers are under way")
            }
        }
    }
}

impl std::error::Error for RegisterError {}
