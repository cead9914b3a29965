//! The numbers that identify puts, gets and their blocks.

/// The ID of a put, unique within its [`Transfer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct PutId(pub u64);

/// The ID of a get, unique within its [`Transfer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct GetId(pub u64);

/// The ID of a set of blocks that garbage collection must spare.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ProtectionId(pub(crate) u64);

/// A block of a put.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct BlockKey {
    pub(super) put: PutId,
    pub(super) index: usize,
}

/// A block of a get. `index` is [`gets::HEAD`] for the first block fetched for a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FetchKey {
    pub(super) get: GetId,
    pub(super) index: usize,
}
