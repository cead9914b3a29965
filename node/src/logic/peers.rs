//! A node's outgoing connections to its peers, one per address.
//!
//! A second connection from the same node would replace the first at the other end, so all parts of
//! a node share this table. Any part may close a connection that it finds broken. The other parts
//! then lose their open requests, as on any broken connection, and get a new one when they next
//! send.

use std::collections::BTreeMap;

use proto::time::{Duration, Instant};

use super::network::{Link, NetworkEffect, Peer};

/// The number of the first link. Lower numbers are free for other uses.
const FIRST_LINK: u32 = 1 << 16;

/// The largest number of open connections. The one unused for longest is closed first.
const CONNECTIONS: usize = 256;

/// The time without a reply after which [`Peers::send`] replaces a connection.
const REPLY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Debug)]
struct Connection {
    link: Link,
    used_at: Instant,
    /// The time of the first [`Peers::send`] since the peer's last record.
    unanswered_since: Option<Instant>,
}

/// The open connections, by address.
#[derive(Debug, Default)]
pub struct Peers {
    connections: BTreeMap<String, Connection>,
    opened_count: u32,
}

impl Peers {
    /// Returns true if the link is, or was, one of a table of peers.
    #[must_use]
    pub fn owns(link: Link) -> bool {
        link.0 >= FIRST_LINK
    }

    /// Returns the link to an address, and opens it if necessary.
    pub fn link(
        &mut self,
        now: Instant,
        address: &str,
        effects: &mut Vec<impl From<NetworkEffect>>,
    ) -> Link {
        if let Some(connection) = self.connections.get_mut(address) {
            connection.used_at = now;
            return connection.link;
        }
        if self.connections.len() >= CONNECTIONS
            && let Some(oldest) = self.connections.values().min_by_key(|it| it.used_at)
        {
            self.close(oldest.link, effects);
        }
        let link = Link(FIRST_LINK + self.opened_count % (1 << 30));
        self.opened_count = self.opened_count.wrapping_add(1);
        let connection = Connection { link, used_at: now, unanswered_since: None };
        self.connections.insert(address.to_owned(), connection);
        effects.push(NetworkEffect::Open { link, address: address.to_owned() }.into());
        link
    }

    /// Sends a request for a caller that repeats it and has no timeout of its own. Replaces the
    /// connection first if earlier requests have gone unanswered for three seconds.
    pub fn send(
        &mut self,
        now: Instant,
        address: &str,
        record: Vec<u8>,
        effects: &mut Vec<impl From<NetworkEffect>>,
    ) {
        if let Some(connection) = self.connections.get(address)
            && connection.unanswered_since.is_some_and(|since| now >= since + REPLY_TIMEOUT)
        {
            self.close(connection.link, effects);
        }
        let link = self.link(now, address, effects);
        if let Some(connection) = self.connections.get_mut(address) {
            connection.unanswered_since.get_or_insert(now);
        }
        effects.push(NetworkEffect::Send { to: Peer::Link(link), record }.into());
    }

    /// Records that a record arrived on a link.
    pub fn received(&mut self, link: Link) {
        if let Some(connection) = self.connections.values_mut().find(|it| it.link == link) {
            connection.unanswered_since = None;
        }
    }

    /// Closes a link, unless it is closed already.
    pub fn close(&mut self, link: Link, effects: &mut Vec<impl From<NetworkEffect>>) {
        if self.connections.extract_if(.., |_, it| it.link == link).next().is_some() {
            effects.push(NetworkEffect::Close { link }.into());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_one_link_until_it_is_closed() {
        let mut peers = Peers::default();
        let mut effects = Vec::<NetworkEffect>::new();
        let first = peers.link(Instant(1), "a", &mut effects);
        assert_eq!(peers.link(Instant(2), "a", &mut effects), first);
        assert_eq!(effects.len(), 1);
        peers.close(first, &mut effects);
        let second = peers.link(Instant(3), "a", &mut effects);
        peers.close(first, &mut effects);
        assert_ne!(second, first);
        assert_eq!(effects.len(), 3, "a late close leaves the new link open");
    }

    #[test]
    fn a_full_table_closes_the_link_unused_for_longest() {
        let mut peers = Peers::default();
        let mut effects = Vec::<NetworkEffect>::new();
        let links: Vec<Link> = (0..CONNECTIONS as u64)
            .map(|number| peers.link(Instant(number), &number.to_string(), &mut effects))
            .collect();
        peers.link(Instant(1_000), "0", &mut effects);
        effects.clear();
        peers.link(Instant(1_001), "new", &mut effects);
        assert_eq!(effects[0], NetworkEffect::Close { link: links[1] });
    }

    #[test]
    fn a_link_without_replies_is_replaced() {
        for is_answered in [false, true] {
            let mut peers = Peers::default();
            let mut effects = Vec::<NetworkEffect>::new();
            let first = peers.link(Instant(0), "a", &mut effects);
            peers.send(Instant(0), "a", vec![1], &mut effects);
            if is_answered {
                peers.received(first);
            }
            let late = Instant(0) + REPLY_TIMEOUT;
            peers.send(late, "a", vec![1], &mut effects);
            assert_eq!(peers.link(late, "a", &mut effects) == first, is_answered);
        }
    }
}
