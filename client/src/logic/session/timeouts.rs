//! The timeouts of a session's requests.

use proto::time::Duration;

/// The timeout of one attempt. A killed master sends nothing, so its death costs a client this much
/// time. Most elections take no longer, so a request that a follower has forwarded is rarely
/// repeated while in flight.
pub(super) const ATTEMPT: Duration = Duration::from_millis(700);

/// The timeout of a probe.
pub(super) const PROBE_ATTEMPT: Duration = Duration::from_millis(1_500);

/// An infinite timeout.
pub(super) const FOR_EVER: Duration = Duration(u64::MAX);
