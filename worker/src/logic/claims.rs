//! Counts the room on storage that a worker's large outputs are about to take.
//!
//! Otherwise two outputs would be sent into the room for one, and the half of each would fill it.

use proto::time::{Duration, Instant};

use super::AttemptId;

/// The time until the free space that a worker knows has an upload in it.
const REPORT_DELAY: Duration = Duration::from_secs(4);

#[derive(Debug)]
struct Claim {
    attempt: AttemptId,
    bytes: u64,
    /// `None` while the upload runs.
    until: Option<Instant>,
}

/// The claims, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct Claims(Vec<Claim>);

impl Claims {
    pub(crate) fn set(&mut self, attempt: AttemptId, bytes: u64, now: Instant) {
        self.0.retain(|claim| claim.until.is_none_or(|until| now < until));
        let new = Claim { attempt, bytes, until: None };
        match self.find(attempt) {
            Some(claim) => *claim = new,
            None => self.0.push(new),
        }
    }

    pub(crate) fn finish(&mut self, attempt: AttemptId, now: Instant) {
        if let Some(claim) = self.find(attempt) {
            claim.until = Some(now + REPORT_DELAY);
        }
    }

    pub(crate) fn give_up(&mut self, attempt: AttemptId) {
        self.0.retain(|claim| claim.attempt != attempt);
    }

    /// Returns the bytes that go before those of an attempt.
    pub(crate) fn bytes_before(&self, attempt: AttemptId) -> u64 {
        self.0.iter().take_while(|claim| claim.attempt != attempt).map(|claim| claim.bytes).sum()
    }

    fn find(&mut self, attempt: AttemptId) -> Option<&mut Claim> {
        self.0.iter_mut().find(|claim| claim.attempt == attempt)
    }
}
