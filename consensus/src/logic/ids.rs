//! The numeric id types of this crate's interface.
//!
//! These are the ids that only a member and its driver use. See `proto::ids` for log indices and
//! incarnations.

use std::fmt;

macro_rules! numbers {
    ($($(#[$doc:meta])* $name:ident;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
        pub struct $name(pub u64);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(&self.0, f)
            }
        }
    )*};
}

numbers! {
    /// The id of a member, generated when its folder is created. It is never 0, and is never reused
    /// after the member is removed.
    MemberId;
    /// A Raft term. At most one member leads in each term.
    Term;
    /// Log time in microseconds. It never runs faster than real time, never goes back, and stops
    /// while there is no leader.
    LogTime;
    /// A request number that the driver chooses and gets back with the result. It must be unique
    /// within an incarnation.
    Ticket;
    /// The number of a batch of log changes. Batches are numbered in the order of their creation.
    BatchId;
    /// The id of one transfer of a snapshot to one member.
    TransferId;
}

impl MemberId {
    /// Creates a member id from random bits that the caller supplies.
    #[must_use]
    pub const fn from_random(bits: u128) -> MemberId {
        let folded = (bits as u64) ^ ((bits >> 64) as u64);
        MemberId(if folded == 0 { 1 } else { folded })
    }
}
