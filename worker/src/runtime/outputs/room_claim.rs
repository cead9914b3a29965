//! Holds a claim on scarce room at the leader, so that the outputs of all workers take it in turn.

use std::sync::atomic::{AtomicU64, Ordering};

use client::Client;
use proto::messages::sweep::RoomClaim;
use proto::time::{Duration, Instant};

/// How long a claim holds, and the time after which it is renewed.
const DURATION: Duration = Duration::from_secs(45);
const RENEWAL: Duration = Duration::from_secs(10);

/// The time until the free space that workers know has an upload in it.
pub(crate) const REPORT_DELAY: Duration = Duration::from_secs(4);

/// Dropping this value ends the claim, and waits for the leader.
#[derive(Debug)]
pub(crate) struct Claim {
    client: Client,
    request: RoomClaim,
    renew_at: Instant,
    /// The bytes of the claims that came first.
    pub(crate) earlier_bytes: u64,
    /// True if blocks may have been sent under it.
    pub(crate) is_used: bool,
}

impl Claim {
    pub(crate) fn new(client: &Client, replica_bytes: u64, now: Instant) -> Claim {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let mut claim = Claim {
            client: client.with_replicas(0),
            request: RoomClaim { number, replica_bytes, ..RoomClaim::default() },
            renew_at: now,
            earlier_bytes: 0,
            is_used: false,
        };
        claim.renew(now);
        claim
    }

    pub(crate) fn renew_if_due(&mut self, now: Instant) {
        if self.renew_at <= now {
            self.renew(now);
        }
    }

    pub(crate) fn renew(&mut self, now: Instant) {
        self.renew_at = now + RENEWAL;
        self.hold_for(DURATION);
    }

    fn hold_for(&mut self, duration: Duration) {
        self.request.duration_us = duration.as_micros();
        // Outputs can be stored without the masters.
        if let Ok(reply) = self.client.ask(&self.request, &[])
            && let Some(Ok((claimed, []))) = reply.open().next()
        {
            self.earlier_bytes = claimed.earlier_bytes;
        }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.hold_for(if self.is_used { REPORT_DELAY } else { Duration::ZERO });
    }
}
