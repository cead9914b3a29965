//! The frames that wait at busy servers. See `world/load.rs` for their handling.

use std::collections::{BTreeMap, VecDeque};

use proto::time::{Duration, Instant};

use crate::network::Arrival;
use crate::process::ProcessId;

/// The time that a master, a balancer or a storage node needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Costs {
    pub(crate) frame: Duration,
    pub(crate) kib: Duration,
    /// False for a planted mistake: masters then read Raft's messages and leases behind the workers'.
    pub(crate) has_backlog: bool,
}

#[derive(Debug)]
pub(crate) struct Load {
    pub(crate) costs: Costs,
    pub(crate) inboxes: BTreeMap<ProcessId, Inbox>,
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// The urgent frames and the others, each with the start of the process that it was sent to.
    pub(crate) frames: [VecDeque<(u64, Arrival)>; 2],
    pub(crate) busy_until: Instant,
}
