//! Reads the status of the ring of storage nodes, and changes the ring.

use proto::ids::RingVersion;

use crate::connection::blocking::Client;
use crate::error::ClientError;
use crate::logic::answers::Answer;
use crate::logic::jobs::{Request, RingOrder};
use crate::logic::rings::RingReport;

impl Client {
    /// Returns the status of the ring as the leading master sees it.
    pub fn ring_status(&self) -> Result<RingReport, ClientError> {
        match self.begin(Request::RingStatus).wait()?? {
            Answer::RingStatus(standing) => Ok(standing),
            _ => Err(ClientError::OtherAnswer),
        }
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
