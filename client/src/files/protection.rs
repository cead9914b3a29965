//! Protects uploads in progress from garbage collection, for as long as their handles live.
//!
//! The client's thread tells the leader the lowest stamp of all protected blocks, and learns the
//! current round from the reply. See `logic/transfer/protections.rs` for the stamping.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use node::logic::network::NetworkEffect;
use proto::messages::sweep::{UploadHeld, UploadHold};
use proto::record::{Record, encode};
use proto::time::{Duration, Instant};

use crate::logic::client::Client;
use crate::logic::session::{CallId, Exchange};
use crate::logic::transfer::{ProtectionId, PutId, Transfer};

/// The age at which an upload is announced. Shorter ones cost the masters nothing, and end within the
/// second by which the leader delays each round.
const FIRST_HOLD_AFTER: Duration = Duration::from_millis(300);

/// The pause after a hold that no leader has answered.
const RETRY_DELAY: Duration = Duration::from_secs(1);

const HOLD_TIMEOUT: Duration = Duration::from_secs(5);

/// The handle of some protected blocks.
#[derive(Debug)]
pub(crate) struct Protection {
    id: ProtectionId,
    /// A lower bound of the stamps of all its blocks.
    stamp: AtomicU64,
}

impl Protection {
    pub(crate) fn new() -> Arc<Protection> {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let id = ProtectionId(COUNT.fetch_add(1, Ordering::Relaxed));
        Arc::new(Protection { id, stamp: AtomicU64::new(0) })
    }

    pub(crate) fn stamp(&self) -> u64 {
        // Relaxed is enough: a stale read returns a lower stamp, which is safe.
        self.stamp.load(Ordering::Relaxed)
    }

    /// Takes the stamp from the transfer, and returns it unless a block is gone.
    pub(crate) fn update(&self, transfer: &Transfer) -> Option<u64> {
        let stamp = transfer.protected_stamp(self.id)?;
        self.stamp.store(stamp, Ordering::Relaxed);
        Some(stamp)
    }
}

/// Internal. The stamp of some new data. Garbage collection spares that data while this value and
/// its client live.
#[derive(Debug)]
pub struct LiveStamp {
    pub(crate) first: u64,
    pub(crate) protection: Option<Arc<Protection>>,
}

impl LiveStamp {
    /// Returns today's stamp.
    #[must_use]
    pub fn round(&self) -> u64 {
        match &self.protection {
            // A stamp of 0 says that a request names no new data.
            Some(protection) if self.first != 0 => self.first.max(protection.stamp()),
            _ => self.first,
        }
    }

    /// Ends the protection. The stamp stays as it is now.
    pub fn release(&mut self) {
        *self = LiveStamp { first: self.round(), protection: None };
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum HoldState {
    #[default]
    Idle,
    Due(Instant),
    Sent(CallId),
}

/// The protections of a client, and its one hold at the leader.
#[derive(Debug, Default)]
pub(crate) struct Protector {
    protections: BTreeMap<ProtectionId, Weak<Protection>>,
    state: HoldState,
    /// True if the leader may have a hold of this client.
    is_holding: bool,
}

impl Protector {
    /// Protects the blocks of a put that has just begun.
    pub(crate) fn add(
        &mut self,
        now: Instant,
        put: PutId,
        protection: &Arc<Protection>,
        transfer: &mut Transfer,
    ) {
        if self.protections.insert(protection.id, Arc::downgrade(protection)).is_none() {
            transfer.begin_protection(protection.id);
        }
        transfer.protect(put, protection.id);
        if self.state == HoldState::Idle {
            self.state = HoldState::Due(now + FIRST_HOLD_AFTER);
        }
    }

    pub(crate) fn next_deadline(&self) -> Option<Instant> {
        match self.state {
            HoldState::Due(due) => Some(due),
            HoldState::Idle | HoldState::Sent(_) => None,
        }
    }

    /// Sends the next hold if it is due.
    pub(crate) fn tick(
        &mut self,
        now: Instant,
        client: &mut Client,
        effects: &mut Vec<NetworkEffect>,
    ) {
        if self.next_deadline().is_none_or(|due| now < due) {
            return;
        }
        let lowest = self.update_all(client.transfer_mut());
        if lowest.is_none() && !self.is_holding {
            self.state = HoldState::Idle;
            return;
        }
        self.is_holding = lowest.is_some();
        let hold = UploadHold { stored_round: lowest.unwrap_or(0), ..UploadHold::default() };
        let call = Exchange::new(encode(&hold, &[]), None).ok().and_then(|exchange| {
            client.session_mut().ask(now, exchange, HOLD_TIMEOUT, effects).ok()
        });
        self.state = call.map_or(HoldState::Due(now + RETRY_DELAY), HoldState::Sent);
    }

    pub(crate) fn awaits(&self, call: CallId) -> bool {
        self.state == HoldState::Sent(call)
    }

    /// Handles the end of a hold's call.
    pub(crate) fn replied(
        &mut self,
        now: Instant,
        reply: Option<&[u8]>,
        transfer: &mut Transfer,
        effects: &mut Vec<NetworkEffect>,
    ) {
        let held = reply.and_then(|bytes| Record::first(bytes).ok()?.read::<UploadHeld>().ok());
        let pause = match held {
            Some(held) => {
                transfer.learn_round(held.sweep_round);
                Duration::from_micros(held.interval_us)
            }
            None => RETRY_DELAY,
        };
        self.state = HoldState::Due(now + if self.is_holding { pause } else { FIRST_HOLD_AFTER });
        transfer.renew_protections(now, effects);
    }

    /// Ends the protections without a handle, and returns the lowest stamp of the others.
    fn update_all(&mut self, transfer: &mut Transfer) -> Option<u64> {
        for (id, _) in self.protections.extract_if(.., |_, handle| handle.strong_count() == 0) {
            transfer.end_protection(id);
        }
        let living = self.protections.values().filter_map(Weak::upgrade);
        living.filter_map(|protection| protection.update(transfer)).min()
    }
}
