//! The replicated queues of named locks. See `docs/internals/decisions/cluster/locks.md`.
//!
//! Claims are served in log order, so a waiting writer holds back later readers. See
//! `lock_watch.rs` for renewals and expiry.

use imbl::OrdMap;
use proto::ids::{LogIndex, NodeId};
use serde::{Deserialize, Serialize};

/// A client's place in the queue of a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Claim {
    /// The UUID that the client drew for the claim.
    pub(crate) holder: NodeId,
    pub(crate) is_shared: bool,
    /// The log index of the claim, which is also its fencing token.
    pub(crate) token: LogIndex,
}

/// The locks that have claims.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Locks {
    #[serde(deserialize_with = "crate::logic::replicated::maps::read")]
    queues: OrdMap<Vec<u8>, Vec<Claim>>,
}

impl Locks {
    /// Appends a claim, unless its holder already has one for this lock.
    pub(crate) fn take(&mut self, name: Vec<u8>, claim: Claim) {
        let queue = self.queues.entry(name).or_default();
        if queue.iter().all(|known| known.holder != claim.holder) {
            queue.push(claim);
        }
    }

    /// Removes the claims of a lock that `is_gone` selects.
    pub(crate) fn remove(&mut self, name: &[u8], is_gone: impl Fn(&Claim) -> bool) {
        let Some(queue) = self.queues.get_mut(name) else { return };
        queue.retain(|claim| !is_gone(claim));
        if queue.is_empty() {
            self.queues.remove(name);
        }
    }

    /// Returns the token of a holder's claim, and true if the claim holds the lock.
    pub(crate) fn find(&self, name: &[u8], holder: NodeId) -> Option<(LogIndex, bool)> {
        let queue = self.queues.get(name)?;
        let at = queue.iter().position(|claim| claim.holder == holder)?;
        Some((queue[at].token, at == 0 || queue[..=at].iter().all(|claim| claim.is_shared)))
    }

    pub(crate) fn claim_count(&self) -> u64 {
        self.queues.values().map(|queue| queue.len() as u64).sum()
    }

    /// Iterates over the lock name and the token of every claim.
    pub(crate) fn tokens(&self) -> impl Iterator<Item = (&[u8], LogIndex)> {
        self.queues.iter().flat_map(|(name, queue)| queue.iter().map(|it| (&name[..], it.token)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn take(locks: &mut Locks, holder: u64, is_shared: bool) {
        let claim = Claim { holder: NodeId(holder.into()), is_shared, token: LogIndex(holder) };
        locks.take(b"a".to_vec(), claim);
    }

    fn holders(locks: &Locks) -> Vec<u128> {
        (1..9).filter(|it| locks.find(b"a", NodeId(*it)).is_some_and(|(_, held)| held)).collect()
    }

    #[test]
    fn a_waiting_writer_holds_back_later_readers() {
        let mut locks = Locks::default();
        for (holder, is_shared) in [(1, true), (2, true), (3, false), (4, true), (5, true)] {
            take(&mut locks, holder, is_shared);
        }
        take(&mut locks, 1, false);
        assert_eq!((holders(&locks), locks.claim_count()), (vec![1, 2], 5));
        for (gone, left) in [(1, &[2][..]), (2, &[3]), (3, &[4, 5]), (5, &[4]), (4, &[])] {
            locks.remove(b"a", |claim| claim.holder == NodeId(gone));
            assert_eq!(holders(&locks), left);
        }
        assert_eq!(locks, Locks::default());
    }
}
