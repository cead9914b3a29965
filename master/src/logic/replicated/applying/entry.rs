//! The log entry that a handler applies. See `handlers.rs`.

use proto::ids::LogIndex;

use crate::logic::replicated::people::access::Actor;

/// The entry that is being applied.
#[derive(Clone, Debug)]
pub(crate) struct Entry {
    pub(crate) index: LogIndex,
    pub(crate) log_time_us: u64,
    /// The sender, or `None` in an open cluster.
    pub(crate) actor: Option<Actor>,
}
