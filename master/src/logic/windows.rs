//! Limits the unanswered requests of each client, so that one client cannot use up the shared
//! capacity.
//!
//! The log in `consensus` and `questions.rs` limit the total for all clients.

use std::collections::BTreeMap;

use node::logic::network::{Peer, Sender};
use proto::limits::CLIENT_WINDOW;
use proto::messages::session::ErrorReply;
use proto::record::{Message, Record};
use proto::status::{ErrorCode, Role};

use super::commands::Output;
use super::replies::Waiting;
use super::{Effect, Master, Ticket};

/// The maximum number of open requests per client. It is twice the announced window, because a
/// request that is repeated over a new connection counts twice.
pub(super) const OPEN_REQUESTS: usize = 2 * CLIENT_WINDOW as usize;

/// The number of open requests per peer.
#[derive(Debug, Default)]
pub(super) struct Windows {
    /// The number of requests that wait for the log or for a newer state.
    open: BTreeMap<Peer, usize>,
}

impl Windows {
    pub(super) fn opened(&mut self, peer: Peer) {
        *self.open.entry(peer).or_default() += 1;
    }

    pub(super) fn closed(&mut self, peer: Peer) {
        let Some(count) = self.open.get_mut(&peer) else { return };
        *count -= 1;
        if *count == 0 {
            self.open.remove(&peer);
        }
    }

    fn is_full(&self, peer: Peer) -> bool {
        self.open.get(&peer).is_some_and(|&count| count >= OPEN_REQUESTS)
    }

    /// Drops the count of a closed connection.
    pub(super) fn forget(&mut self, peer: Peer) {
        self.open.remove(&peer);
    }
}

impl Master {
    /// Returns true if the record fits into its client's window. Otherwise refuses it as busy and
    /// keeps no state for it.
    pub(super) fn has_window(
        &self,
        sender: &Sender,
        record: &Record<'_>,
        effects: &mut Vec<Effect>,
    ) -> bool {
        let is_client = matches!(sender.role, Role::Client | Role::Gateway);
        if !is_client
            || !self.windows.is_full(sender.peer)
            || record.message_type() == ErrorReply::TYPE
        {
            return true;
        }
        let text = format!(
            "{OPEN_REQUESTS} requests of this client are not answered yet, {CLIENT_WINDOW} are \
             its window: wait for answers"
        );
        self.refuse(sender, record, &Output::refused(ErrorCode::Busy, text), effects);
        false
    }

    /// Stores the waiter for a command or a read.
    pub(super) fn wait(&mut self, ticket: Ticket, who: Waiting) {
        if let Waiting::Peer(waiter) = &who {
            self.windows.opened(waiter.peer);
        }
        self.waiting.insert(ticket, who);
    }

    /// Removes and returns the waiter for a command or a read.
    pub(super) fn waited(&mut self, ticket: Ticket) -> Option<Waiting> {
        let who = self.waiting.remove(&ticket)?;
        if let Waiting::Peer(waiter) = &who {
            self.windows.closed(waiter.peer);
        }
        Some(who)
    }
}
