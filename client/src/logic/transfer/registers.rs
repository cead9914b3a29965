//! Runs register operations over the links of a transfer, because a node has only one link to any
//! other node.
//!
//! See [`crate::logic::registers`] for the protocol.

use node::logic::network::NetworkEffect;
use proto::time::{Duration, Instant};

use super::Transfer;
use super::nodes::NodeRequest;
use crate::logic::registers::{Ask, Ended, OperationId, RegisterError, RegisterRequest};

impl Transfer {
    /// Starts a register operation that ends within the timeout `timeout`.
    /// [`Transfer::next_register`] returns the result.
    ///
    /// # Errors
    /// [`RegisterError::TooLong`] and [`RegisterError::TooMany`].
    pub fn register<E: From<NetworkEffect>>(
        &mut self,
        now: Instant,
        address: u64,
        request: RegisterRequest,
        timeout: Duration,
        effects: &mut Vec<E>,
    ) -> Result<OperationId, RegisterError> {
        let begun = self.registers.begin(now, &mut self.view, address, request, timeout);
        self.advance(now, effects);
        begun
    }

    /// Returns the next register operation that ended.
    pub fn next_register(&mut self) -> Option<Ended> {
        self.registers.next_ended()
    }

    pub(super) fn send_registers(&mut self, now: Instant) {
        while let Some(Ask { to, key, record }) = self.registers.next_ask() {
            let address = self.view.address(to).map(str::to_owned);
            let reached = address.and_then(|address| self.nodes.reach(now, to, &address));
            match reached.map(|node| node.has_capacity_for_register(now)) {
                None => self.registers.failed(now, to, key, "its address is not known"),
                Some(false) => self.registers.not_sent(now, to, key),
                Some(true) => {
                    let bytes = record.len() as u64;
                    if let Some(request) =
                        self.nodes.book(now, to, NodeRequest::Register(key), bytes)
                    {
                        self.nodes.send(now, to, request, record);
                    }
                }
            }
        }
    }
}
