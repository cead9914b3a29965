//! Keeps one link connected to any of several interchangeable nodes.
//!
//! A balancer or worker talks to one master at a time, preferably the leader. It moves on if that
//! master refuses, is unresponsive or redirects. The owner decides which requests to send and when
//! they time out. All requests must be safe to resend.

use fastrand::Rng;
use proto::time::{Duration, Instant};

use super::network::{Link, NetworkEffect, Peer};

/// The initial wait before trying the next address. It doubles with each round of failures.
const FIRST_WAIT: Duration = Duration::from_millis(50);

/// The longest wait, which bounds the time to notice a recovered cluster.
const LONGEST_WAIT: Duration = Duration::from_millis(1_000);

/// The initial connect timeout, which is the time lost on trying a dead node. It doubles with each
/// of the first rounds of failures, because the nodes may only be busy.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The number of times that `CONNECT_TIMEOUT` doubles.
const CONNECT_ROUNDS: u32 = 2;

/// The maximum number of addresses, more than any cluster has masters.
const ADDRESSES: usize = 64;

/// The state of the link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// Closed. The next address is tried at this time.
    Waiting(Instant),
    /// Open but not yet accepted. The attempt fails at this time.
    Opening(Instant),
    /// Accepted by the other end.
    Connected,
}

/// A link that fails over from node to node.
#[derive(Clone, Debug)]
pub struct Rotation {
    link: Link,
    addresses: Vec<String>,
    /// The index of the current or last tried address.
    at: usize,
    failures: u32,
    state: State,
    random: Rng,
}

impl Rotation {
    /// Creates a rotation that starts connecting at the first tick. It never connects if
    /// `addresses` is empty.
    #[must_use]
    pub fn new(link: Link, addresses: Vec<String>, random: Rng) -> Rotation {
        let at = addresses.len().saturating_sub(1);
        Rotation { link, addresses, at, failures: 0, state: State::Waiting(Instant(0)), random }
    }

    /// Returns the link that the rotation uses.
    #[must_use]
    pub fn link(&self) -> Link {
        self.link
    }

    /// Returns true if the other end has accepted the link.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state == State::Connected
    }

    /// Returns the known addresses.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        &self.addresses
    }

    /// Marks the link as accepted and learns the addresses that the other end sent.
    pub fn connected(&mut self, addresses: &str) {
        self.state = State::Connected;
        self.failures = 0;
        self.learn(addresses);
    }

    /// Merges a comma-separated list of addresses, best first.
    ///
    /// Known addresses that the list omits move to the end. The list may predate the joining of
    /// those nodes.
    pub fn learn(&mut self, addresses: &str) {
        let current = self.addresses.get(self.at).cloned();
        let named = addresses.split(',').filter(|address| !address.is_empty()).map(str::to_owned);
        let known = std::mem::take(&mut self.addresses);
        for address in named.chain(known) {
            if !self.addresses.contains(&address) && self.addresses.len() < ADDRESSES {
                self.addresses.push(address);
            }
        }
        self.at = current
            .and_then(|current| self.addresses.iter().position(|address| *address == current))
            .unwrap_or(0);
    }

    /// Closes the link and schedules the next address after a growing backoff.
    pub fn fail(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if matches!(self.state, State::Waiting(_)) {
            return;
        }
        effects.push(NetworkEffect::Close { link: self.link });
        let round = self.round();
        self.failures = self.failures.saturating_add(1);
        let longest = FIRST_WAIT.times(1 << round.min(10)).0.min(LONGEST_WAIT.0);
        let wait = Duration(longest / 2 + self.random.u64(0..=longest / 2));
        self.state = State::Waiting(now + wait);
    }

    /// Follows a redirect to `address` at once. A redirect to the current address counts as a
    /// failure.
    pub fn follow(&mut self, now: Instant, address: &str, effects: &mut Vec<NetworkEffect>) {
        if self.addresses.get(self.at).is_some_and(|current| current == address) {
            self.fail(now, effects);
            return;
        }
        let known = self.addresses.iter().position(|known| known == address);
        self.at = known.unwrap_or_else(|| {
            self.addresses.push(address.to_owned());
            self.addresses.len() - 1
        });
        self.open(now, effects);
    }

    /// Times out a connection attempt and opens the next address when due.
    pub fn tick(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if let State::Opening(until) = self.state
            && now >= until
        {
            self.fail(now, effects);
        }
        if let State::Waiting(until) = self.state
            && now >= until
            && !self.addresses.is_empty()
        {
            self.at = (self.at + 1) % self.addresses.len();
            self.open(now, effects);
        }
    }

    /// Returns the time at which [`Rotation::tick`] is next due.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        match self.state {
            State::Waiting(until) | State::Opening(until) => Some(until),
            State::Connected => None,
        }
    }

    /// Sends a record, or drops it if the link is not connected. The owner must resend after the
    /// link connects.
    pub fn send(&self, record: Vec<u8>, effects: &mut Vec<NetworkEffect>) {
        if self.is_connected() {
            effects.push(NetworkEffect::Send { to: Peer::Link(self.link), record });
        }
    }

    /// Returns how many times all addresses have failed since the last successful connection.
    fn round(&self) -> u32 {
        self.failures / u32::try_from(self.addresses.len().max(1)).unwrap_or(1)
    }

    fn open(&mut self, now: Instant, effects: &mut Vec<NetworkEffect>) {
        if let Some(address) = self.addresses.get(self.at) {
            effects.push(NetworkEffect::Open { link: self.link, address: address.clone() });
            let timeout = CONNECT_TIMEOUT.times(1 << self.round().min(CONNECT_ROUNDS));
            self.state = State::Opening(now + timeout);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rotation(addresses: &[&str]) -> Rotation {
        let addresses = addresses.iter().map(|&address| address.to_owned()).collect();
        Rotation::new(Link(1), addresses, Rng::with_seed(7))
    }

    fn opened(effects: &[NetworkEffect]) -> Vec<&str> {
        effects
            .iter()
            .filter_map(|effect| match effect {
                NetworkEffect::Open { address, .. } => Some(address.as_str()),
                _ => None,
            })
            .collect()
    }

    #[test]
    fn failures_rotate_addresses_with_growing_waits() {
        let mut rotation = rotation(&["a", "b"]);
        let (mut now, mut effects) = (Instant(1), Vec::new());
        let mut waits = Vec::new();
        for _ in 0..12 {
            rotation.tick(now, &mut effects);
            rotation.fail(now, &mut effects);
            let due = rotation.next_deadline().expect("a next attempt");
            waits.push(due.since(now));
            now = due;
        }
        assert_eq!(opened(&effects)[..4], ["a", "b", "a", "b"]);
        assert!(waits[0] < waits[6] && waits[6] < waits[10], "{waits:?}");
        assert!(waits.iter().all(|wait| *wait <= LONGEST_WAIT));
    }

    #[test]
    fn a_connect_timeout_moves_to_the_next_address() {
        let mut rotation = rotation(&["a", "b"]);
        let mut effects = Vec::new();
        rotation.tick(Instant(1), &mut effects);
        let due = rotation.next_deadline().expect("a time-out");
        rotation.tick(due, &mut effects);
        let again = rotation.next_deadline().expect("a next attempt");
        rotation.tick(again, &mut effects);
        assert_eq!(opened(&effects), ["a", "b"]);
    }

    #[test]
    fn addresses_missing_from_a_new_list_are_kept() {
        let mut rotation = rotation(&["a", "b", "c"]);
        let mut effects = Vec::new();
        rotation.tick(Instant(1), &mut effects);
        rotation.connected("a");
        assert_eq!(rotation.addresses(), ["a", "b", "c"]);
        rotation.learn("c,a");
        assert_eq!(rotation.addresses(), ["c", "a", "b"]);
        assert!(rotation.is_connected());
        rotation.fail(Instant(2), &mut effects);
        let again = rotation.next_deadline().expect("a next attempt");
        rotation.tick(again, &mut effects);
        assert_eq!(opened(&effects), ["a", "b"], "from a on to the next");
    }

    #[test]
    fn a_redirect_to_an_unknown_address_is_followed() {
        let mut rotation = rotation(&["a"]);
        let mut effects = Vec::new();
        rotation.tick(Instant(1), &mut effects);
        rotation.connected("a,b");
        rotation.follow(Instant(2), "c", &mut effects);
        assert_eq!(opened(&effects), ["a", "c"]);
        assert_eq!(rotation.addresses(), ["a", "b", "c"]);
        rotation.send(vec![1], &mut effects);
        assert!(!effects.iter().any(|effect| matches!(effect, NetworkEffect::Send { .. })));
    }
}
