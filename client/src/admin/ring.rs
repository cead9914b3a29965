//! Reads the status of the ring of storage nodes, and changes the ring.

use proto::ids::RingVersion;
use proto::messages::node::RingQuery;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::Answer;
use crate::logic::jobs::{Request, RingOrder};
use crate::logic::rings::RingReport;

/// The members deny a block at once, so its readers would spin.
const AWAIT_PAUSE: std::time::Duration = std::time::Duration::from_secs(2);

impl Client {
    /// Returns the status of the ring as the leading master sees it.
    pub fn ring_status(&self) -> Result<RingReport, ClientError> {
        match self.begin(Request::RingStatus).wait()?? {
            Answer::RingStatus(standing) => Ok(standing),
            _ => Err(ClientError::OtherAnswer),
        }
    }

    /// Returns true, after a pause, if an error is about a block that no member of the ring has, but that a
    /// removed node may bring back. Only then is it worth reading again.
    ///
    /// A transfer cannot decide this: to many readers, a block that was collected is no fault.
    #[must_use]
    pub fn awaits_missing_block(&self, error: &ClientError) -> bool {
        if let ClientError::At { source, .. } = error {
            return self.awaits_missing_block(source);
        }
        let awaited_count = || {
            let reply = self.ask(&RingQuery::default(), &[]).ok()?;
            let (ring, _) = reply.open::<5>().next()?.ok()?;
            Some(ring.awaited_count)
        };
        // Without an answer, the block is not known to be lost either.
        let is_awaited = error.missing_block().is_some() && awaited_count() != Some(0);
        if is_awaited {
            std::thread::sleep(AWAIT_PAUSE);
        }
        is_awaited
    }

    /// Changes the ring and returns its new version. The data then moves in the background; see
    /// [`Client::ring_status`].
    ///
    /// # Errors
    /// [`ClientError`], for example if an earlier change is in progress or no node with a weight
    /// would remain. After [`CallFailure::OutcomeUnknown`], check the ring before retrying.
    ///
    /// [`CallFailure::OutcomeUnknown`]: crate::logic::session::CallFailure::OutcomeUnknown
    pub fn change_ring(&self, order: RingOrder) -> Result<RingVersion, ClientError> {
        match self.begin(Request::ChangeRing(order)).wait()?? {
            Answer::RingChanged { version, .. } => Ok(version),
            _ => Err(ClientError::OtherAnswer),
        }
    }
}
