//! The ZeroMQ PUB/SUB sockets for telemetry, around the logic in [`crate::logic::updates`].
//!
//! Snapshots travel over a node's regular connection, which the event loop owns. [`Subscriber`]
//! returns the requests as effects, and the loop passes it the replies; see
//! [`crate::logic::following`]. Neither side ever blocks on the other. Publications that do not fit
//! are dropped, and sequence numbers reveal the loss.

use proto::catalogue::Numbered;
use proto::limits;
use proto::messages::telemetry::{TelemetryAlert, TelemetrySnapshotRequest, TelemetryStatus};
use proto::record::{RecordError, Records};
use proto::time::Instant;

use crate::exposure;
use crate::exposure::{Exposed, Exposure};
use crate::logic::following::{FollowedNodes, FollowingEffect};
use crate::logic::network::{Link, NetworkEffect, NetworkEvent};
use crate::logic::updates::{AlertLevel, Publications, STATUS_BYTES, Updates};

/// The number of publications buffered on each side of a connection. It is low because a new status
/// supersedes older ones and a snapshot recovers alerts.
const QUEUED: i32 = 64;

/// The maximum number of publications per call to [`Subscriber::receive`].
const BUDGET: usize = 1_000;

/// An error in publishing or receiving telemetry.
#[derive(Debug, thiserror::Error)]
pub enum PubSubError {
    /// Listening on this address without keys is not allowed.
    #[error(transparent)]
    Exposed(#[from] Exposed),
    /// A socket operation failed.
    #[error("{operation} {address}")]
    Socket {
        /// The operation that failed.
        operation: &'static str,
        address: String,
        /// The ZeroMQ error.
        source: zmq::Error,
    },
}

impl PubSubError {
    fn of(operation: &'static str, address: &str) -> impl Fn(zmq::Error) -> PubSubError {
        move |source| PubSubError::Socket { operation, address: address.to_owned(), source }
    }
}

/// Publishes one node's telemetry.
pub struct Publisher {
    socket: Option<zmq::Socket>,
    address: String,
    publications: Publications,
}

impl std::fmt::Debug for Publisher {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Publisher").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Publisher {
    /// Listens for subscribers at `tcp://HOST:PORT`. Port 0 picks a free port.
    ///
    /// # Errors
    /// [`PubSubError`] if the address is not allowed or cannot be bound.
    pub fn bind(
        context: &zmq::Context,
        address: &str,
        exposure: Exposure,
        publications: Publications,
    ) -> Result<Publisher, PubSubError> {
        exposure::check(exposure, address)?;
        let failed = PubSubError::of("publish telemetry at", address);
        let socket = context.socket(zmq::PUB).map_err(&failed)?;
        socket.set_linger(0).map_err(&failed)?;
        socket.set_sndhwm(QUEUED).map_err(&failed)?;
        socket.set_ipv6(address.contains('[')).map_err(&failed)?;
        socket.set_handshake_ivl(5_000).map_err(&failed)?;
        crate::network::bind(&socket, address).map_err(&failed)?;
        let bound = socket.get_last_endpoint().map_err(&failed)?;
        let address = bound.unwrap_or_else(|_| address.to_owned());
        Ok(Publisher { socket: Some(socket), address, publications })
    }

    /// Creates a publisher that only answers requests for snapshots. A closed cluster uses this,
    /// because a subscriber sends nothing that could be refused after its key is revoked.
    #[must_use]
    pub fn without_socket(publications: Publications) -> Publisher {
        Publisher { socket: None, address: String::new(), publications }
    }

    /// Returns the listening address with the actual port.
    #[must_use]
    pub fn address(&self) -> &str {
        &self.address
    }

    /// Publishes the node's status, a JSON object. Call this on every change and at least every two
    /// seconds.
    ///
    /// # Panics
    /// If `json` is larger than [`STATUS_BYTES`].
    pub fn status(&mut self, json: &[u8]) {
        publish(self.socket.as_ref(), self.publications.status(json));
    }

    /// Publishes an alert and keeps it for snapshots.
    pub fn alert(&mut self, level: AlertLevel, text: &str) {
        publish(self.socket.as_ref(), self.publications.alert(level, text));
    }

    /// Returns the reply if `event` is a snapshot request, or `None` for any other event.
    #[must_use]
    pub fn answer(&self, event: &NetworkEvent<'_>) -> Option<NetworkEffect> {
        let NetworkEvent::Record { sender, record } = event else { return None };
        let is_asked = record.message_type() == TelemetrySnapshotRequest::NUMBER;
        is_asked.then(|| NetworkEffect::Send {
            to: sender.peer,
            record: self.publications.snapshot(record.request_id()),
        })
    }
}

fn publish(socket: Option<&zmq::Socket>, record: &[u8]) {
    // A PUB socket drops records for a full subscriber. Any other failure is also just a gap, which
    // makes subscribers request a snapshot.
    if let Some(Err(error)) = socket.map(|it| it.send(record, zmq::DONTWAIT)) {
        tracing::debug!(%error, "a publication was not sent");
    }
}

/// Receives the telemetry of many nodes.
pub struct Subscriber {
    socket: zmq::Socket,
    following: FollowedNodes,
    malformed: u64,
}

impl std::fmt::Debug for Subscriber {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Subscriber").field("following", &self.following).finish_non_exhaustive()
    }
}

impl Subscriber {
    /// Creates a subscriber that follows no nodes.
    ///
    /// # Errors
    /// [`PubSubError`] if the socket cannot be created.
    pub fn new(context: &zmq::Context) -> Result<Subscriber, PubSubError> {
        let failed = PubSubError::of("make a socket for", "telemetry");
        let mut socket = context.socket(zmq::SUB).map_err(&failed)?;
        socket.set_linger(0).map_err(&failed)?;
        socket.set_rcvhwm(QUEUED).map_err(&failed)?;
        socket.set_ipv6(true).map_err(&failed)?;
        socket.set_reconnect_ivl(100).map_err(&failed)?;
        socket.set_reconnect_ivl_max(5_000).map_err(&failed)?;
        socket.set_handshake_ivl(5_000).map_err(&failed)?;
        let largest = STATUS_BYTES + limits::FIXED_PART_BYTES;
        socket.set_maxmsgsize(largest as i64).map_err(&failed)?;
        // Nothing is sent on this connection, so only keepalive can detect that it is dead.
        crate::keepalive::set(&mut socket, 1, 1).map_err(&failed)?;
        for topic in [TelemetryStatus::NUMBER, TelemetryAlert::NUMBER] {
            socket.set_subscribe(&[topic]).map_err(&failed)?;
        }
        Ok(Subscriber { socket, following: FollowedNodes::new(), malformed: 0 })
    }

    /// Follows a node until [`Subscriber::forget`], across any restarts.
    ///
    /// Publications come from `telemetry`. Snapshot requests go to the node's regular port at
    /// `address` over `link`, which the caller must not use for anything else. If `telemetry` is empty,
    /// only [`Subscriber::refresh`] brings news.
    ///
    /// # Errors
    /// [`PubSubError`] if an address is invalid.
    pub fn follow(
        &mut self,
        telemetry: &str,
        link: Link,
        address: &str,
        effects: &mut Vec<FollowingEffect>,
    ) -> Result<(), PubSubError> {
        let failed = PubSubError::of("receive telemetry of", telemetry);
        if !telemetry.is_empty() {
            self.socket.connect(telemetry).map_err(failed)?;
        }
        self.following.follow(link, address.to_owned(), effects);
        Ok(())
    }

    /// Requests a snapshot from every node.
    pub fn refresh(&mut self, now: Instant, effects: &mut Vec<FollowingEffect>) {
        self.following.refresh(now, effects);
    }

    /// Stops following a node.
    ///
    /// # Errors
    /// [`PubSubError`] if `telemetry` was not connected. The link and the node's state are still
    /// removed.
    pub fn forget(
        &mut self,
        telemetry: &str,
        link: Link,
        effects: &mut Vec<FollowingEffect>,
    ) -> Result<(), PubSubError> {
        self.following.forget(link, effects);
        let failed = PubSubError::of("receive no more telemetry of", telemetry);
        self.socket.disconnect(telemetry).map_err(failed)
    }

    /// Repeats due snapshot requests and handles a bounded number of publications. Returns true if
    /// more may be waiting; the loop should then not sleep.
    pub fn receive(&mut self, now: Instant, effects: &mut Vec<FollowingEffect>) -> bool {
        self.following.tick(now, effects);
        for _ in 0..BUDGET {
            let Ok(frame) = self.socket.recv_msg(zmq::DONTWAIT) else {
                return false;
            };
            for record in Records::of(&frame) {
                let taken =
                    record.and_then(|record| self.following.publication(now, &record, effects));
                self.count(taken.err());
            }
        }
        true
    }

    /// Handles a network event. Returns true if it belongs to one of this subscriber's links.
    pub fn network(
        &mut self,
        now: Instant,
        event: &NetworkEvent<'_>,
        effects: &mut Vec<FollowingEffect>,
    ) -> bool {
        let taken = self.following.network(now, event, effects);
        let ours = taken.as_ref().map_or(true, |ours| *ours);
        self.count(taken.err());
        ours
    }

    /// Returns the time at which [`Subscriber::receive`] is due even if nothing arrives.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Instant> {
        self.following.next_deadline()
    }

    /// Returns an item for [`zmq::poll`], to wait together with other sockets.
    #[must_use]
    pub fn as_poll_item(&self) -> zmq::PollItem<'_> {
        self.socket.as_poll_item(zmq::POLLIN)
    }

    /// Returns the state of sequence numbers, gaps and requests.
    #[must_use]
    pub fn updates(&self) -> &Updates {
        self.following.updates()
    }

    /// Returns the number of malformed records.
    #[must_use]
    pub fn malformed(&self) -> u64 {
        self.malformed
    }

    fn count(&mut self, wrong: Option<RecordError>) {
        if let Some(error) = wrong {
            self.malformed += 1;
            tracing::debug!(%error, "malformed telemetry");
        }
    }
}
