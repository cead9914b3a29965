//! A blocking client for tests, which sends one request at a time with retries.
//!
//! It only adds waiting to [`Calls`] and [`Network`]. Code with its own event loop uses those two
//! directly.

use std::io;

use proto::ids::RequestId;
use proto::record::{Record, RecordError};

use node::clock::Clock;
use node::logic::backoff::Backoff;
use node::logic::calls::{
    CallCounters, CallError, CallLimits, CallPolicy, Calls, FailedCall, Handled,
};
use node::logic::network::{Identity, Link, NetworkEvent};
use node::network::{Network, NetworkError};
use node::random;

const LINK: Link = Link(0);

/// The error of a failed request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RpcError {
    /// The request timed out or was refused.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The reply is malformed or has an unexpected type.
    #[error("read the answer")]
    Answer(#[from] RecordError),
}

/// An error in creating a client.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RpcClientError {
    /// The network could not be set up.
    #[error(transparent)]
    Network(#[from] NetworkError),
    /// The backoff generator could not be seeded.
    #[error("seed the waits between attempts")]
    Random(#[source] io::Error),
}

/// A client for the nodes of one tier, at any of several addresses.
#[derive(Debug)]
pub(crate) struct RpcClient {
    network: Network,
    clock: Clock,
    calls: Calls,
    policy: CallPolicy,
    last_request: RequestId,
}

impl RpcClient {
    /// Creates a client for the nodes at `addresses`. It connects on the first request.
    ///
    /// # Errors
    /// [`RpcClientError`] if the network or the random generator cannot be set up.
    pub(crate) fn new(
        identity: Identity,
        clock: Clock,
        addresses: Vec<String>,
        policy: CallPolicy,
        backoff: Backoff,
    ) -> Result<RpcClient, RpcClientError> {
        let network = Network::client(identity, clock)?;
        let random = random::generator().map_err(RpcClientError::Random)?;
        let limits = CallLimits { calls: 1, bytes: usize::MAX };
        let mut calls = Calls::new(backoff, limits, random);
        calls.set_endpoint(LINK, addresses);
        Ok(RpcClient { network, clock, calls, policy, last_request: RequestId(0) })
    }

    /// Returns the request totals so far.
    #[must_use]
    pub(crate) fn counters(&self) -> &CallCounters {
        self.calls.counters()
    }

    /// Returns the network, for access to its counters.
    #[must_use]
    pub(crate) fn network(&self) -> &Network {
        &self.network
    }

    /// Sends a request and waits for the result. `read` receives each reply and returns `None` if
    /// it expects more.
    ///
    /// # Errors
    /// [`RpcError`] if the request times out or is refused, or if `read` fails.
    pub(crate) fn call<T>(
        &mut self,
        record: Vec<u8>,
        mut read: impl FnMut(&Record<'_>) -> Result<Option<T>, RecordError>,
    ) -> Result<T, RpcError> {
        let mut effects = Vec::new();
        let mut failed: Vec<FailedCall> = Vec::new();
        let now = self.clock.now();
        self.last_request = self.last_request.next();
        let request = self.last_request;
        self.calls.call(now, request, LINK, record, self.policy, &mut effects)?;
        let mut answer = None;
        loop {
            effects.drain(..).for_each(|effect| self.network.perform(effect));
            if let Some(answer) = answer {
                self.calls.answered(request);
                return answer;
            }
            if let Some(failed) = failed.pop() {
                return Err(failed.error.into());
            }
            let (calls, clock) = (&mut self.calls, self.clock);
            self.network.poll(calls.next_deadline(), &mut |event| {
                let handled = calls.handle(clock.now(), &event, &mut effects, &mut failed);
                if let (Handled::Reply(_), NetworkEvent::Record { record, .. }) = (handled, &event)
                    && answer.is_none()
                {
                    answer = read(record).map_err(RpcError::from).transpose();
                }
            });
            self.calls.tick(self.clock.now(), &mut effects, &mut failed);
        }
    }
}
