//! Limits the unanswered requests of each client, so that one client cannot use up the shared
//! capacity.
//!
//! The log in `consensus` and `questions.rs` limit the total for all clients.

use std::collections::BTreeMap;

use node::logic::network::Peer;
use proto::limits::CLIENT_WINDOW;

/// The maximum number of open requests per client. It is twice the announced window, because a
/// request that is repeated over a new connection counts twice.
pub(crate) const OPEN_REQUESTS: usize = 2 * CLIENT_WINDOW as usize;

/// The number of open requests per peer.
#[derive(Debug, Default)]
pub(crate) struct Windows {
    /// The number of requests that wait for the log or for a newer state.
    open: BTreeMap<Peer, usize>,
}

impl Windows {
    pub(crate) fn opened(&mut self, peer: Peer) {
        *self.open.entry(peer).or_default() += 1;
    }

    pub(crate) fn closed(&mut self, peer: Peer) {
        let Some(count) = self.open.get_mut(&peer) else { return };
        *count -= 1;
        if *count == 0 {
            self.open.remove(&peer);
        }
    }

    pub(crate) fn is_full(&self, peer: Peer) -> bool {
        self.open.get(&peer).is_some_and(|&count| count >= OPEN_REQUESTS)
    }

    /// Drops the count of a closed connection.
    pub(crate) fn forget(&mut self, peer: Peer) {
        self.open.remove(&peer);
    }
}
