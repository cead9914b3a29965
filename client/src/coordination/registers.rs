//! Registers, the shared memory of a cluster.
//!
//! Any client can read and write a register. Operations are linearizable: each takes effect at one
//! instant between its start and its end. The storage nodes keep three replicas of a register, and
//! a majority is enough. Registers have no compare-and-set, because that needs consensus; use the
//! keyspace of the masters instead ([`Client::transact`]).

use proto::ids::NodeId;

use crate::connection::blocking::{Client, PendingResult};
use crate::error::ClientError;
use crate::logic::registers::{RegisterRequest, TaggedValue};

impl Client {
    /// Starts reading a register.
    pub fn begin_register_read(&self, address: u64) -> PendingResult<TaggedValue> {
        self.begin_register(address, RegisterRequest::Read)
    }

    /// Starts writing a register. The result is the stored value with its tag.
    pub fn begin_register_write(
        &self,
        address: u64,
        value: impl Into<Vec<u8>>,
    ) -> PendingResult<TaggedValue> {
        let writer = self.writer();
        let value = value.into();
        self.begin_register(address, RegisterRequest::Write { writer, value })
    }

    /// Reads a register. Returns `None` if it was never written.
    ///
    /// # Errors
    /// [`ClientError`]. `Register(Unavailable)` means that no majority of the replicas answered in
    /// time.
    pub fn register_read(&self, address: u64) -> Result<Option<Vec<u8>>, ClientError> {
        let found = self.begin_register_read(address).wait()??;
        Ok(found.is_written().then_some(found.value))
    }

    /// Writes a value of at most [`proto::limits::REGISTER_VALUE_BYTES`] to a register. When this
    /// returns, the value is durable on a majority of the replicas, and no later read returns an
    /// older value.
    ///
    /// # Errors
    /// [`ClientError`]. After `Register(Unavailable)`, the value was not written. After
    /// `Register(OutcomeUnknown)`, it may have been written, or a later read may complete the
    /// write.
    pub fn register_write(
        &self,
        address: u64,
        value: impl Into<Vec<u8>>,
    ) -> Result<(), ClientError> {
        self.begin_register_write(address, value).wait()??;
        Ok(())
    }

    /// Returns one storage node's replica of a register, which may be stale or absent. Use it only
    /// to inspect how registers are distributed.
    ///
    /// # Errors
    /// [`ClientError`]. `Register(NoNode)` means that the node is not in the ring.
    pub fn register_local(
        &self,
        address: u64,
        node: NodeId,
    ) -> Result<Option<TaggedValue>, ClientError> {
        let found = self.begin_register(address, RegisterRequest::Local(node)).wait()??;
        Ok(found.is_written().then_some(found))
    }
}
