//! Finds the leader among the masters, for nodes and for clients.
//!
//! [`Addresses`] chooses the next master to try. [`Masters`] keeps a node's one link to that master
//! and applies one rule to refusals. The node decides which requests it sends and when they time
//! out; every request must be safe to repeat. Clients use [`super::calls`], which repeats requests
//! itself.

use fastrand::Rng;
use proto::status::ErrorCode;
use proto::time::{Duration, Instant};

use super::network::{Link, NetworkEffect, Peer};
use super::pace::{FRAMES_PER_S, paced};
use super::refusal::Refusal;

/// The first wait before the next address is tried. It doubles with each round of failures.
const FIRST_WAIT: Duration = Duration::from_millis(50);

/// The longest such wait, and thus the longest time to notice that a cluster is back.
const LONGEST_WAIT: Duration = Duration::from_millis(1_000);

/// The first timeout for connecting. It doubles in the first rounds, as all masters may be slow.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

/// The connections per second that a master accepts. A handshake with keys takes it about 1 ms.
const CONNECTIONS_PER_S: u64 = 1_000;

/// The connections that a change of leader may leave unserved. Further ones mean an overload.
const USUAL_UNSERVED: u32 = 2;

/// The longest time over which an overload spreads the workers' next connections.
const LONGEST_SPREAD: Duration = Duration::from_secs(15);

/// The number of rounds in which [`CONNECT_TIMEOUT`] doubles.
const CONNECT_ROUNDS: u32 = 2;

/// The largest number of addresses that are kept; more than any cluster has masters.
const ADDRESSES: usize = 64;

/// The wait before a refused request is repeated, if the master names none.
const RETRY_WAIT: Duration = Duration::from_millis(100);

/// The limits of a wait that the master names.
const NAMED_WAIT: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(5));

/// The time for which a master may only refuse, before the next one is tried.
const REFUSAL_TIMEOUT: Duration = Duration::from_secs(2);

/// The shortest time between two redirects. Two masters may each name the other as the leader.
const REDIRECT_PAUSE: Duration = Duration::from_millis(200);

/// Interchangeable addresses, and the one to try now.
#[derive(Clone, Debug, Default)]
pub struct Addresses {
    all: Vec<String>,
    position: usize,
    /// The leader, as another master named it. It is used until it fails.
    redirect: Option<String>,
}

impl Addresses {
    /// Returns all addresses, without a redirect.
    #[must_use]
    pub fn all(&self) -> &[String] {
        &self.all
    }

    /// Returns the address to try now.
    #[must_use]
    pub fn current(&self) -> Option<&String> {
        self.redirect.as_ref().or_else(|| self.all.get(self.position))
    }

    /// Replaces the list. The current address stays current if the new list contains it.
    pub fn replace(&mut self, all: Vec<String>) {
        let current = self.all.get(self.position);
        self.position = all.iter().position(|it| Some(it) == current).unwrap_or(0);
        self.all = all;
    }

    /// Makes the named leader current. Returns false if it is current already.
    pub fn redirect(&mut self, leader: &str) -> bool {
        let is_other = self.current().is_none_or(|current| current != leader);
        if is_other {
            self.redirect = Some(leader.to_owned());
        }
        is_other
    }

    /// Leaves a failed address. A failed redirect leads back to the master that gave it.
    pub fn fail(&mut self) {
        if self.redirect.take().is_none() {
            self.advance();
        }
    }

    /// Moves to the next address of the list.
    pub fn advance(&mut self) {
        self.redirect = None;
        self.position = (self.position + 1) % self.all.len().max(1);
    }
}

/// The next step for a request that a master refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Advice {
    /// Send it again at this time.
    Again(Instant),
    /// The link moves to another master. Send all requests again when it is connected.
    Elsewhere,
    /// Repeating does not help. Register again, or call [`Masters::fail`].
    Rejected,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The link is closed until this time.
    Waiting(Instant),
    /// The master must accept the link by this time.
    Opening(Instant),
    Connected,
}

/// A node's link to one master, preferably the leader.
#[derive(Clone, Debug)]
pub struct Masters {
    link: Link,
    addresses: Addresses,
    failures: u32,
    /// The connections that were given up since a master last served a request.
    unserved: u32,
    state: State,
    /// The time of the last reply that was not a refusal.
    answered_at: Instant,
    /// The earliest time for the next redirect.
    redirect_from: Instant,
    /// The number of workers that may look for a master at the same time.
    worker_count: u64,
    random: Rng,
}

impl Masters {
    /// Creates a link that opens at the first tick. Without addresses it never connects.
    #[must_use]
    pub fn new(link: Link, addresses: Vec<String>, random: Rng) -> Masters {
        Masters {
            link,
            addresses: Addresses { all: addresses, ..Addresses::default() },
            failures: 0,
            unserved: 0,
            state: State::Waiting(Instant(0)),
            answered_at: Instant(0),
            redirect_from: Instant(0),
            worker_count: 0,
            random,
        }
    }

    /// Returns true while a master has accepted the link.
    #[must_use]
    pub fn is_connected(&self) -> bool {
        self.state == State::Connected
    }

    /// Returns the known addresses of masters.
    #[must_use]
    pub fn addresses(&self) -> &[String] {
        self.addresses.all()
    }

    /// Records that a master accepted the link and listed the masters.
    pub fn connected(&mut self, now: Instant, addresses: &str) {
        (self.state, self.failures, self.answered_at) = (State::Connected, 0, now);
        self.learn(addresses);
    }

    /// Takes a master's list of masters, best first. Other known addresses stay at the end, because
    /// the list may be older than they are.
    pub fn learn(&mut self, addresses: &str) {
        let named = addresses.split(',').filter(|address| !address.is_empty());
        let mut all: Vec<String> = Vec::new();
        for address in named.chain(self.addresses.all().iter().map(String::as_str)) {
            if !all.iter().any(|known| known == address) && all.len() < ADDRESSES {
                all.push(address.to_owned());
            }
        }
        self.addresses.replace(all);
    }

    /// Spreads this node's later attempts to connect among those of so many workers.
    pub fn set_worker_count(&mut self, worker_count: u64) {
        self.worker_count = worker_count;
    }

    /// Returns `base`, or the longer time in which a master handles a request of every worker.
    #[must_use]
    pub fn paced(&self, base: Duration, per_second: u64) -> Duration {
        paced(base, self.worker_count, per_second)
    }

    /// Returns the time to wait for a reply. It grows under overload, because a worker that leaves joins the end of
    /// another queue, and may never be served.
    #[must_use]
    pub fn reply_timeout(&self, base: Duration) -> Duration {
        base.max(self.for_overload(self.paced(Duration::ZERO, FRAMES_PER_S)))
    }

    /// Doubles a time for each further connection that was left unserved.
    fn for_overload(&self, usual: Duration) -> Duration {
        let doublings = self.unserved.saturating_sub(USUAL_UNSERVED).min(5);
        usual.times(1 << doublings).min(LONGEST_SPREAD).max(usual)
    }

    /// Records that the master served a request.
    pub fn answered(&mut self, now: Instant) {
        (self.answered_at, self.unserved) = (now, 0);
    }

    /// Handles a refusal: follows a redirect, stays, or moves to the next master.
    pub fn refused(
        &mut self,
        now: Instant,
        refusal: &Refusal,
        effects: &mut Vec<impl From<NetworkEffect>>,
    ) -> Advice {
        if !self.is_connected() {
            // An earlier refusal in the same frame has moved the link.
            return Advice::Elsewhere;
        }
        if !refusal.instead.is_empty() {
            if now >= self.redirect_from && self.addresses.redirect(&refusal.instead) {
                self.redirect_from = now + REDIRECT_PAUSE;
                self.open(now, effects);
            } else {
                self.fail(now, effects);
            }
            return Advice::Elsewhere;
        }
        if !refusal.code.is_retryable() {
            return Advice::Rejected;
        }
        // Reconnecting would only add to the load of a busy cluster.
        if refusal.code == ErrorCode::Busy || now < self.answered_at + REFUSAL_TIMEOUT {
            let named = refusal.retry_after;
            let wait = match named {
                Duration::ZERO => RETRY_WAIT,
                _ => named.clamp(NAMED_WAIT.0, NAMED_WAIT.1),
            };
            return Advice::Again(now + wait);
        }
        self.fail(now, effects);
        Advice::Elsewhere
    }

    /// Closes the link. The next address is tried after a wait that grows.
    pub fn fail(&mut self, now: Instant, effects: &mut Vec<impl From<NetworkEffect>>) {
        if matches!(self.state, State::Waiting(_)) {
            return;
        }
        effects.push(NetworkEffect::Close { link: self.link }.into());
        self.addresses.fail();
        let round = self.round();
        self.failures = self.failures.saturating_add(1);
        let longest = FIRST_WAIT.times(1 << round.min(10)).0.min(LONGEST_WAIT.0);
        let wait = Duration(longest / 2 + self.random.u64(0..=longest / 2));
        let herd = self.paced(FIRST_WAIT, 2 * CONNECTIONS_PER_S) - FIRST_WAIT;
        // Masters that accept connections can still be too busy with them to answer in time.
        self.unserved = self.unserved.saturating_add(self.is_connected().into());
        let herd = self.for_overload(herd);
        // Drawing only in a large cluster keeps the sequence of a small one's generator.
        let spread = if herd == Duration::ZERO { 0 } else { self.random.u64(0..=herd.0) };
        self.state = State::Waiting(now + wait + Duration(spread));
    }

    /// Gives up a link that was not accepted in time, and opens a closed one when its wait is over.
    pub fn tick(&mut self, now: Instant, effects: &mut Vec<impl From<NetworkEffect>>) {
        if matches!(self.state, State::Opening(until) if now >= until) {
            self.fail(now, effects);
        }
        if matches!(self.state, State::Waiting(until) if now >= until) {
            self.open(now, effects);
        }
    }

    /// Returns the next time to call [`Masters::tick`].
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        match self.state {
            State::Waiting(until) | State::Opening(until) => Some(until),
            State::Connected => None,
        }
    }

    /// Sends a record to the master, or drops it if none is connected.
    pub fn send(&self, record: Vec<u8>, effects: &mut Vec<impl From<NetworkEffect>>) {
        if self.is_connected() {
            effects.push(NetworkEffect::Send { to: Peer::Link(self.link), record }.into());
        }
    }

    /// Returns how many times all addresses have failed in a row.
    fn round(&self) -> u32 {
        self.failures / u32::try_from(self.addresses().len().max(1)).unwrap_or(1)
    }

    fn open(&mut self, now: Instant, effects: &mut Vec<impl From<NetworkEffect>>) {
        if let Some(address) = self.addresses.current().cloned() {
            effects.push(NetworkEffect::Open { link: self.link, address }.into());
            let timeout = CONNECT_TIMEOUT.times(1 << self.round().min(CONNECT_ROUNDS));
            self.state = State::Opening(now + self.paced(timeout, 2 * CONNECTIONS_PER_S));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn masters(addresses: &[&str]) -> Masters {
        let addresses = addresses.iter().map(|&address| address.to_owned()).collect();
        Masters::new(Link(1), addresses, Rng::with_seed(7))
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
    fn it_moves_on_with_growing_waits() {
        let mut masters = masters(&["a", "b"]);
        let mut now = Instant(1);
        let mut effects = Vec::new();
        let mut waits = Vec::new();
        for _ in 0..12 {
            masters.tick(now, &mut effects);
            masters.fail(now, &mut effects);
            let due = masters.next_deadline().expect("a next attempt");
            waits.push(due.since(now));
            now = due;
        }
        assert_eq!(opened(&effects)[..4], ["a", "b", "a", "b"]);
        assert!(waits[0] < waits[6] && waits[6] < waits[10], "{waits:?}");
        assert!(waits.iter().all(|wait| *wait <= LONGEST_WAIT));
    }

    #[test]
    fn many_workers_slow_down_while_masters_accept_them_and_serve_nothing() {
        let mut masters = masters(&["a", "b"]);
        let now = Instant(1);
        masters.set_worker_count(1_000);
        let mut wait = |is_served: bool| {
            masters.connected(now, "a,b");
            if is_served {
                masters.answered(now);
            }
            masters.fail(now, &mut Vec::<NetworkEffect>::new());
            masters.next_deadline().unwrap().since(now)
        };
        assert!((0..20).map(|_| wait(false)).max() > Some(Duration::from_secs(5)));
        assert!((0..20).all(|_| wait(true) <= Duration::from_millis(500)));
    }

    #[test]
    fn silence_while_opening_is_a_failure() {
        let mut masters = masters(&["a", "b"]);
        let mut effects = Vec::new();
        masters.tick(Instant(1), &mut effects);
        let due = masters.next_deadline().expect("a time-out");
        masters.tick(due, &mut effects);
        let again = masters.next_deadline().expect("a next attempt");
        masters.tick(again, &mut effects);
        assert_eq!(opened(&effects), ["a", "b"]);
    }

    #[test]
    fn who_is_not_named_is_not_forgotten() {
        let mut masters = masters(&["a", "b", "c"]);
        let mut effects = Vec::new();
        masters.tick(Instant(1), &mut effects);
        masters.connected(Instant(1), "a");
        assert_eq!(masters.addresses(), ["a", "b", "c"]);
        masters.learn("c,a");
        assert_eq!(masters.addresses(), ["c", "a", "b"]);
        assert!(masters.is_connected());
        masters.fail(Instant(2), &mut effects);
        let again = masters.next_deadline().expect("a next attempt");
        masters.tick(again, &mut effects);
        assert_eq!(opened(&effects), ["a", "b"], "from a on to the next");
    }

    #[test]
    fn it_follows_to_a_node_that_it_did_not_know() {
        let mut masters = masters(&["a"]);
        let mut effects = Vec::new();
        masters.tick(Instant(1), &mut effects);
        masters.connected(Instant(1), "a,b");
        assert_eq!(masters.refused(Instant(2), &redirect("c"), &mut effects), Advice::Elsewhere);
        assert_eq!(opened(&effects), ["a", "c"]);
        masters.send(vec![1], &mut effects);
        assert!(!effects.iter().any(|effect| matches!(effect, NetworkEffect::Send { .. })));
    }

    fn redirect(address: &str) -> Refusal {
        Refusal { instead: address.to_owned(), ..Refusal::new(ErrorCode::NotLeader, 0, "") }
    }

    #[test]
    fn two_masters_that_name_each_other_are_not_followed_in_a_loop() {
        let mut masters = masters(&["a", "b"]);
        let mut effects = Vec::new();
        let now = Instant(1);
        masters.tick(now, &mut effects);
        for other in ["b", "a"] {
            masters.connected(now, "a,b");
            masters.refused(now, &redirect(other), &mut effects);
        }
        assert_eq!(opened(&effects), ["a", "b"]);
        assert!(masters.next_deadline() > Some(now));
    }

    #[test]
    fn a_busy_master_is_kept_and_one_without_a_leader_is_left_after_a_while() {
        let mut masters = masters(&["a", "b"]);
        let mut effects = Vec::<NetworkEffect>::new();
        let early = Instant(1);
        let late = Instant(1) + REFUSAL_TIMEOUT;
        masters.tick(early, &mut effects);
        masters.connected(early, "a,b");
        for (now, code, advice) in [
            (early, ErrorCode::NoLeader, Advice::Again(early + RETRY_WAIT)),
            (late, ErrorCode::Busy, Advice::Again(late + RETRY_WAIT)),
            (late, ErrorCode::Invalid, Advice::Rejected),
            (late, ErrorCode::NoLeader, Advice::Elsewhere),
        ] {
            assert_eq!(masters.refused(now, &Refusal::new(code, 0, ""), &mut effects), advice);
        }
        assert!(!masters.is_connected());
    }
}
