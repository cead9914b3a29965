//! Checks that no request of a revoked key takes effect (invariant 13).

use master::logic::replicated::cluster::Cluster;
use proto::ids::{Incarnation, LogIndex};
use proto::status::KeyRole;

use super::violation::{Violation, check};
use crate::access::{key_of, revoked_worker};

/// The name of the invariant.
pub(crate) const ACCESS: &str =
    "invariant 13: a key changes only its own, and nothing once revoked";

/// The revocations of a run: of one person and of one worker.
#[derive(Debug, Default)]
pub(crate) struct Revocation {
    /// The log indexes of the person's revocation, and of their last write.
    revoked: Option<LogIndex>,
    written: LogIndex,
    /// The worker's incarnation and last status frame, in a state in which it was revoked.
    worker: Option<(Incarnation, u64)>,
}

impl Revocation {
    /// Checks that the revoked worker neither reports nor registers. Returns true if it is revoked.
    pub(crate) fn state(&mut self, cluster: &Cluster) -> Result<bool, Violation> {
        let node = revoked_worker();
        let permits = cluster.access.permits();
        let is_revoked =
            permits.iter().any(|it| it.key == key_of(node) && it.role == KeyRole::Revoked);
        if is_revoked && let Some(known) = cluster.nodes.nodes.get(&node) {
            let now = (known.registration.incarnation, known.last_frame);
            let before = *self.worker.get_or_insert(now);
            check(now == before, ACCESS, || {
                format!("a revoked worker went from {before:?} to {now:?}")
            })?;
        }
        Ok(is_revoked)
    }

    /// Records an acknowledged revocation or write.
    pub(crate) fn saw(&mut self, index: LogIndex, is_revocation: bool) -> Result<(), Violation> {
        if is_revocation {
            self.revoked.get_or_insert(index);
        } else {
            self.written = self.written.max(index);
        }
        check(self.revoked.is_none_or(|revoked| self.written < revoked), ACCESS, || {
            format!("{self:?}")
        })
    }
}
