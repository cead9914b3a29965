//! Orders the large outputs that are about to take scarce room on storage.
//!
//! Otherwise two outputs would be sent into the room for one, and the half of each would fill it.

use proto::ids::NodeId;
use proto::messages::sweep::RoomClaim;
use proto::time::{Duration, Instant};

/// Only outputs that need much of the room have a claim, and those that must wait end theirs.
const CLAIMS: usize = 4_096;

/// The longest time for which a dead worker takes room.
const LONGEST: Duration = Duration::from_secs(60);

#[derive(Debug)]
struct Claim {
    writer: NodeId,
    number: u64,
    bytes: u64,
    until: Instant,
}

/// The claims, the oldest first.
#[derive(Debug, Default)]
pub(crate) struct RoomClaims(Vec<Claim>);

impl RoomClaims {
    /// Adds, renews or ends a claim. Returns the bytes of those before it.
    pub(crate) fn set(&mut self, now: Instant, writer: NodeId, request: &RoomClaim) -> u64 {
        self.0.retain(|claim| now < claim.until);
        let new = Claim {
            writer,
            number: request.number,
            bytes: request.replica_bytes,
            until: now + Duration(request.duration_us).min(LONGEST),
        };
        let mut earlier_bytes: u64 = 0;
        for claim in &mut self.0 {
            if claim.writer == writer && claim.number == new.number {
                *claim = new;
                return earlier_bytes;
            }
            earlier_bytes = earlier_bytes.saturating_add(claim.bytes);
        }
        if self.0.len() < CLAIMS {
            self.0.push(new);
        }
        earlier_bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_claim_keeps_its_turn_until_it_ends_or_expires() {
        let mut claims = RoomClaims::default();
        let mut set = |now, writer, duration_us| {
            let request = RoomClaim { replica_bytes: 7, duration_us, ..RoomClaim::default() };
            claims.set(Instant(now), NodeId(writer), &request)
        };
        assert_eq!([set(0, 1, 10), set(0, 2, 10), set(0, 3, 99), set(5, 1, 10)], [0, 7, 14, 0]);
        assert_eq!([set(10, 3, 99), set(11, 1, 0), set(11, 3, 99)], [7, 0, 0]);
    }
}
