//! The keys that a node of a closed cluster trusts. See `guard.rs` for the checks.

use std::collections::{BTreeMap, BTreeSet};

use proto::access::{Permit, PublicKey};
use proto::ids::NodeId;
use proto::status::{KeyRole, Role};
use proto::time::Instant;

use crate::logic::access::AccessList;

/// The state of a node in a closed cluster.
#[derive(Debug, Default)]
pub(super) struct Guard {
    pub(super) list: AccessList,
    /// The keys of the masters that this node was given, and of those that they named.
    pub(super) masters: BTreeSet<PublicKey>,
    /// The addresses that a master has named since the last call of `take_masters`.
    pub(super) named: Option<String>,
    /// True if the list changed since the open connections were checked.
    pub(super) is_unchecked: bool,
    pub(super) pull_due: Option<Instant>,
    /// The unknown keys that a master was asked about, each with the end of the wait.
    pub(super) looked_up: BTreeMap<PublicKey, Instant>,
    /// The number of workers that a master last reported.
    pub(super) worker_count: u64,
    /// The end of the current log period, and the reasons that were logged in it.
    pub(super) logged: (Instant, BTreeSet<String>),
}

impl Guard {
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        if self.is_unchecked { Some(Instant::default()) } else { self.pull_due }
    }

    /// Returns the permit of the node on a link, or the reason not to trust it.
    ///
    /// The masters check the key in each address that they pass on. So a key that the list lacks is
    /// accepted in any tier but the masters'.
    pub(super) fn server(
        &self,
        key: PublicKey,
        tier: Role,
        node: NodeId,
    ) -> Result<Permit, String> {
        let permit = self.list.permit(key);
        match permit.role {
            KeyRole::Unknown if tier != Role::Master || self.masters.contains(&key) => {
                Ok(Permit { node, ..Permit::new(key, KeyRole::of(tier)) })
            }
            role if role.is_valid() && role.tier() == tier => Ok(permit),
            role => Err(format!("the node claims to be a {tier}, but its key is {role}")),
        }
    }
}
