//! Fetches a block from another worker, to which a storage node has referred this one.
//!
//! A fetch follows one referral at most. After any failure it goes back to the storage nodes, so only
//! they can say that a block is missing.

use proto::ids::NodeId;
use proto::messages::file::BlockReferral;
use proto::time::{Duration, Instant};

use super::Transfer;
use super::get_state::{Referral, Sharing, Tried};
use super::ids::FetchKey;

/// The number of holders in a row that cannot be reached, after which this worker stops asking for
/// referrals. A firewall between workers then costs one timeout, and not one for each block.
const UNREACHED: u32 = 3;

/// The time for which it stops.
const PAUSE: Duration = Duration::from_secs(300);

const LONGEST_TIMEOUT: Duration = Duration::from_secs(30);

impl Transfer {
    /// Offers the blocks of [`Transfer::get_block`] to other workers, and takes theirs. The worker must
    /// answer `block_get` at `address`.
    pub fn share_blocks(&mut self, worker: NodeId, address: String) {
        self.sharing =
            Some(Sharing { worker, address, unreached_count: 0, paused_until: Instant(0) });
    }

    pub(super) fn take_referral(
        &mut self,
        now: Instant,
        (node, key): (NodeId, FetchKey),
        referral: &BlockReferral,
        address: &[u8],
    ) {
        let Some(fetch) = self.gets.fetches.get_mut(&key) else { return };
        // A late referral counts too, although the fetch has asked another node for a spare copy.
        let Some(place) = fetch.places.iter_mut().find(|it| it.0 == node) else { return };
        if fetch.referral != Referral::Welcome {
            return self.get_failed(now, node, key, "it names another holder, unasked");
        }
        let holder = NodeId::from(referral.holder_uuid);
        (place.1, fetch.referral) = (Tried::No, Referral::Left(holder));
        fetch.length = referral.block_length.min(proto::limits::BLOCK_BYTES as u64);
        let is_usable = self.view.address(holder).is_none()
            && self.nodes.get(holder).is_none_or(|it| !it.is_down(now));
        let address = if is_usable { std::str::from_utf8(address).ok() } else { None };
        match address.and_then(|address| self.nodes.reach(now, holder, address)) {
            Some(state) => {
                let timeout =
                    Duration::from_millis(referral.timeout_ms.into()).min(LONGEST_TIMEOUT);
                state.holder_timeout = state.holder_timeout.max(Some(timeout));
                fetch.referral = Referral::Followed(holder);
                self.nodes.queue_get(holder, key);
            }
            None => self.ask_next(now, key, "its holder cannot be reached"),
        }
    }

    /// Turns a fetch back to the storage nodes if it waits for `node` as a holder. Returns true in that
    /// case. A late reply of the holder still counts.
    pub(super) fn leave_holder(
        &mut self,
        now: Instant,
        node: NodeId,
        key: FetchKey,
        why: &str,
    ) -> bool {
        let fetch = self.gets.fetches.get_mut(&key);
        let Some(fetch) = fetch.filter(|it| it.referral == Referral::Followed(node)) else {
            return false;
        };
        fetch.referral = Referral::Left(node);
        tracing::debug!(holder = %node, block = %fetch.block, why, "a holder is left");
        if let Some(sharing) = &mut self.sharing
            && !self.nodes.get(node).is_some_and(|it| it.has_answered())
        {
            sharing.unreached_count += 1;
            if sharing.unreached_count >= UNREACHED {
                (sharing.unreached_count, sharing.paused_until) = (0, now + PAUSE);
            }
        }
        self.ask_next(now, key, "its holder does not send it");
        true
    }

    /// Records that a holder has answered.
    pub(super) fn holder_reached(&mut self) {
        if let Some(sharing) = &mut self.sharing {
            (sharing.unreached_count, sharing.paused_until) = (0, Instant(0));
        }
    }
}
